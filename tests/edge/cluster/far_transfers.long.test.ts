/** Entries, keys and logs cross a long path in few round trips, on virtual time. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { LocalNode } from "../../../edge/node/node.ts";
import { Cluster } from "../../harness/cluster.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { until } from "../../harness/until.ts";

const roundTripMs = 160;
const delayMs = (from: number, to: number): number => from === to ? 0 : roundTripMs / 2;
/** Long datagrams save CPU time. */
const simulation = { mtuBytes: 65_507 };
const large = (n: number): Uint8Array => new Uint8Array(250_000).fill(n);
const upTo = (count: number): number[] => Array.from({ length: count }, (_, n) => n);

async function roundTrips(cluster: Cluster, act: () => Promise<unknown>): Promise<number> {
  return Math.ceil(await cluster.time(act) / roundTripMs);
}

async function moved({ admin }: LocalNode, started: Promise<unknown>): Promise<void> {
  await started;
  await until("the move has ended", async () => {
    const { moves, logMoves } = await admin.config();
    return moves!.length + logMoves!.length === 0;
  }, 120_000);
}

test("5 000 keys move in at most 25 round trips", async () => {
  await using cluster = await startRegional({ regions: { eu: 1, us: 1 }, delayMs, simulation });
  const source = cluster.node("eu1");
  await Promise.all(upTo(5_000).map((n) => source.kv.put(`eu/m/${n}`, `${n}`)));
  const move = () => moved(source, source.admin.moveKeys("us", { from: "eu/m/", to: "eu/m0" }));
  expect(await roundTrips(cluster, move)).toBeLessThanOrEqual(25);
  expect(await cluster.node("us1").kv.count({ prefix: "eu/m/" })).toMatchObject({ count: 5_000 });
});

test("a log of 60 MB moves in at most 50 round trips", async () => {
  await using cluster = await startRegional({ regions: { eu: 1, us: 1 }, delayMs, simulation });
  const source = cluster.node("eu1");
  const log = source.log("eu/data");
  await log.create();
  for (const n of upTo(240)) await log.append(large(n));
  const move = () => moved(source, source.admin.moveLogs("us", { name: log.name }));
  expect(await roundTrips(cluster, move)).toBeLessThanOrEqual(50);
  expect(await cluster.node("us1").log(log.name).info()).toMatchObject({ group: "us", first: 0, next: 240 });
});

test("a restarted replica fetches 30 MB of entries in at most 30 round trips", async () => {
  const topology = withMeta(parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) }));
  await using cluster = await Cluster.start(topology, {
    durability: "sync",
    simulation,
    delayMs: (from, to) => from === 3 || to === 3 ? delayMs(from, to) : 0,
  });
  await cluster.settled();
  cluster.kill("n3");
  for (const n of upTo(120)) await cluster.node("n1").kv.put(`${n}`, large(n));
  await cluster.open("n3");
  const hasLast = () => cluster.node("n3").kv.get("119", { consistency: "local" }).catch(() => null);
  expect(await roundTrips(cluster, () => until("n3 has caught up", hasLast))).toBeLessThanOrEqual(30);
});
