/** A node has a peer's checkpoint, but not yet its data files. */
import { expect, spyOn, test } from "bun:test";
import { defaultLimits } from "../../../../core/limits.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { fullDisk } from "../../../../edge/runtime/system_errors.ts";
import { holdMs } from "../../../../edge/storage/checkpoints/provider.ts";
import { Exchange } from "../../../../edge/storage/checkpoints/exchange.ts";
import { DataDirectory } from "../../../../edge/storage/data/directory.ts";
import { defaultServiceLimits } from "../../../../services/limits.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { reaching } from "../../../harness/marks.ts";
import { withRoom } from "../../../harness/small_disk.ts";
import { until } from "../../../harness/until.ts";
import { checkpointFiles } from "./kit.ts";

const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });

test(
  "a transfer resumes after the restart",
  reaching(["checkpoint transfer: interrupted by a restart"], async () => {
    await using cluster = await Cluster.start(topology, {
      durability: "sync",
      hasPageCache: true,
      limits: { ...defaultLimits, retainBytes: 0, retainEntries: 0, sparseIndexEvery: 2 },
      serviceLimits: { ...defaultServiceLimits, dataFileBytes: 300 },
    });
    await cluster.settled();
    await cluster.stop(3);
    const value = "x".repeat(400);
    await cluster.node(1).kv.put("missed", value);
    const log = (node: number) => cluster.running(node).view().groups[0]!;
    const missed = log(1).decided;
    await until("the others have trimmed the write", async () => {
      await cluster.node(1).kv.put("later", value);
      for (const node of [1, 2]) await cluster.node(node).components.checkpoints.makeAll();
      return [1, 2].every((node) => log(node).trimmed > missed);
    });
    await Promise.all([cluster.pauseAt("checkpoint transfer: adopted"), cluster.open(3)]);
    cluster.cutPower(3);
    await cluster.open(3);
    const read = () => cluster.node(3).kv.get("missed", { consistency: "local" }).catch(() => null);
    expect((await until("n3 has the write", read)).text()).toBe(value);
  }),
);

const options = {
  durability: "sync",
  limits: { ...defaultLimits, retainBytes: 0, retainEntries: 0, sparseIndexEvery: 2 },
  serviceLimits: { ...defaultServiceLimits, dataFileBytes: 300 },
} as const;

/** Writes until n1 and n2 have trimmed all that is decided now. Returns that instance. */
async function outrun(cluster: Cluster): Promise<number> {
  const log = (node: number) => cluster.running(node).view().groups[0]!;
  const { decided } = log(1);
  await until("the others have trimmed their logs", async () => {
    await cluster.node(1).kv.put(`key/${log(1).decided}`, "x".repeat(400));
    for (const node of [1, 2]) await cluster.node(node).components.checkpoints.makeAll();
    return [1, 2].every((node) => log(node).trimmed > decided);
  });
  return decided;
}

test("checkpoints that do not fit leave the node its own", async () => {
  await using cluster = await Cluster.start(topology, options);
  await cluster.settled();
  await cluster.node(3).kv.put("own", "x".repeat(400));
  await cluster.node(3).components.checkpoints.makeAll();
  await cluster.stop(3);
  const [own] = await checkpointFiles(cluster.directory(3));
  await outrun(cluster);
  using _full = spyOn(Exchange.prototype, "obtain").mockImplementation(() =>
    Promise.reject(fullDisk("full"))
  );
  using download = spyOn(Exchange.prototype, "download");
  await cluster.open(3);
  await until("n3 has tried three times", () => download.mock.calls.length > 3);
  expect(await checkpointFiles(cluster.directory(3))).toEqual([expect.any(String), own!]);
});

test.each([["keeps a diverged state", true], ["deletes any other state", false]])(
  "a node whose disk fills up while it fetches a smaller checkpoint %s",
  async (_, hasDiverged) => {
    const machines: { room: number }[] = [];
    await using cluster = await Cluster.start(topology, {
      ...options,
      segmentBytes: 1 << 18,
      serviceLimits: { ...options.serviceLimits, historyBytes: 1_000 },
      runtime: (runtime) => {
        const machine = withRoom(runtime, 1 << 30);
        machines.push(machine);
        return machine;
      },
    });
    await cluster.settled();
    const { kv } = cluster.node(1);
    for (let n = 0; n < 30; n++) await kv.put(`large/${n}`, "x".repeat(4_000));
    await cluster.node(3).kv.get("large/0");
    await cluster.node(3).components.checkpoints.makeAll();
    await cluster.stop(3);
    await kv.deleteRange({ prefix: "large/" });
    await outrun(cluster);
    await cluster.sleep(10_000);
    await outrun(cluster);
    const [{ resume }] = await Promise.all([
      cluster.pauseAt("checkpoint transfer: adopted"),
      cluster.open(3),
    ]);
    const { checkpointing } = cluster.running(3);
    spyOn(checkpointing, "isLeftBehind").mockReturnValue(true);
    spyOn(checkpointing, "contradicts").mockReturnValue(hasDiverged);
    machines.at(-1)!.room = 0;
    resume();
    await cluster.sleep(5_000);
    machines.at(-1)!.room = 1 << 30;
    expect(cluster.notices.some((notice) => notice.includes("is deleting its old state"))).toBe(!hasDiverged);
  },
);

/** n3 follows the log, but its replica needs a checkpoint. The first call of this step waits for `resume`. */
async function stallTransfer(cluster: Cluster, step: "download" | "table") {
  await cluster.settled();
  await outrun(cluster);
  const { promise, resolve: resume } = Promise.withResolvers<void>();
  const steps = (step === "download" ? Exchange : DataDirectory).prototype as unknown as Record<
    typeof step,
    (...args: unknown[]) => Promise<unknown>
  >;
  const original = steps[step];
  const spy = spyOn(steps, step).mockImplementation(async function (this: unknown, ...args) {
    const result = await original.apply(this, args);
    return await promise.then(() => result);
  });
  cluster.at(3).replicas.find(({ name }) => name === "main")!.lose();
  await cluster.node(1).kv.put("missed", "x".repeat(400));
  for (const node of [1, 2]) await cluster.node(node).components.checkpoints.makeAll();
  await until("the transfer has begun", () => spy.mock.calls.length > 0);
  return { resume, [Symbol.dispose]: () => (resume(), spy.mockRestore()) };
}

/** Enough for n3 to trim all that was decided before, unless it holds its log. */
async function writeAndCheckpoint(cluster: Cluster): Promise<void> {
  for (let round = 0; round < 4; round++) {
    for (let n = 0; n < 5; n++) await cluster.node(1).kv.put(`later/${n}`, "x".repeat(400));
    for (const node of [1, 2]) await cluster.node(node).components.checkpoints.makeAll();
    await cluster.sleep(500);
  }
}

const logOfThird = (cluster: Cluster) => cluster.running(3).view().groups[0]!;
/** Entries leave memory early, as under load. */
const evicting = { ...options.limits, suffixBytes: 1_000 };

test.each(["download", "table"] as const)(
  "a node keeps its log after the checkpoint while the step %s is slow, and needs no second one",
  async (step) => {
    await using cluster = await Cluster.start(topology, { ...options, limits: evicting });
    using transfer = await stallTransfer(cluster, step);
    const { decided } = logOfThird(cluster);
    await writeAndCheckpoint(cluster);
    expect(logOfThird(cluster).trimmed).toBeLessThanOrEqual(decided);
    transfer.resume();
    const read = () => cluster.node(3).kv.get("later/4", { consistency: "local" }).catch(() => null);
    await until("n3 has caught up", read);
    expect(cluster.node(3).components.checkpoints.stats().installed).toBe(1);
  },
);

test("a transfer that is stuck holds only a bounded log", async () => {
  const limits = { ...evicting, holdBytes: 2_000 };
  await using cluster = await Cluster.start(topology, { ...options, limits });
  using _transfer = await stallTransfer(cluster, "download");
  const { decided } = logOfThird(cluster);
  await writeAndCheckpoint(cluster);
  expect(logOfThird(cluster).trimmed).toBeGreaterThan(decided);
});

test("the hold ends after the transfer", async () => {
  await using cluster = await Cluster.start(topology, { ...options, limits: evicting });
  using transfer = await stallTransfer(cluster, "download");
  const { decided } = logOfThird(cluster);
  transfer.resume();
  await cluster.sleep(holdMs + 2_000);
  using _unwritten = spyOn(cluster.running(3).checkpointing, "syncDecided")
    .mockImplementation(() => Promise.reject(new Error("n3 writes no checkpoints")));
  await writeAndCheckpoint(cluster);
  expect(logOfThird(cluster).trimmed).toBeGreaterThan(decided);
});
