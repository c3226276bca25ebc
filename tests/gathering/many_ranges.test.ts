/** Calls on the keys of many tenants, whose ranges alternate between two groups, through a node without data. */
import { afterEach, expect, test } from "bun:test";
import type { NodeId } from "../../core/ids.ts";
import { replaceTopology } from "../../core/topology.ts";
import type { Context } from "../../services/call/context.ts";
import type { PeerTransport } from "../../services/call/peers/transport.ts";
import { OwnedKeys } from "../../services/kv/owned_keys.ts";
import { rangesIn } from "../../services/kv/shares.ts";
import { failure } from "../harness/failure.ts";
import { PeerNetwork } from "../harness/peer_network.ts";
import { closedAfterEach } from "../harness/services_cluster.ts";

const start = closedAfterEach(afterEach);
const tenant = (index: number): string => `t/${String(index).padStart(6, "0")}/`;

class MeasuredNetwork extends PeerNetwork {
  requestBytesMax = 0;

  override of(self: NodeId): PeerTransport {
    const transport = super.of(self);
    const send: PeerTransport["send"] = (to, request, ...rest) => {
      this.requestBytesMax = Math.max(this.requestBytesMax, request.byteLength);
      return transport.send(to, request, ...rest);
    };
    return { ...transport, send };
  }
}

/** `filled`: the tenants that get a key. */
async function cluster(tenants: number, filled: (index: number) => boolean) {
  const peers = new MeasuredNetwork();
  const indexes = Array.from({ length: tenants }, (_, index) => index);
  const groups = ["n1", "n2"].map((node, side) => ({
    name: `g${side}`,
    acceptors: [node],
    learners: [node],
    keys: indexes.filter((index) => index % 2 === side).map((index) => ({
      from: tenant(index),
      to: tenant(index + 1),
    })),
  }));
  const made = start({ nodes: 3, topology: { groups }, peers });
  const bare = made.services[2]!;
  const keys = indexes.filter(filled).map((index) => `${tenant(index)}k`);
  await Promise.all(keys.map((key) => made.services[Number(key.slice(2, 8)) % 2]!.kv.put(key, "1")));
  /** The peer calls that an action makes, with their numbers. */
  const calls = async (action: () => Promise<unknown>): Promise<Record<string, number>> => {
    peers.requests.length = 0;
    await action();
    const counts: Record<string, number> = {};
    for (const request of peers.requests) {
      counts[request.split(" ")[1]!] = (counts[request.split(" ")[1]!] ?? 0) + 1;
    }
    return counts;
  };
  return { ...made, peers, bare, keys, calls };
}

test("a page, a count, a watch and a deletion of all keys make their calls once for each group", async () => {
  const { bare: { kv }, keys, calls, peers } = await cluster(1_000, () => true);
  const checked = { "read.baseline": 2, position: 2, "read.check": 2 };
  expect(
    await calls(async () =>
      expect((await kv.scan({ limit: 100 })).entries.map(({ key }) => key)).toEqual(keys.slice(0, 100))
    ),
  )
    .toEqual({ ...checked, scan: 2 });
  expect(await calls(async () => expect((await kv.count()).count).toBe(1_000))).toEqual({
    ...checked,
    count: 2,
  });
  const seen: string[] = [];
  const watching = await calls(async () => {
    for await (const change of kv.watch({})) {
      if (change.kind !== "put") break;
      seen.push(change.entry.key);
    }
  });
  expect([seen, watching]).toEqual([keys, { position: 2, changes: 2, scan: 2 }]);
  expect(await calls(async () => expect((await kv.deleteRange({ everything: true })).deleted).toBe(1_000)))
    .toEqual({ erase: 2 });
  expect(peers.requestBytesMax).toBeLessThan(400);
});

test("pages of any size and direction have every key once, however many tenants are empty", async () => {
  const { bare: { kv }, keys } = await cluster(
    3_000,
    (index) => index < 9 || index % 701 === 0 || index > 2_990,
  );
  for (const limit of [1, 2, 7, 100]) {
    for (const reverse of [false, true]) {
      const listed = await Array.fromAsync(
        kv.list({ limit, reverse, start: `${tenant(1)}l` }),
        ({ key }) => key,
      );
      expect(listed).toEqual(reverse ? keys.slice(2).toReversed() : keys.slice(2));
    }
  }
});

test("reads pass over a group's copies of other groups' entries", async () => {
  const { bare: { kv }, keys, sequencer: { topology }, timers } = await cluster(6, () => true);
  for (let index = 0; index < 20; index++) await kv.put(`${tenant(2)}${index}`, "copy");
  const [first, second] = topology.groups;
  const joined = [{ from: tenant(1), to: tenant(4) }, second!.keys[2]!];
  const groups = [{ ...first!, keys: first!.keys.toSpliced(1, 1) }, { ...second!, keys: joined }];
  replaceTopology(topology, { ...topology, groups });
  const own = keys.toSpliced(2, 1);
  for (const options of [{}, { consistency: "local" }, { at: (await kv.count()).position }] as const) {
    await kv.put(keys[0]!, "later");
    expect((await kv.count(options)).count).toBe(5);
    for (const reverse of [false, true]) {
      const listed = Array.fromAsync(kv.list({ ...options, limit: 4, reverse }), ({ key }) => key);
      await timers.advance(10);
      expect(await listed).toEqual(reverse ? own.toReversed() : own);
    }
  }
});

test("a deletion takes several commands only if more ranges have entries than fit into one", async () => {
  const { bare: { kv }, calls } = await cluster(
    5_000,
    (index) => index % 2 === 0 ? index > 2_500 : index % 1_001 === 0,
  );
  expect(await calls(async () => expect((await kv.deleteRange({ prefix: "t/" })).deleted).toBe(1_251)))
    .toEqual({ erase: 3 });
  expect((await kv.count()).count).toBe(0);
});

test("a revert compares only the ranges that have changed", async () => {
  const { bare: { kv }, keys, calls } = await cluster(1_000, (index) => index % 7 === 0);
  const { position } = await kv.count();
  for (const key of [keys[3]!, keys[100]!]) await kv.put(key, "bad");
  const made = await calls(async () =>
    expect(await kv.revert({ prefix: "t/" }, position, { dryRun: true })).toMatchObject({ restored: 2 })
  );
  expect(made).toMatchObject({ "revert.hold": 2, "revert.compare": 2 });
});

test("a transaction refuses a range of more parts than its command can have", async () => {
  const { bare } = await cluster(17_000, () => false);
  expect(await failure(bare.txn().deleteRange({ prefix: "t/" }).commit())).toMatchObject({
    code: "too-large",
  });
});

test("a replica whose topology gives a group other ranges does not accept its share", async () => {
  const { sequencer: { topology } } = await cluster(300, () => false);
  const context = { orderer: { topology } } as Context;
  const shares = [[0, 300], [90, 110], [0, 90]].map(([from, to]) => {
    const bounds = { from: `${tenant(from!)}a`, to: tenant(to!) };
    return { ...bounds, digest: rangesIn(context, 1, bounds).digest };
  });
  const [first, second] = topology.groups;
  replaceTopology(topology, {
    ...topology,
    groups: [{ ...first!, keys: first!.keys.toSpliced(50, 1) }, second!],
  });
  expect(shares.map((share) => OwnedKeys.of(context, 1, share)?.ranges.length)).toEqual([
    undefined,
    undefined,
    45,
  ]);
});

test("a guessed range adds no group to a snapshot, although the groups' ranges alternate within it", async () => {
  const { bare } = await cluster(4, () => true);
  const ranges = [{ from: tenant(0), to: tenant(1) }];
  const { included } = await bare.snapshot({ ranges, optional: [{ from: "t/", to: "t0" }] });
  expect(included).toEqual([...ranges, { from: tenant(2), to: tenant(3) }]);
});
