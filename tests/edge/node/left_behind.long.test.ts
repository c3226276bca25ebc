/**
 * The scenario of tests/chaos/full_disk.long.test.ts in simulation, with all sizes divided by 64. What the small node has on
 * its disk when it is left behind depends on the speed of the disks and on pauses, which a seed chooses.
 */
import { expect, test } from "bun:test";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { defaultLimits } from "../../../core/limits.ts";
import type { LocalNode } from "../../../edge/node/node.ts";
import { openNode } from "../../../edge/node/open.ts";
import type { Runtime } from "../../../edge/runtime.ts";
import { defaultCheckpointLimits } from "../../../edge/storage/checkpoints/limits.ts";
import { sample } from "../../harness/exhaustive.ts";
import { testIdentity } from "../../harness/identity.ts";
import { Simulation } from "../../harness/simulation/simulation.ts";
import { withRoom } from "../../harness/small_disk.ts";
import { elapse, until } from "../../harness/until.ts";
import { Prng } from "../../sim/prng.ts";
import { again, inDirectory, topologyOf } from "../storage/checkpoints/kit.ts";

const scale = 64;
/** The size of a segment and of a data file. */
const unit = (16 << 20) / scale;
const value = new Uint8Array(1_000_000 / scale);

function scaled(limits: object): Record<string, number> {
  const sizes = Object.entries(limits).filter(([name]) => /bytes/i.test(name));
  return Object.fromEntries(sizes.map(([name, bytes]) => [name, bytes / scale]));
}

interface Variant {
  /** From the deletion until the small node deletes its old state, another program takes all space that becomes free. */
  readonly isSqueezed?: boolean;
  /** How many of the large values are not deleted. */
  readonly keptValues?: number;
  /** The small node is killed this long after it has begun to delete its old state. */
  readonly killAfterMs?: number;
  /** The small node is paused from this write to the 120th, and then receives them all at once. */
  readonly pausedAt?: number;
}

async function fillAndDelete(
  seed: number,
  directory: string,
  { keptValues = 0, killAfterMs, pausedAt, isSqueezed }: Variant,
): Promise<void> {
  const prng = new Prng(seed);
  const oneOf = <T>(choices: readonly T[]): T => choices[Math.floor(prng.unit() * choices.length)]!;
  using simulation = new Simulation({ stepMs: oneOf([0.25, 1, 2, 4]), unixMs: 1.8e12 });
  const topology = await topologyOf(3);
  const machines = topology.nodes.map(() => simulation.machine());
  const chooseSpeeds = (): void => {
    const slowestMs = oneOf([0, 3, 15, 60]);
    machines.forEach(({ disk }, at) => disk.slowMs = prng.unit() * slowestMs * (at === 2 ? 0.2 : 1));
  };
  chooseSpeeds();
  const room = 8 * unit + (prng.unit() < 0.5 ? 0 : Math.floor(prng.unit() * 2 * unit));
  const removed: string[] = [];
  let small = { room };
  let hasDiscarded = false;
  const onNotice = (notice: string): void => {
    if (!notice.includes("is deleting its old state")) return;
    hasDiscarded = true;
    small.room = room;
  };
  const start = (id: number): Promise<LocalNode> => {
    const name = `n${id}`;
    const runtime = simulation.runtimeOf(machines[id - 1]!.begin());
    const options = { self: name, data: join(directory, name), http: false, onNotice } as const;
    return openNode(
      { ...options, checkpoints: scaled(defaultCheckpointLimits) },
      name === "n3" ? (small = withRoom(recordingRemovals(runtime, removed), room)) as Runtime : runtime,
      {
        topology,
        identity: () => testIdentity(runtime.cryptography, topology, id),
        limits: scaled(defaultLimits),
        serviceLimits: { dataFileBytes: unit, historyBytes: 4 * unit },
        segmentBytes: unit,
      },
    );
  };
  const [n1, , first] = await Promise.all([1, 2, 3].map(start));
  let n3 = first!;

  await elapse(prng.unit() * 1_500, "the reserve may exist by then, or not");
  const pauseMs = pausedAt === undefined ? oneOf([0, 0, 100, 400]) : 0;
  for (let n = 0; n < 130; n++) {
    if (n === pausedAt) machines[2]!.pause();
    if (n === 120 && pausedAt !== undefined) machines[2]!.resume();
    if (prng.unit() < 0.05) chooseSpeeds();
    const paused = pauseMs > 0 && prng.unit() < 0.05 ? oneOf(machines) : null;
    if (paused?.paused === false) {
      paused.pause();
      void elapse(prng.unit() * pauseMs, "the length of the pause").then(() => paused.resume());
    }
    await again(() => n1!.kv.put(`${n < keptValues ? "kept" : "large"}/${n}`, value));
  }
  await again(() => n1!.kv.put("small", "newest"));
  await until("n3 is left behind", () => n3.components.node.disks.leftBehind.has(1), 5_000);
  expect((await n3.kv.get("small"))!.text()).toBe("newest");

  await elapse(prng.unit() * prng.unit() * 2_000, "n3 tries to install a checkpoint that is too large");
  expect(hasDiscarded).toBe(false);
  const dataFiles = (): string[] =>
    readdirSync(join(directory, "n3")).filter((file) => file.startsWith("data-"));
  const filesBefore = dataFiles();
  if (isSqueezed) small.room = 0;
  await again(() => n1!.kv.deleteRange({ prefix: "large/" }));
  if (isSqueezed) await until("n3 deletes its old state", () => hasDiscarded);
  if (killAfterMs !== undefined) {
    await elapse(killAfterMs, "the moment of the crash");
    simulation.kill(machines[2]!);
    n3 = await start(3);
  }
  await until("n3 accepts a write", () => n3.kv.put("after", "accepted").catch(() => null));
  await until("n3 has the write itself", () => n3.kv.get("after", { consistency: "local" }));
  const entries = await Array.fromAsync(n3.kv.list({ prefix: "", consistency: "local" }));
  expect(entries.length).toBe(2 + keptValues);
  await until("its journal has shrunk", () => n3.components.node.journalStats().segments <= 3);
  if (keptValues === 0) return;
  const shared = dataFiles().filter((file) => filesBefore.includes(file));
  expect([shared.length, shared.filter((file) => removed.includes(file))]).toEqual([1, []]);
}

function recordingRemovals(runtime: Runtime, removed: string[]): Runtime {
  return {
    ...runtime,
    async openDisk(path) {
      const disk = await runtime.openDisk(path);
      return { ...disk, remove: (file) => (removed.push(file), disk.remove(file)) };
    },
  };
}

function run(seed: number, variant: Variant = {}): Promise<void> {
  return inDirectory((directory) => fillAndDelete(seed, directory, variant));
}

/**
 * The node is busy with its own checkpoint whenever an offer arrives (251), has no room for a checkpoint's file (195), holds
 * part of a larger one (225), keeps half of its data in the open file (141), fills up during an installation (117), and lags before it fills up (1082).
 */
const regressions = [251, 195, 225, 141, 117, 1082];
const seeds = [...regressions, ...Array.from({ length: 100 }, (_, at) => at + 1)];

test.each(sample(20, seeds))(
  "a node that is left behind recovers after a deletion: seed %d",
  (seed) => run(seed),
);

test("the old state that a node deletes does not include the files that it still needs", () =>
  run(195, { keptValues: 17, isSqueezed: true }));

test.each([0, 2, 5, 10, 30, 100])(
  "a node recovers if it is killed %d ms after deleting its old state",
  (killAfterMs) => run(195, { killAfterMs, isSqueezed: true }),
);

test.each([1, 2, 3, 4, 5, 6, 7, 8])(
  "a node recovers if it receives more at once than its disk holds: seed %d",
  (seed) => run(seed, { pausedAt: 25 }),
);
