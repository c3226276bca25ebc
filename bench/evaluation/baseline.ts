/** The baseline: one group that only orders messages. */
import { availableParallelism } from "node:os";
import { join } from "node:path";
import type { Durability } from "../../core/node.ts";
import type { Shape } from "../../core/topology.ts";
import { settings as allocator } from "../../edge/runtime/freed_memory.ts";
import { freePorts } from "../../tests/harness/ports.ts";
import { compilerFlags } from "../../tools/compiler.ts";
import { run } from "../../tools/release/run.ts";
import { lines } from "../load/measure.ts";
import type { OrderLoad, OrderOutcome, OrderPlan } from "../programs/order_node.ts";
import { barChart, lineChart, type Point } from "../report/chart.ts";
import { Histogram } from "../report/histogram.ts";
import { median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { removeDirectory, scratchDirectory, syncDisk } from "../systems/processes.ts";
import { checkDelayed, slowSyncs, syncDelayMs } from "../systems/slow_syncs.ts";
import {
  duration,
  type Experiment,
  figure,
  inTurns,
  ranged,
  type Report,
  rounds,
  type Settings,
  table,
} from "./experiment.ts";
import { ratios, type Verdict, verdict } from "./verdict.ts";

const [smallest, largest] = [512, 32_768];
const sizes = [smallest, largest];
const durabilities = ["memory", "async", "sync"] as const;
const modes = durabilities.flatMap((durability) =>
  (["ring", "star"] as const).map((shape) => ({ durability, shape }))
);
/** The slices of each ring and size in a round. Delayed syncs vary less, and get half as many. */
const turns = 6;
const shares = [0.01, 0.05, 0.1, 0.2, 0.3, 0.4, 0.5, 0.6, 0.7, 0.8, 0.85, 0.9, 0.95, 0.97, 0.98, 0.99];

interface Mode {
  readonly durability: Durability;
  readonly shape: Shape;
}

interface Sample extends Mode {
  readonly bytes: number;
  readonly isPeak: boolean;
  readonly perSecond: number;
  readonly entriesPerSecond: number;
  /** The latency at each of `shares`. */
  readonly ms: readonly number[];
  /** In % of a core. */
  readonly coordinatorCpu: number;
  readonly followerCpu: number;
  readonly totalCpu: number;
}

/** A slice of the comparison of a `sync` with an `async` ring, with ten messages in flight. */
interface Slice {
  readonly round: number;
  readonly durability: Durability;
  readonly bytes: number;
  readonly delayMs: number;
  readonly p50Ms: number;
  /** Of all nodes. */
  readonly syncsPerSecond: number;
}

interface Data {
  readonly rounds: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
  readonly cores: number;
  readonly samples: readonly Sample[];
  readonly sliceMs: number;
  readonly slices: readonly Slice[];
}

export const baseline: Experiment<Data> = {
  name: "baseline",
  title: "Baseline",
  seconds: { full: 205, quick: 70 },
  paper:
    `One ring of three processes orders values of 512 B to 32 KB for ten clients each, without batching. Large values fill the
network, the coordinator's CPU limits small ones, and latency depends on whether writes are synced.`,
  method:
    `Three processes, compiled like the executable, propose and deliver messages over encrypted links, without HTTP or a
store. Each keeps ten messages in flight, or 1 MiB for the peak. Batching stays on. Throughput is that of the slowest node.
The paper's ring is compared with a star, Carillon's default. For the finding on syncs, a \`sync\` and an \`async\` ring take turns in short slices: on this
disk, and with ${syncDelayMs} ms added to every sync, one rotation of the paper's disks.`,
  measure,
  report,
};

interface Nodes extends AsyncDisposable {
  run(load: OrderLoad): Promise<OrderOutcome[]>;
}

async function startNodes(
  program: string,
  parent: string,
  { durability, shape }: Mode,
  variables: Readonly<Record<string, string>> = {},
): Promise<Nodes> {
  const directory = await scratchDirectory(parent);
  const ports = await freePorts(3);
  const nodes = ports.map((port, index) => {
    const plan: OrderPlan = {
      self: `n${index + 1}`,
      topology: {
        nodes: ports.map((port, other) => ({ name: `n${other + 1}`, link: `127.0.0.1:${port}` })),
        groups: [{ name: "main", shape }],
      },
      link: { host: "127.0.0.1", port },
      durability,
      data: join(directory, `n${index + 1}`),
    };
    const env = { ...allocator, ...process.env, ...variables };
    return Bun.spawn([program, JSON.stringify(plan)], {
      env,
      stdin: "pipe",
      stdout: "pipe",
      stderr: "inherit",
    });
  });
  const outputs = nodes.map((node) => lines(node.stdout));
  const next = (): Promise<string[]> =>
    Promise.all(outputs.map(async (output) => {
      const { done, value } = await output.next();
      if (done) throw new Error(`Cannot measure a ${shape} in ${durability} mode: a node has exited`);
      return value;
    }));
  await next();
  return {
    async run(load) {
      for (const { stdin } of nodes) {
        stdin.write(`${JSON.stringify(load)}\n`);
        await stdin.flush();
      }
      return (await next()).map((line): OrderOutcome => JSON.parse(line));
    },
    async [Symbol.asyncDispose]() {
      for (const node of nodes) node.kill("SIGKILL");
      await Promise.all(nodes.map((node) => node.exited));
      await removeDirectory(directory);
      await syncDisk(parent);
    },
  };
}

async function measure(settings: Settings): Promise<Data> {
  const { dir, rounds, ms, say } = settings;
  say("compiling the nodes");
  const program = join(dir, "order_node");
  const source = join(import.meta.dir, "../programs/order_node.ts");
  await run([process.execPath, "build", source, ...compilerFlags(), `--outfile=${program}`]);
  const plan = { rounds, warmUpMs: ms(0.3, 0.15), measureMs: ms(0.8, 0.5), sliceMs: ms(0.4, 0.15) };
  // A new process has to fault in its memory, and its links choose their driver after a second.
  const firstWarmUpMs = ms(2, 2);
  const samples: Sample[] = [];
  for (let round = 0; round < rounds; round++) {
    for (const mode of inTurns(modes, round)) {
      let nodes: Nodes | null = null;
      // The two loads of a size follow each other, so that a slow period of the machine affects both.
      for (const bytes of sizes) {
        for (const isPeak of [false, true]) {
          const warmUpMs = nodes === null ? firstWarmUpMs : plan.warmUpMs;
          nodes ??= await startNodes(program, dir, mode);
          const window = isPeak ? 2 ** 20 / bytes : 10;
          const outcomes: OrderOutcome[] = await nodes.run({
            messageBytes: bytes,
            window,
            warmUpMs,
            measureMs: plan.measureMs,
          });
          const sample = { ...mode, bytes, isPeak, ...summary(outcomes) };
          samples.push(sample);
          say(`${nameOf(mode)}, ${bytes} B, ${window} in flight: ${count(sample.perSecond)}/s`);
          if (sample.perSecond > 0) continue;
          // A node that the majority has left behind has no checkpoint to catch up from.
          await nodes[Symbol.asyncDispose]();
          nodes = null;
        }
      }
      await nodes?.[Symbol.asyncDispose]();
    }
  }
  const slices = await compareSyncs(program, settings, plan.sliceMs, firstWarmUpMs);
  return { ...plan, cores: availableParallelism(), samples, slices };
}

async function compareSyncs(
  program: string,
  { dir, rounds, ms, say }: Settings,
  sliceMs: number,
  firstWarmUpMs: number,
): Promise<Slice[]> {
  const syncs = await slowSyncs(dir);
  const slice = async (nodes: Nodes, messageBytes: number, warmUpMs: number, measureMs: number) => {
    const load = { messageBytes, window: 10 };
    await nodes.run({ ...load, warmUpMs, measureMs: 0 });
    const before = syncs.count();
    const outcomes = await nodes.run({ ...load, warmUpMs: 0, measureMs });
    const syncsPerSecond = (syncs.count() - before) / outcomes[0]!.seconds;
    // The load would continue during the other ring's turn.
    await nodes.run({ ...load, window: 0, warmUpMs: 3 * syncDelayMs, measureMs: 0 });
    const { perSecond, ms } = summary(outcomes);
    return { p50Ms: perSecond > 0 ? ms[shares.indexOf(0.5)]! : NaN, syncsPerSecond };
  };
  const slices: Slice[] = [];
  for (let round = 0; round < rounds; round++) {
    say("a sync and an async ring in turns");
    await using stack = new AsyncDisposableStack();
    const rings = new Map<Durability, Nodes>();
    for (const durability of ["async", "sync"] as const) {
      rings.set(
        durability,
        stack.use(await startNodes(program, dir, { durability, shape: "ring" }, syncs.env)),
      );
    }
    await Promise.all([...rings.values()].map((nodes) => slice(nodes, smallest, firstWarmUpMs, 0)));
    for (const [bytes, delayMs] of sizes.flatMap((bytes) => [[bytes, 0], [bytes, syncDelayMs]] as const)) {
      syncs.delay(delayMs);
      for (let turn = 0; turn < (delayMs === 0 ? turns : turns / 2); turn++) {
        for (const [durability, nodes] of inTurns([...rings], turn)) {
          await syncDisk(dir);
          const found = await slice(nodes, bytes, ms(0.08, 0.05), sliceMs);
          if (durability === "sync" && delayMs > 0 && !Number.isNaN(found.p50Ms)) {
            checkDelayed("the ring", found.p50Ms);
          }
          slices.push({ round, durability, bytes, delayMs, ...found });
        }
      }
    }
  }
  return slices;
}

function summary(outcomes: readonly OrderOutcome[]): Omit<Sample, keyof Mode | "bytes" | "isPeak"> {
  const latency = new Histogram();
  for (const outcome of outcomes) latency.add(Histogram.from(outcome.latency));
  const cpu = (isCoordinator: boolean): number =>
    Math.max(
      ...outcomes.filter((one) => one.isCoordinator === isCoordinator).map((one) =>
        100 * one.cpuSeconds / one.seconds
      ),
    );
  return {
    perSecond: Math.min(...outcomes.map(({ delivered, seconds }) => delivered / seconds)),
    entriesPerSecond: Math.min(...outcomes.map(({ entries, seconds }) => entries / seconds)),
    ms: shares.map((share) => latency.quantile(share) / 1_000),
    coordinatorCpu: cpu(true),
    followerCpu: cpu(false),
    totalCpu: sum(outcomes.map(({ cpuSeconds, seconds }) => 100 * cpuSeconds / seconds)),
  };
}

const nameOf = ({ durability, shape }: Mode): string => `${durability} ${shape}`;
const sizeOf = (bytes: number): string => bytes < 1_024 ? `${bytes} B` : `${bytes / 1_024} KB`;

function syncVerdict({ slices, rounds }: Data, delayMs: number): Verdict {
  const everyRound = Array.from({ length: rounds }, (_, round) => round);
  const of = (durability: Durability, bytes: number, round?: number): Slice[] =>
    slices.filter((one) =>
      one.durability === durability && one.bytes === bytes && one.delayMs === delayMs &&
      one.round === (round ?? one.round)
    );
  const latencies = (...which: Parameters<typeof of>): number[] => of(...which).map(({ p50Ms }) => p50Ms);
  /** Each slice is divided by its neighbour in time. */
  const ratio = (bytes: number, round: number): number =>
    median(ratios(latencies("sync", bytes, round), latencies("async", bytes, round)));
  const bySize = sizes.map((bytes) =>
    `from ${figure(median(latencies("async", bytes)))} to ${figure(median(latencies("sync", bytes)))} ms at ${
      sizeOf(bytes)
    }`
  );
  return verdict({
    claim: `Syncing determines latency${delayMs === 0 ? "" : ` (syncs ${delayMs} ms slower)`}`,
    what: "ring, ten in flight: median latency of sync ÷ async, at the size where that is lower",
    values: everyRound.map((round) => Math.min(...sizes.map((bytes) => ratio(bytes, round)))),
    bound: "≥",
    threshold: 1.5,
    cause: `Waiting for syncs takes the median ${
      bySize.join(", and ")
    }. The acceptors sync in parallel, each ${
      count(median(of("sync", smallest).map(({ syncsPerSecond }) => syncsPerSecond)) / 3)
    } times a second at ${sizeOf(smallest)}.`,
    miss: delayMs === 0 ? "we sync in parallel, on a fast disk" : "we sync in parallel",
  });
}

function report(data: Data): Report {
  const { samples, cores, ...plan } = data;
  /** One figure for each round. */
  const of = (mode: Mode, bytes: number, isPeak: boolean, pick: (sample: Sample) => number): number[] =>
    samples.filter((one) => nameOf(one) === nameOf(mode) && one.bytes === bytes && one.isPeak === isPeak)
      .map((one) => one.perSecond > 0 ? pick(one) : NaN);
  const rate = ({ perSecond }: Sample): number => perSecond;
  const megabytes = ({ perSecond, bytes }: Sample): number => perSecond * bytes / 1e6;
  const at = (share: number) => ({ ms }: Sample): number => ms[shares.indexOf(share)]!;
  const busy = ({ totalCpu }: Sample): number => totalCpu / cores;
  const lead = ({ coordinatorCpu, followerCpu }: Sample): number => coordinatorCpu / followerCpu;
  const ring = (durability: Durability): Mode => ({ durability, shape: "ring" });
  const star = (durability: Durability): Mode => ({ durability, shape: "star" });
  const light = (mode: Mode, bytes: number, pick: (sample: Sample) => number): string =>
    figure(median(of(mode, bytes, false, pick)));
  const peak = (mode: Mode, bytes: number, pick: (sample: Sample) => number): string =>
    figure(median(of(mode, bytes, true, pick)));
  const ringByStar = (isPeak: boolean): string =>
    ranged(
      sizes.flatMap((bytes) =>
        durabilities.map((one) =>
          median(ratios(of(ring(one), bytes, isPeak, rate), of(star(one), bytes, isPeak, rate)))
        )
      ),
    );
  const stalled = samples.filter(({ perSecond }) => perSecond === 0).length;
  return {
    run:
      `${rounds(plan.rounds, plan.measureMs)}, each after ${
        duration(plan.warmUpMs)
      } of warm-up. The finding on syncs has slices of ${duration(plan.sliceMs)}: ${turns} in a round, or ${
        turns / 2
      } with the delay.` +
      (stalled === 0
        ? ""
        : ` In ${stalled} of ${samples.length} measurements a node delivered nothing; they are omitted.`),
    verdicts: [
      verdict({
        claim: "Large values carry more data",
        what: "memory ring, ten in flight: MB/s at 32 KB ÷ at 512 B",
        values: ratios(
          of(ring("memory"), largest, false, megabytes),
          of(ring("memory"), smallest, false, megabytes),
        ),
        bound: "≥",
        threshold: 2,
        cause: `The ring carries ${light(ring("memory"), smallest, megabytes)} MB/s at 512 B, and ${
          light(ring("memory"), largest, megabytes)
        } at 32 KB. There is no network to fill: the nodes then use ${
          light(ring("memory"), largest, busy)
        } % of the machine's CPU time.`,
        miss: "we are slower with large values",
      }),
      verdict({
        claim: "The coordinator limits small values",
        what: "memory ring, 512 B, peak: its CPU time ÷ the busier follower's",
        values: of(ring("memory"), smallest, true, lead),
        bound: "≥",
        threshold: 1.1,
        cause: `It orders ${
          peak(ring("memory"), smallest, (one) => one.perSecond / one.entriesPerSecond)
        } values in each entry, so the work is mostly for bytes, and each node of a ring sends the same share. In a star, where it sends most, the ratio is ${
          peak(star("memory"), smallest, lead)
        }.`,
        miss: "we batch",
      }),
      syncVerdict(data, 0),
      syncVerdict(data, syncDelayMs),
    ],
    body: [
      {
        name: "throughput",
        svg: barChart({
          title: "Throughput of one group with 1 MiB in flight per node",
          y: { label: "MB per second" },
          groups: sizes.map(sizeOf),
          series: modes.map((mode) => ({
            name: nameOf(mode),
            values: sizes.map((bytes) => of(mode, bytes, true, megabytes)),
          })),
        }),
      },
      {
        name: "latency",
        svg: lineChart({
          title: "Latency distribution at 32 KB, ten messages in flight per node",
          x: { label: "milliseconds", isLog: true },
          y: { label: "% of messages" },
          series: modes.map((mode) => ({
            name: nameOf(mode),
            isDashed: mode.shape === "star",
            points: shares.map((share): Point => [median(of(mode, largest, false, at(share))), 100 * share]),
          })),
        }),
      },
      table(
        [
          "mode",
          "size",
          "ten in flight, per second",
          "p50 / p99 ms",
          "CPU, % of the machine",
          "1 MiB in flight, per second",
          "CPU, % of the machine",
        ],
        modes.flatMap((mode) =>
          sizes.map((bytes) => [
            nameOf(mode),
            sizeOf(bytes),
            ranged(of(mode, bytes, false, rate)),
            `${light(mode, bytes, at(0.5))} / ${light(mode, bytes, at(0.99))}`,
            light(mode, bytes, busy),
            ranged(of(mode, bytes, true, rate)),
            peak(mode, bytes, busy),
          ])
        ),
        2,
      ),
      `Over all rows, a ring carries ${
        ringByStar(false)
      } times what a star does with ten in flight, where its further hops count, and ${
        ringByStar(true)
      } times with 1 MiB. It spares the coordinator's network interface, which is no limit on one machine.`,
    ],
  };
}
