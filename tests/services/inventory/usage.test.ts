/** What prefixes store, through every entrance. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import type { Carillon, Largest, Usage } from "../../../mod.ts";
import { keysPerStep } from "../../../services/call/quotas/measure.ts";
import { nodesIn } from "../../edge/cluster/regional.ts";
import { Cluster } from "../../harness/cluster.ts";
import { hasOutcome } from "../../harness/outcomes.ts";

const one = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
const keysOf = ({ prefixes }: Largest): string[] => prefixes.map(({ prefix, keys }) => `${prefix} ${keys}`);
const codeOf = (call: Promise<unknown>): Promise<string> => call.then(() => "none", ({ code }) => code);

async function fill({ kv }: Pick<Carillon, "kv">, prefix: string, length: number, value = ""): Promise<void> {
  await Promise.all(Array.from({ length }, (_, at) => kv.put(`${prefix}${at}`, value)));
}

test("usage follows a tenant to its regions, and needs no other", async () => {
  const regions = [{ name: "fra" }, { name: "iad" }, { name: "sin" }];
  await using cluster = await Cluster.start(
    withMeta(parseCluster({ nodes: nodesIn({ fra: 1, iad: 1, sin: 1 }), regions })),
  );
  await cluster.settled();
  const [node, client] = [cluster.node(1), await cluster.client(3)];
  await fill(node, "t/4/", 3, "x".repeat(1_000));
  await fill(node, "t/42/", 5);
  await node.log("t/4/log").create();
  await node.log("t/4/log").append("x".repeat(10_000));
  const before = await client.usage("t/4/");
  expect(before).toEqual(await node.usage("t/4/"));
  expect(before).toMatchObject({ keys: 3, logs: 1, quota: null, regions: [{ region: "fra" }] });
  expect(before.bytes).toBeWithin(13_000, 13_300);

  let isPlaced = false;
  const placing = node.place("t/4/", "sin").finally(() => isPlaced = true);
  while (!isPlaced) {
    expect(await cluster.node(2).usage("t/4/")).toMatchObject({ keys: 3, logs: 1, bytes: before.bytes });
    await cluster.sleep(2);
  }
  await placing;
  expect(await client.usage("t/")).toMatchObject({
    keys: 8,
    regions: [{ region: "fra", keys: 5, logs: 0 }, { region: "sin", keys: 3, logs: 1, ranges: 1 }],
  });
  expect(keysOf(await client.largest("t/*/"))).toEqual(["t/4/ 3", "t/42/ 5"]);
  expect(keysOf(await client.largest("t/*/", { storedAt: cluster.names[0] }))).toEqual(["t/42/ 5"]);

  cluster.kill(1, 2);
  expect(await client.usage("t/4/")).toMatchObject({ keys: 3, logs: 1 });
  expect(await codeOf(client.usage("t/"))).toMatch(/unreachable|no-quorum/);
  expect(await client.largest("t/*/")).toMatchObject({
    prefixes: [{ prefix: "t/4/" }],
    unavailable: ["fra"],
  });
  expect(await cluster.carillon(3, ["usage", "t/*/"])).toMatchObject({
    code: 1,
    stdout: expect.stringMatching(/^t\/4\/\tsin\t3\t\d+\t\d+\t1\t1\n$/),
  });
});

test("a listing finds matches among keys and logs, and adds up their groups", async () => {
  const groups = [{ name: "a", keys: [{ to: "eu/t/cut/m" }] }, { name: "z", keys: [{ from: "eu/t/cut/m" }] }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }], groups })));
  const node = cluster.node(1);
  // The tenant's part in the first group is smaller than all of that group's candidates.
  await Promise.all(Array.from({ length: 250 }, (_, at) => fill(node, `eu/t/${at}/`, 2)));
  for (
    const [prefix, length] of Object.entries({
      "eu/t/cut/a": 1,
      "eu/t/cut/z": 5,
      "us/t/é/": 4,
      "us/t/flat": 9,
      "us/s/1/": 9,
    })
  ) {
    await fill(node, prefix, length);
  }
  for (const name of ["us/t/logs/a", "us/t/logs/b", "eu/t/7/a"]) await node.log(name).create();
  expect(keysOf(await node.largest("*/t/*/", { by: "keys", limit: 3 }))).toEqual([
    "eu/t/cut/ 6",
    "us/t/é/ 4",
    "eu/t/0/ 2",
  ]);
  expect(keysOf(await node.largest("*/t/*/", { by: "logs", limit: 2 }))).toEqual([
    "us/t/logs/ 0",
    "eu/t/7/ 2",
  ]);
  for (const handle of [node, await cluster.client(1)]) {
    expect(await handle.usage("")).toMatchObject({ keys: 528, logs: 3 });
    const calls = [
      handle.largest("t*/"),
      handle.largest("*/", { limit: 0 }),
      handle.largest("*/", { storedAt: "n9" }),
      handle.usage(undefined as never),
      handle.queues({ perfix: "" } as object),
    ];
    expect(await Promise.all(calls.map(codeOf))).toEqual(calls.map(() => "bad-request"));
  }
});

test("a tenant learns nothing of a neighbour, or of logs without a grant", async () => {
  await using cluster = await Cluster.start(one, { options: () => ({ token: "root" }) });
  await cluster.settled();
  const node = cluster.node(1);
  await fill(node, "t/4/keys/", 2);
  await node.log("t/4/secret/log").create();
  const keys = { kind: "keys", prefix: "t/4/", rights: ["read"] } as const;
  const reader = await cluster.client(1, (await node.admin.createToken("reader", { grants: [keys] })).token!);
  const tenant = await cluster.client(
    1,
    (await node.admin.createToken("tenant", { grants: [keys, { ...keys, kind: "logs" }] })).token!,
  );
  expect(await tenant.usage("t/4/")).toEqual(await node.usage("t/4/"));
  expect(await reader.usage("t/4/")).toMatchObject({ keys: 2, logs: 0, omitsLogs: true });
  expect(keysOf(await tenant.largest("t/4/*/"))).toEqual(["t/4/keys/ 2", "t/4/secret/ 0"]);
  expect(keysOf(await reader.largest("t/4/*/"))).toEqual(["t/4/keys/ 2"]);
  const calls = [tenant.usage("t/4"), tenant.usage(""), tenant.largest("t/*/"), tenant.largest("*/4/")];
  expect(await Promise.all(calls.map(codeOf))).toEqual(calls.map(() => "forbidden"));
});

test("doctor names the tenant that has filled a disk, without any rule", async () => {
  await using cluster = await Cluster.start(one, { durability: "sync" });
  await cluster.settled();
  for (const [prefix, length] of Object.entries({ "app/": 12, "eu/tenant/42/": 9, "eu/tenant/7/": 1 })) {
    await fill(cluster.node(1), prefix, length, "x".repeat(1_000));
  }
  const { disks, orderer } = cluster.running(1);
  orderer.full = true;
  disks.setFull(true);
  const { stdout } = await cluster.carillon(1, ["doctor"]);
  const named = /most disk space at n1: "eu\/tenant\/42\/" .*, "eu\/tenant\/7\/" .* carillon (usage .*)/;
  expect(stdout).toMatch(named);
  const listed = await cluster.carillon(1, named.exec(stdout)![1]!.replaceAll("'", "").split(" "));
  expect(listed.stdout).toStartWith("eu/tenant/42/\tlocal\t9\t");
});

test("a long walk ends when its caller leaves", async () => {
  await using cluster = await Cluster.start(one);
  for (let at = 0; at < keysPerStep; at += 1_000) await fill(cluster.node(1), `t/${at}/`, 1_000);
  const stop = new AbortController();
  const { footprints } = cluster.at(1).context.replicas.kv(1).machine;
  const { sum } = footprints;
  using _step = spyOn(Object.getPrototypeOf(footprints) as typeof footprints, "sum").mockImplementation(
    (...args) => {
      stop.abort();
      return sum.apply(footprints, args);
    },
  );
  expect(await codeOf(cluster.node(1).usage("t/", { signal: stop.signal }))).toBe("cancelled");
});

test("usage includes a multi-group write that is acknowledged, and still parked", async () => {
  const groups = [{ name: "a", keys: [{ to: "m" }] }, { name: "z", keys: [{ from: "m" }] }];
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    delayMs: () => 20,
  });
  await cluster.settled();
  const node = cluster.node(1);
  for (const group of ["a", "z"]) await node.log(`log/${group}`).create({ group });
  // No decision is logged until `release`.
  const held: (() => void)[] = [];
  for (const id of cluster.ids) {
    const { orderer } = cluster.at(id).context;
    const propose = orderer.propose.bind(orderer);
    spyOn(orderer, "propose").mockImplementation((group, bytes, ...rest) =>
      hasOutcome(bytes)
        ? void held.push(() => propose(group, bytes, ...rest))
        : propose(group, bytes, ...rest)
    );
  }
  const measured = async (prefix: string): Promise<Usage> => {
    const usage = node.usage(prefix);
    await cluster.sleep(300);
    for (const release of held.splice(0)) release();
    return await usage;
  };

  await node.txn().put("a/1", "").put("z/1", "").commit();
  expect(await node.usage("a/", { local: true })).toMatchObject({ keys: 0 });
  expect(await measured("a/")).toMatchObject({ keys: 1 });

  await node.append(["log/a", "log/z"], ["x".repeat(1_000)]);
  expect((await measured("log/")).bytes).toBeGreaterThan(2_000);
});
