/** One user's idempotency keys in two organizations. */
import { recordsOf, wholeRecords } from "../harness/older_checkpoint.ts";
import { expect, test } from "bun:test";
import { start } from "../../core/position.ts";
import { metaId, parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { IdempotencyTable } from "../../services/machines/idempotency/table.ts";
import { DataFiles } from "../../services/machines/store/data_files.ts";
import { withTenant } from "../../services/machines/idempotency/tenant.ts";
import { Assembler } from "../../services/machines/restore.ts";
import { baseLevel, currentLevel } from "../../services/call/levels/command_levels.ts";
import fixture from "../data/tenant_keys_1.json";
import { grants, root } from "../edge/security/credentials/callers.ts";
import { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { heldAtLevel } from "../harness/held.ts";
import { claims, newSigner } from "../harness/provider.ts";
import { until } from "../harness/until.ts";

const signer = await newSigner("one");

test("organizations have their own keys, and no retry is applied twice after a refresh or a move", async () => {
  const topology = parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [
      { name: "a", acceptors: ["n1"], learners: ["n1"], keys: [{ to: "u" }] },
      { name: "b", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "u" }] },
    ],
  });
  await using cluster = await Cluster.start(withMeta(topology), { options: () => ({ token: root }) });
  await cluster.ready();
  const { admin, kv } = cluster.node("n1");
  const terms = { grants: grants("keys t/{org}/*=write", "keys u/{sub}/*=write"), claims: { org: "org" } };
  await admin.createIssuer("web", { ...claims, keys: [signer.jwk], ...terms });
  await cluster.sleep(500);
  const as = async (org: string) => await cluster.client("n2", await signer.sign({ org }));
  const count = async (org: string, key: string, idempotencyKey: string) =>
    await (await as(org)).kv.increment(key, 1, { idempotencyKey });
  for (const org of ["acme", "zeta", "acme", "zeta"]) {
    await count(org, `t/${org}/n`, "one");
    await count(org, "u/ada/n", "own");
    await (await as(org)).txn().sum(`t/${org}/n`, 10).sum("u/ada/n", 10).commit({ idempotencyKey: "both" });
  }
  expect(await failure(count("zeta", "t/zeta/other", "one"))).toMatchObject({
    code: "key-reused",
    facts: { idempotencyKey: "one" },
  });
  await admin.moveKeys("a", { prefix: "u/" });
  await until("the move has ended", () => !cluster.control("n1").config().moves?.length);
  await count("zeta", "u/ada/n", "own");
  const entries = await kv.getMany(["t/acme/n", "t/zeta/n", "u/ada/n"]);
  expect(entries.map((entry) => entry?.text())).toEqual(["11", "11", "21"]);
});

test("keys name their issuer only after the upgrade, and a retry is recognized across it", async () => {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
  const options = () => ({ token: root });
  await using cluster = await Cluster.start(topology, { ...heldAtLevel(baseLevel), options });
  const { admin, kv, components } = cluster.node("n1");
  const terms = { grants: grants("keys u/{sub}/*=write") };
  await admin.createIssuer("web", { ...claims, keys: [signer.jwk], ...terms });
  const ada = await cluster.client("n1", await signer.sign({}));
  const write = async (idempotencyKey: string): Promise<void> => {
    await ada.kv.increment("u/ada/n", 1, { idempotencyKey });
    await ada.transact(async (tx) => {
      tx.put("u/ada/n", `${Number((await tx.get("u/ada/n"))!.text()) + 10}`);
    }, { idempotencyKey });
  };
  const marks = async (): Promise<string> => {
    const [group] = components.services.context.replicas.kvs.keys().filter((id) => id !== metaId);
    const { idempotency } = components.services.context.replicas.kv(group!).replica;
    return (await recordsOf(idempotency.ofHome)).map(({ key }) => key[0]).join("");
  };
  await write("before");
  expect(await marks()).toBe("~~");
  await admin.finishUpgrade();
  await until("it has the level", () => cluster.at("n1").commandLevel() === currentLevel);
  for (const key of ["before", "after", "after"]) await write(key);
  expect([await marks(), (await kv.get("u/ada/n"))!.text()]).toEqual(["~~\x03\x03", "22"]);
});

test("an erase that is retried across the end of the upgrade deletes nothing new", async () => {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
  const options = () => ({ token: root });
  await using cluster = await Cluster.start(topology, { ...heldAtLevel(baseLevel), options });
  const { admin, kv } = cluster.node("n1");
  const terms = { grants: grants("keys u/{sub}/*=write,erase") };
  await admin.createIssuer("web", { ...claims, keys: [signer.jwk], ...terms });
  const ada = await cluster.client("n1", await signer.sign({}));
  await kv.put("u/ada/old", "");
  const first = await ada.erase("u/ada/", { idempotencyKey: "once" });
  await kv.put("u/ada/new", "");
  await admin.finishUpgrade();
  await until("it has the level", () => cluster.at("n1").commandLevel() === currentLevel);
  const again = await ada.erase("u/ada/", { idempotencyKey: "once" });
  expect(await kv.get("u/ada/new")).not.toBeNull();
  expect(again).toEqual(first);
});

test("a restored table finds a retry that names no tenant, until its record is evicted", async () => {
  const [table, restored] = [0, 1].map(() => new IdempotencyTable({ countMax: 2, ageMax: 10 }));
  const at = (major: number) => ({ ...start, major });
  for (const [index, letter] of ["a", "b"].entries()) {
    table!.keep(withTenant("k", letter.repeat(11)), {
      fingerprint: letter.repeat(16),
      position: at(1 + index),
      outcome: letter,
    });
  }
  const bytes = wholeRecords(await recordsOf(table!));
  expect(Buffer.from(bytes).toString("base64")).toBe(fixture.table);
  const loader = restored!.restore(at(2), new DataFiles());
  new Assembler(loader).add(bytes);
  loader.finish();
  expect([3, 12, 13].map((major) => restored!.find("k", at(major), "b".repeat(16))?.outcome())).toEqual([
    "b",
    "b",
    undefined,
  ]);
});
