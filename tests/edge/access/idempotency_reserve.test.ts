/** One tenant's flood of idempotency keys leaves its neighbour's retries safe, and `doctor` names the cause. */
import { expect } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Carillon } from "../../../services/api.ts";
import { baseLevel } from "../../../services/call/levels/command_levels.ts";
import { Cluster } from "../../harness/cluster.ts";
import { atLevel, levels } from "../../harness/held.ts";
import { reaching } from "../../harness/marks.ts";
import { claims, newSigner } from "../../harness/provider.ts";
import { slow } from "../../harness/slow.ts";
import { fra, iad, move, twoSites } from "../cluster/two_sites.ts";
import { grants, root, tokenFor } from "../security/credentials/callers.ts";

const serviceLimits = { idempotencyKeys: 40, dataFileBytes: 4_000 };
const env = { CARILLON_TOKEN: root };
let requests = 0;

async function flood({ kv }: Pick<Carillon, "kv">, key: string, count = 100): Promise<void> {
  const put = () => kv.put(key, "", { idempotencyKey: `${requests++}` });
  for (let left = count; left > 0; left -= 20) await Promise.all(Array.from({ length: 20 }, put));
}

function alone(): Promise<Cluster> {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
  return Cluster.start(topology, { serviceLimits, options: () => ({ token: root }) });
}

async function doctor(cluster: Cluster, token = root): Promise<{ text: string; remedy: string }[]> {
  const { stdout } = await cluster.carillon("n1", ["doctor", "--json"], { env: { CARILLON_TOKEN: token } });
  return JSON.parse(stdout).findings.filter(({ what }: { what: string }) => what === "tenants");
}

async function paste(cluster: Cluster, remedy: string): Promise<void> {
  const words = remedy.split(": carillon ")[1]!.split(" ");
  expect(await cluster.carillon("n1", words, { env })).toMatchObject({ code: 0 });
}

slow.test("a neighbour's repeated increment is applied once, and doctor's command ends the flood", async () => {
  await using cluster = await alone();
  const clientOf = async (name: string) =>
    cluster.client("n1", await tokenFor(cluster.node("n1"), name, [`keys ${name}/*=write`]));
  const [a, b] = [await clientOf("a"), await clientOf("b")];
  const increment = () => b.kv.increment("b/n", 1, { idempotencyKey: "once" });
  const first = await increment();
  expect(await doctor(cluster)).toEqual([]);
  await flood(a, "a/k");
  expect(await increment()).toEqual({ ...first, replayed: true });
  const [finding] = await doctor(cluster);
  expect(finding!.text).toMatch(
    /^group main has evicted .* the largest holder is the token a, with 40 of 41$/,
  );
  await paste(cluster, finding!.remedy);
  await expect(flood(a, "a/k")).rejects.toMatchObject({ code: "unauthenticated" });
  await cluster.sleep(11 * 60_000);
  expect(await doctor(cluster)).toEqual([]);
});

slow.test("a tenant's subjects flood together, and only an administrator sees one", async () => {
  await using cluster = await alone();
  const signer = await newSigner("one");
  const terms = { grants: grants("keys t/{org}/*=write"), claims: { org: "org" } };
  await cluster.node("n1").admin.createIssuer("web", { ...claims, keys: [signer.jwk], ...terms });
  const observer = await tokenFor(cluster.node("n1"), "observer", ["cluster observe"]);
  const clientOf = async (org: string, sub: string) => cluster.client("n1", await signer.sign({ org, sub }));
  const neighbour = await clientOf("zeta", "zoe");
  const increment = () => neighbour.kv.increment("t/zeta/n", 1, { idempotencyKey: "once" });
  const first = await increment();
  for (const sub of ["ada", "bob", "cyd"]) await flood(await clientOf("acme", sub), "t/acme/k", 20);
  expect(await increment()).toEqual({ ...first, replayed: true });
  expect(JSON.stringify(await doctor(cluster, observer))).toMatch(/^(?!.*cyd).*tenant of the issuer web/);
  const [finding] = await doctor(cluster);
  expect(finding!.text).toEndWith('the subject "cyd" of the issuer web, or its tenant, with 40 of 41');
  await paste(cluster, finding!.remedy);
});

slow.test("an issuer's subjects flood together, and one of them evicts no other's records", async () => {
  await using cluster = await alone();
  const signer = await newSigner("one");
  const terms = { grants: grants("keys u/{sub}/*=write") };
  await cluster.node("n1").admin.createIssuer("web", { ...claims, keys: [signer.jwk], ...terms });
  const clientOf = async (sub: string) => cluster.client("n1", await signer.sign({ sub }));
  const neighbour = await cluster.client("n1", await tokenFor(cluster.node("n1"), "b", ["keys b/*=write"]));
  const increment = async ({ kv }: Pick<Carillon, "kv">, key: string, idempotencyKey = "once") =>
    (await kv.increment(key, 1, { idempotencyKey })).replayed;
  const both = async () => [await increment(neighbour, "b/n"), await increment(neighbour, "b/n", "two")];
  await both();
  for (let n = 0; n < 60; n++) expect(await increment(await clientOf(`s${n}`), `u/s${n}/n`)).toBeUndefined();
  expect(await both()).toEqual([true, true]);
  await flood(await clientOf("ada"), "u/ada/k");
  expect([...await both(), await increment(await clientOf("s59"), "u/s59/n")]).toEqual([true, true, true]);
  expect((await doctor(cluster))[0]!.text).toContain('the subject "ada" of the issuer web');
});

slow.test.each(levels)(
  "only from level 7 on do moved records outlast a larger holder's: %d",
  async (level) => {
    await using cluster = await twoSites({ ...atLevel(level), serviceLimits }, undefined, level);
    const increment = () =>
      cluster.node(fra).kv.increment("b/n", 1, { idempotencyKey: `~${"b".repeat(16)} 1` });
    await increment();
    expect((await move(cluster, "iad", "b/")).code).toBe(0);
    for (const prefix of ["c/", "d/", "e/"]) {
      await flood(cluster.node(fra), `${prefix}k`, 40);
      expect((await move(cluster, "iad", prefix)).code).toBe(0);
    }
    expect((await increment()).replayed).toBe(level === baseLevel ? undefined : true);
  },
);

slow.test(
  "reserved records are joined on disk, outlast a restart, and follow a move",
  reaching(["idempotency: sparse runs are joined"], async () => {
    await using cluster = await twoSites({
      durability: "sync",
      serviceLimits,
      options: () => ({ checkpoints: { cacheBytes: 0 } }),
    });
    // As the service boundary would pass it on.
    const increment = (n: number) =>
      cluster.node(fra).kv.increment("b/n", 1, { idempotencyKey: `~${"b".repeat(16)} ${n}` });
    const replays: Awaited<ReturnType<typeof increment>>[] = [];
    for (let n = 0; n < 8; n++) {
      replays.push({ ...await increment(n), replayed: true as const });
      await flood(cluster.node(fra), "a/k", 240);
    }
    const repeated = () => Promise.all(replays.map((_, n) => increment(n)));
    expect(await repeated()).toEqual(replays);
    for (const node of [fra, iad]) await cluster.node(node).components.checkpoints.makeAll();
    await cluster.restart([fra, iad]);
    await cluster.settled();
    await flood(cluster.node(fra), "a/k");
    expect(await repeated()).toEqual(replays);
    expect((await move(cluster, "iad", "b/")).code).toBe(0);
    await flood(cluster.node(iad), "z/k");
    expect(await repeated()).toEqual(replays);
  }),
);
