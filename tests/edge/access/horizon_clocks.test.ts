/** A credential's horizon is right across restarts and upgrades, and whatever the clocks show. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { credentialsKey } from "../../../edge/security/credentials/store.ts";
import type { TokenCredential } from "../../../edge/security/credentials/record.ts";
import { hashOf } from "../../../edge/security/credentials/secret.ts";
import { type Kv, open } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { claims, newSigner } from "../../harness/provider.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { grants, root, tokenFor } from "../security/credentials/callers.ts";

onVirtualTime();

async function start(): Promise<Cluster> {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
  const cluster = await Cluster.start(topology, { durability: "sync", options: () => ({ token: root }) });
  await cluster.settled();
  return cluster;
}

/** Returns the position of a value that has been deleted. */
async function deleted(kv: Kv, key: string): Promise<string> {
  await kv.put(key, "secret");
  const { position } = await kv.read(key);
  await kv.delete(key);
  return position;
}

/** The value, or the code of the error. */
function readAt(kv: Kv, key: string, at: string): Promise<unknown> {
  return kv.get(key, { at }).then((entry) => entry?.text(), ({ code }) => code);
}

test("a token of the configuration file keeps its history across a restart, and gains none", async () => {
  const credentials: TokenCredential[] = [];
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
  const options = () => ({ token: root, credentials });
  await using cluster = await Cluster.start(topology, { durability: "sync", options });
  await cluster.settled();
  const before = await deleted(cluster.node("n1").kv, "before");
  const token = "a-token-of-the-configuration-file";
  credentials.push({ name: "app", hash: hashOf(token), grants: grants("keys *=read") });
  cluster.node("n1").changeTokens([root], credentials);
  await cluster.sleep(1_000);
  const after = await deleted(cluster.node("n1").kv, "after");
  await cluster.restart(["n1"]);
  await cluster.ready();
  const { kv } = await cluster.client("n1", token);
  const seen = [];
  for await (const change of kv.watch({ prefix: "" }, { after: before })) {
    if (change.kind === "caught-up") break;
    seen.push(change.kind === "put" ? change.entry.key : `-${change.key}`);
  }
  expect([seen, await readAt(kv, "before", before), await readAt(kv, "after", after)])
    .toEqual([["-before", "after", "-after"], "compacted", "secret"]);
});

test("a token that 0.5.0 stored keeps its history across a restart and later changes", async () => {
  await using cluster = await start();
  const before = await deleted(cluster.node("n1").kv, "before");
  const token = await tokenFor(cluster.node("n1"), "old", ["keys *=read"]);
  const store = cluster.at("n1").cluster!;
  const { format, credentials } = (await store.get(credentialsKey))!.json<Record<string, unknown>>();
  await store.put(credentialsKey, { json: { format, credentials } });
  const after = await deleted(cluster.node("n1").kv, "after");
  await cluster.restart(["n1"]);
  await cluster.ready();
  await tokenFor(cluster.node("n1"), "other", ["keys *=read"]);
  const { kv } = await cluster.client("n1", token);
  expect([await readAt(kv, "before", before), await readAt(kv, "after", after)]).toEqual([
    "compacted",
    "secret",
  ]);
});

const yearMs = 365 * 86_400_000;
const events: Record<string, (cluster: Cluster) => Promise<void>> = {
  "a crash, which leaves timestamps ahead": (cluster) => cluster.restart(["n1"]),
  "a start with a clock that is an hour behind": (cluster) =>
    cluster.restart(["n1"], () => cluster.machine("n1").clock.step(-3_600_000)),
  "a start with a clock that was never set": (cluster) =>
    cluster.restart(["n1"], () => cluster.machine("n1").clock.step(-40 * yearMs)),
};

for (const [event, cause] of Object.entries(events)) {
  // A node with a wrong clock accepts no JWT.
  test.each(event.includes("crash") ? ["token", "jwt"] : ["token"])(
    `a %s has the history of its lifetime after ${event}`,
    async (kind) => {
      await using cluster = await start();
      const signer = await newSigner("one");
      await cluster.node("n1").admin.createIssuer("web", {
        ...claims,
        keys: [signer.jwk],
        grants: grants("keys *=read"),
      });
      await cause(cluster);
      await cluster.ready();
      const node = cluster.node("n1");
      const before = await deleted(node.kv, "before");
      // A JWT's horizon counts whole milliseconds.
      await cluster.sleep(5);
      const token = kind === "jwt" ? await signer.sign() : await tokenFor(node, "new", ["keys *=read"]);
      const { kv } = await cluster.client("n1", token);
      expect(await readAt(kv, "before", before)).toBe("compacted");
      await cluster.sleep(5);
      expect(await readAt(kv, "after", await deleted(node.kv, "after"))).toBe("secret");
    },
  );
}

slow.test.each(["token", "jwt"])(
  "a new %s lists, transacts and watches at every node of a busy cluster",
  async (kind) => {
    const topology = withMeta(parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) }));
    await using cluster = await Cluster.start(topology, {
      options: () => ({ token: root }),
      delayMs: () => 2,
    });
    await cluster.settled();
    const [node, signer] = [cluster.node("n1"), await newSigner("one")];
    await node.admin.createIssuer("web", { ...claims, keys: [signer.jwk], grants: grants("keys *=write") });
    const keys = ["a", "b", "c", "d", "e", "f"].map((name) => `busy/${name}`);
    const writeAll = () => keys.reduce((txn, key) => txn.increment(key), node.txn()).commit();
    await writeAll();
    let isBusy = true;
    const writing = (async () => {
      while (isBusy) await writeAll();
    })();
    try {
      for (const name of cluster.names) {
        const token = kind === "jwt" ? await signer.sign() : await tokenFor(node, name, ["keys *=write"]);
        await using client = await open(
          [name, ...cluster.names.filter((one) => one !== name)].map((one) => cluster.url(one)),
          { token },
        );
        const listed = await Array.fromAsync(
          client.kv.list({ prefix: "busy/", limit: 1 }),
          (entry) => entry.text(),
        );
        expect(listed).toEqual(keys.map(() => listed[0]!));
        expect(new Set((await client.kv.getMany(keys)).map((entry) => entry!.text())).size).toBe(1);
        expect(
          await client.transact(async (tx) =>
            (await tx.get(keys[0]!))!.text() === (await tx.get(keys[5]!))!.text()
          ),
        ).toBe(true);
        const { position, entries } = await client.kv.scan({ prefix: "busy/" });
        for await (const change of client.kv.watch({ key: keys[0]! }, { after: position })) {
          if (change.kind !== "put") continue;
          const isNext = Number(change.entry.text()) === Number(entries[0]!.text()) + 1;
          expect(isNext || kind === "jwt" && change.skipped).toBe(true);
          break;
        }
      }
    } finally {
      isBusy = false;
      await writing;
    }
  },
);
