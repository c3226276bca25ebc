/** What nodes of 0.3.0 send each other and save for shards. Later releases run beside them, and restore their backups. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { type GroupSpec, parseTopology } from "../../core/topology.ts";
import { balanceReports, usageAt } from "../../edge/cluster/regions/balance/calls.ts";
import { callsIn, cpuBetween, samplesIn, shardsIn } from "../../edge/cluster/regions/balance/survey.ts";
import type { RegionalTopology } from "../../edge/cluster/document/policy.ts";
import type { Context } from "../../services/call/context.ts";
import { pauseBefore, PauseRequest } from "../../services/move/steps/move_pause.ts";
import { PeerCodec } from "../../services/call/peers/codec.ts";
import { callNamed } from "../../services/call/peers/operations.ts";
import { replicaShortage } from "../../services/call/memory/replica_room.ts";
import stored from "../data/peer_calls_4.json" with { type: "json" };
import { Balanced, tenant } from "../edge/cluster/balanced.ts";
import { slow } from "../harness/slow.ts";
import { elapse } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

type Name = keyof typeof stored;

const codec = new PeerCodec([]);

/** The fixture has the JSON of each message, which follows its version and length. */
function decoded(json: unknown): unknown {
  const text = Buffer.from(JSON.stringify(json));
  return codec.decode(Buffer.concat([Uint8Array.of(1, text.length & 255, text.length >> 8, 0, 0), text]));
}

/** Expects these calls in this order, and gives them the stored results. */
function olderPeers(...names: Name[]): Pick<Context, "peers"> & Disposable {
  const sent: unknown[] = [];
  const call = ({ name }: { name: string }, _groups: unknown, args: unknown) => {
    const { result } = stored[names[sent.length]!];
    sent.push([name, codec.decode(codec.encode(args))]);
    return Promise.resolve(decoded(result));
  };
  return {
    peers: { call } as unknown as Context["peers"],
    [Symbol.dispose]: () =>
      expect(sent).toEqual(names.map((name) => [stored[name].name, decoded(stored[name].args)])),
  };
}

/** Matches any numbers, and further fields. */
function shapeOf(value: unknown): unknown {
  if (typeof value === "number") return expect.any(Number);
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map(shapeOf);
  return expect.objectContaining(
    Object.fromEntries(Object.entries(value).map(([field, one]) => [field, shapeOf(one)])),
  );
}

test("a balancer asks for usage and reports as before, and reads the results", async () => {
  using context = olderPeers("usage", "report elsewhere", "report") as Context & Disposable;
  const usage = await usageAt(context, 1, { shards: [1, 3], calls: "recent", withKeys: true });
  const survey = new Map([[1, usage]]);
  const group = { id: 1, learners: [1], keys: [{ from: "", to: null }] } as unknown as GroupSpec;
  expect(shardsIn(survey, {}, [group], new Map())).toMatchObject([{
    contents: [{ key: "fra/t0000/0", weight: 1 }, { key: "fra/t0001/0", weight: 1 }],
    index: { share: 0.6, bytesMax: 1_000, keyBytes: 123 },
    disk: { share: 0.25, bytesMax: 2_000, keyBytes: 46 },
  }]);
  const before = new Map([[1, { ...usage, upMs: 0, cpuSeconds: 0 }]]);
  expect([cpuBetween(before, survey).get(1), samplesIn(survey), callsIn(survey)]).toEqual([0.5, 100, {
    calls: [{ key: "fra/t0000/0", weight: 197 }],
    appends: [{ key: "fra/t0003/jobs", weight: 3 }],
  }]);
  const topology = { regions: [{ name: "fra", group: 1, shards: 2 }] } as unknown as RegionalTopology;
  expect(await balanceReports(context, topology, undefined))
    .toMatchObject([{ region: "fra", state: "balanced", shards: [{ group: "fra" }, { group: "fra.2" }] }]);
});

test("a repair asks for size and room as before, and reads the results", async () => {
  using context = olderPeers("size", "room");
  expect(await replicaShortage(context, { group: 1, node: 2, isCopying: false }))
    .toEqual({ of: "index", neededBytes: 2 ** 50, freeBytes: 400, reservedBytes: 0 });
});

test("a reader begins and ends a pause of moves as before", async () => {
  using older = olderPeers("pause", "end of pause");
  const openMoves = [{ from: "t/1/", to: "t/10", stage: "copying" }];
  const context = {
    ...older,
    orderer: { origin: 7, topology: { ...parseTopology({ nodes: [{ name: "n1" }] }), openMoves } },
    mono: () => 0,
    upgraded: { reached: () => true },
    remaps: new Set(),
  };
  const request = new PauseRequest(context as unknown as Context, [{ from: "t/", to: "t0" }]);
  request.ask();
  request.end();
  await elapse(1, "the second call follows the first");
});

slow.test("a node serves the stored calls, with results of the stored form", async () => {
  await using region = await Balanced.start({ fra: 6, iad: 1 }, { balance: { quickPollMs: 250 } });
  await region.write(4, 1);
  await region.set({ shards: 2 });
  await region.filled(2);
  const { cluster, node: { kv, log } } = region;
  await log(`${tenant(3)}jobs`).create();
  // Only some calls are sampled.
  for (let at = 0; at < 200; at++) {
    await Promise.all([kv.get(`${tenant(0)}0`), log(`${tenant(3)}jobs`).append("")]);
  }
  const contextOf = (node: string) => cluster.node(node).components.services.context;
  const serves = async (name: Name, node = "fra-1"): Promise<void> => {
    const { name: called, args, result } = stored[name];
    const value = await callNamed(called)!.run(contextOf(node), decoded(args) as never, {});
    expect([name, codec.decode(codec.encode(value))]).toEqual([name, shapeOf(decoded(result))]);
  };
  for (const name of ["usage", "report", "size", "room", "pause"] as const) await serves(name);
  await serves("report elsewhere", "fra-2");
  const wait = () =>
    pauseBefore(contextOf("fra-1"), { from: "t/1/", to: "t/10" }, new AbortController().signal);
  expect(wait()).not.toBeNull();
  await serves("end of pause");
  expect(wait()).toBeNull();
});

slow.test("a backup restores a region's shards, with their policy, keys and logs", async () => {
  await using region = await Balanced.start({ fra: 6, iad: 1 });
  const file = join(import.meta.dir, "../data/backup-shards.carillon");
  const { code, stderr } = await region.cluster.carillon(1, ["backup", "restore", file, "--layout", "exact"]);
  expect(code, stderr).toBe(0);
  const { admin, kv, logs } = region.node;
  expect((await admin.config()).regions![0]).toMatchObject({
    groups: ["fra", "fra.2"],
    policy: { shards: "auto", together: ["fra/*/"], replaceAfterMs: 90_000 },
  });
  expect((await Array.fromAsync(kv.list())).map(({ key }) => `${key} ${region.ownerOf(key)}`)).toEqual([
    "fra/t0000/0 fra",
    "fra/t0001/0 fra",
    "fra/t0002/0 fra.2",
    "fra/t0003/0 fra.2",
    "iad/a iad",
  ]);
  expect(await logs()).toMatchObject([{ name: "fra/t0003/jobs", group: "fra.2", next: 1 }]);
});
