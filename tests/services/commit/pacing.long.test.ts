/** The streams between regions under load. Simulated nodes are never saturated, so their coordinators get their followers' packets late. */
import { expect, spyOn, test } from "bun:test";
import { Outbox } from "../../../core/outbox.ts";
import { HostOrderer } from "../../../edge/node/host/orderer.ts";
import { Courier } from "../../../services/commit/courier.ts";
import { Ledger } from "../../../services/commit/ledger.ts";
import { decodeNote } from "../../../services/commit/vote_notes.ts";
import { parkingService } from "../../../services/machines/command.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { farMs, nodesOf, prefixOf, regionOf, startRegions } from "../../harness/virtual_regions.ts";

const regions = [0, 1, 2];
let serial = 0;

function transaction(cluster: Cluster, node: number, other: number): Promise<unknown> {
  const [here, there] = [regionOf(node), other].map((region) => `${prefixOf(region)}${++serial}`);
  return cluster.at(node).txn().put(here!, "").put(there!, "").commit();
}

function saturate(cluster: Cluster, queueMs = 15): void {
  for (const region of regions) cluster.slow(nodesOf(region).slice(1), nodesOf(region)[0]!, queueMs);
}

/** The node at `place` in each region calls every `gapMs`. Returns the latencies, in ascending order. */
async function load(
  cluster: Cluster,
  forMs: number,
  gapMs: number,
  place = 1,
  from = regions,
): Promise<number[]> {
  const times: Promise<number>[] = [];
  for (let turn = 0; turn < forMs / gapMs; turn++) {
    for (const region of from) {
      const other = (region + 1 + turn % 2) % 3;
      times.push(cluster.time(() => transaction(cluster, nodesOf(region)[place]!, other)));
    }
    await cluster.sleep(gapMs);
  }
  return (await Promise.all(times)).sort((a, b) => a - b);
}

test(
  "a saturated region sends once per period, leaves the votes to a follower, and misses nothing",
  async () => {
    await using cluster = await startRegions(3);
    saturate(cluster, 50);
    const before = load(cluster, 2_000, 20);
    await cluster.sleep(2_000);
    using misses = spyOn(Outbox.prototype, "miss");
    using tell = spyOn(HostOrderer.prototype, "tell");
    using propose = spyOn(HostOrderer.prototype, "propose");
    const far = new Map<number, number>();
    cluster.onArrival((from, to) => regionOf(from) !== regionOf(to) && far.set(to, (far.get(to) ?? 0) + 1));
    const [times] = await Promise.all([load(cluster, 1_000, 5), before]);
    expect(misses.mock.calls).toEqual([]);
    expect(times.at(-1)).toBeLessThan(3 * farMs + 360);
    // Entry node 2 has two streams. Each has 25 periods a second, and a packet may be acknowledged by another.
    expect(far.get(2)).toBeLessThan(2 * 2 * 25 * 2.5);
    const notes = tell.mock.calls.flatMap(([nodes]) => nodes);
    expect(notes.filter((node) => node % 3 === 1)).toEqual([]);
    const steps = propose.mock.calls.filter(([, bytes]) => bytes[0] === parkingService);
    expect(steps.length).toBeLessThan(6 * 25 * 1.5);

    saturate(cluster, -50);
    await load(cluster, 8_000, 100);
    tell.mockClear();
    await load(cluster, 100, 100);
    expect(tell.mock.calls.flatMap(([nodes]) => nodes).filter((node) => node % 3 === 0)).toEqual([]);
  },
  120_000,
);

test("a log that is always as slow does not pass for a queue", async () => {
  await using cluster = await startRegions(3);
  saturate(cluster, 12);
  await load(cluster, 25_000, 80, 0, [0, 1]);
  const times = await load(cluster, 1_000, 40, 0, [0, 1]);
  expect(times[times.length / 2]).toBeLessThan(3 * farMs + 2 * 12 + 25);
}, 120_000);

test("a lone command does not wait for a period, although its node is saturated", async () => {
  await using cluster = await startRegions(3);
  saturate(cluster);
  await load(cluster, 1_000, 20, 0);
  for (let turn = 0; turn < 3; turn++) {
    // Its groups take 15 ms for each entry, and a follower as long again to propose it.
    expect(await cluster.time(() => transaction(cluster, 1, 1))).toBeLessThan(3 * farMs + 4 * 15 + 20);
  }
}, 60_000);

test.each([["delegate", 6], ["coordinator", 4]])(
  "under pacing, the loss of a group's %s delays no call by three seconds",
  async (_, lost) => {
    await using cluster = await startRegions(3);
    saturate(cluster);
    await load(cluster, 1_500, 25);
    const times = load(cluster, 3_000, 25);
    await cluster.sleep(510);
    cluster.kill(lost);
    expect((await times).at(-1)).toBeLessThan(3_000);
  },
  120_000,
);

test("groups that are slow but make progress are not queried", async () => {
  await using cluster = await startRegions(3);
  saturate(cluster, 220);
  const before = load(cluster, 4_000, 40);
  await cluster.sleep(4_000);
  using send = spyOn(Courier.prototype, "send");
  using tell = spyOn(Courier.prototype, "tell");
  const after = load(cluster, 1_500, 40);
  await cluster.sleep(1_500);
  expect(send.mock.calls.filter(([, { kind }]) => kind === "query")).toEqual([]);
  expect(tell.mock.calls.filter(([, note]) => decodeNote(note)?.kind === "query")).toEqual([]);
  expect((await Promise.all([before, after]))[1][0]).toBeGreaterThan(600);
}, 120_000);

test("a busy key keeps its rate under pacing, although its commands have different delegates", async () => {
  await using cluster = await startRegions(3);
  saturate(cluster);
  await load(cluster, 1_000, 20);
  const [callers, turns] = [60, 6];
  const tookMs = await cluster.time(() =>
    Promise.all(Array.from({ length: callers }, async (_, caller) => {
      await cluster.sleep(5 * caller);
      for (let turn = 0; turn < turns; turn++) {
        await cluster.at(1 + caller % 6).txn().sum(`${prefixOf(0)}n`, -1).sum(`${prefixOf(1)}n`, 1).commit();
      }
    }))
  );
  expect(tookMs / turns).toBeLessThan(500);
}, 120_000);

test("a decision that nobody waits for goes with the next local entry", async () => {
  await using cluster = await startRegions(3);
  await transaction(cluster, 1, 1);
  await cluster.sleep(3_000);
  const decided = () => cluster.running(1).view().groups.find(({ group }) => group === 1)!.decided;
  const isParking = () => cluster.at(1).context.replicas.ofUsers.some(({ parking }) => !parking.isEmpty);
  const before = decided();
  await transaction(cluster, 1, 1);
  await cluster.sleep(50);
  expect([decided() - before, isParking()]).toEqual([2, true]);
  await cluster.at(2).kv.put(`${prefixOf(0)}local`, "");
  await cluster.sleep(200);
  expect([decided() - before, isParking()]).toEqual([3, false]);

  await transaction(cluster, 1, 1);
  await cluster.sleep(110);
  expect([decided() - before, isParking()]).toEqual([6, false]);
}, 60_000);

test("only the delegates keep a record of the votes, and drop it when nothing is parked", async () => {
  await using cluster = await startRegions(3);
  using of = spyOn(Ledger.prototype, "of");
  await transaction(cluster, 1, 1);
  await transaction(cluster, 1, 1);
  await cluster.sleep(200);
  of.mockClear();
  await transaction(cluster, 1, 1);
  await cluster.sleep(5_000);
  const ledgers = [...new Set(of.mock.contexts as Ledger[])];
  expect(ledgers.map(({ isEmpty }) => isEmpty)).toEqual([true, true]);
}, 60_000);
