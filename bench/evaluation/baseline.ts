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
import { ratios, verdict } from "./verdict.ts";

const [smallest, largest] = [512, 32_768];
const sizes = [smallest, largest];
const durabilities = ["memory", "async", "sync"] as const;
const modes = durabilities.flatMap((durability) =>
  (["ring", "star"] as const).map((shape) => ({ durability, shape }))
);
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

interface Data {
  readonly rounds: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
  readonly cores: number;
  readonly samples: readonly Sample[];
}

export const baseline: Experiment<Data> = {
  name: "baseline",
  title: "Baseline",
  seconds: { full: 165, quick: 60 },
  paper:
    `One ring of three processes orders values of 512 B to 32 KB for ten clients each, without batching. Large values fill the
network, the coordinator's CPU limits small ones, and latency depends on whether writes are synced.`,
  method:
    `Three processes, compiled like the executable, propose and deliver messages over encrypted links, without HTTP or a
store. Each keeps ten messages in flight, or 1 MiB for the peak. Batching stays on. Throughput is that of the slowest node.
The paper's ring is compared with a star, Carillon's default.`,
  measure,
  report,
};

interface Nodes extends AsyncDisposable {
  run(load: OrderLoad): Promise<OrderOutcome[]>;
}

async function startNodes(program: string, parent: string, { durability, shape }: Mode): Promise<Nodes> {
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
    const env = { ...allocator, ...process.env };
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

async function measure({ dir, rounds, ms, say }: Settings): Promise<Data> {
  say("compiling the nodes");
  const program = join(dir, "order_node");
  const source = join(import.meta.dir, "../programs/order_node.ts");
  await run([process.execPath, "build", source, ...compilerFlags(), `--outfile=${program}`]);
  const plan = { rounds, warmUpMs: ms(0.3, 0.15), measureMs: ms(1.1, 0.5) };
  // A new process has to fault in its memory, and its links choose their driver after a second.
  const firstWarmUpMs = ms(2.5, 2);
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
  return { ...plan, cores: availableParallelism(), samples };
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

function report({ samples, cores, ...plan }: Data): Report {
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
    run: `${rounds(plan.rounds, plan.measureMs)}, each after ${duration(plan.warmUpMs)} of warm-up.` +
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
        cause: `There is no network to fill: at 32 KB the nodes use ${
          light(ring("memory"), largest, busy)
        } % of the machine's CPU time.`,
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
      }),
      verdict({
        claim: "Syncing determines latency",
        what: "ring, 512 B, ten in flight: median latency of sync ÷ async",
        values: ratios(
          of(ring("sync"), smallest, false, at(0.5)),
          of(ring("async"), smallest, false, at(0.5)),
        ),
        bound: "≥",
        threshold: 1.5,
        cause: `All acceptors sync in parallel, and on this disk that raises the median only from ${
          light(ring("async"), smallest, at(0.5))
        } to ${light(ring("sync"), smallest, at(0.5))} ms. Without it, the nodes already use ${
          light(ring("async"), smallest, busy)
        } % of the machine's CPU time.`,
      }),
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
