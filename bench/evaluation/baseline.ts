/** The baseline: one group that only orders messages. */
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
import { median } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { removeDirectory, scratchDirectory, syncDisk } from "../systems/processes.ts";
import {
  duration,
  type Experiment,
  figure,
  type Report,
  rounds,
  type Settings,
  table,
} from "./experiment.ts";
import { verdict } from "./verdict.ts";

const [smallest, largest] = [512, 32_768];
const sizes = [smallest, 2_048, 8_192, largest];
const modes = (["memory", "async", "sync"] as const).flatMap((durability) =>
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
  /** The latency at each of `shares`. */
  readonly ms: readonly number[];
  /** In % of a core. */
  readonly coordinatorCpu: number;
  readonly followerCpu: number;
}

interface Data {
  readonly rounds: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
  readonly samples: readonly Sample[];
}

export const baseline: Experiment<Data> = {
  name: "baseline",
  title: "Baseline",
  seconds: { full: 720, quick: 55 },
  paper:
    `One ring of three processes orders values of 512 B to 32 KB for ten clients each, without batching. Large values fill the
network, the coordinator's CPU limits small ones, and latency depends on whether writes are synced.`,
  method:
    `Measured. Three processes, compiled like the executable, propose and deliver messages over encrypted links, without HTTP or a
store. Each keeps ten messages in flight, or 1 MiB for the peak. Batching stays on. Throughput is that of the slowest node.`,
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

async function measure({ quick, dir, ms, say }: Settings): Promise<Data> {
  say("compiling the nodes");
  const program = join(dir, "order_node");
  const source = join(import.meta.dir, "../programs/order_node.ts");
  await run([process.execPath, "build", source, ...compilerFlags(), `--outfile=${program}`]);
  const plan = { rounds: quick ? 1 : 3, warmUpMs: ms(1.5, 0.2), measureMs: ms(3, 0.55) };
  const samples: Sample[] = [];
  for (const mode of Array.from({ length: plan.rounds }, () => modes).flat()) {
    let nodes: Nodes | null = null;
    for (const isPeak of [false, true]) {
      for (const bytes of sizes) {
        // A new process first has to fault in its memory.
        const warmUpMs = plan.warmUpMs * (nodes === null ? 3 : 1);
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
  return { ...plan, samples };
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
    ms: shares.map((share) => latency.quantile(share) / 1_000),
    coordinatorCpu: cpu(true),
    followerCpu: cpu(false),
  };
}

const nameOf = ({ durability, shape }: Mode): string => `${durability} ${shape}`;
const sizeOf = (bytes: number): string => bytes < 1_024 ? `${bytes} B` : `${bytes / 1_024} KB`;

function report({ samples, ...plan }: Data): Report {
  const complete = samples.filter(({ perSecond }) => perSecond > 0);
  const of = (mode: Mode, bytes: number, isPeak: boolean, pick: (sample: Sample) => number): number =>
    median(
      complete.filter((one) => nameOf(one) === nameOf(mode) && one.bytes === bytes && one.isPeak === isPeak)
        .map(pick),
    );
  const megabytes = ({ perSecond, bytes }: Sample): number => perSecond * bytes / 1e6;
  const at = (share: number) => ({ ms }: Sample): number => ms[shares.indexOf(share)]!;
  const ring = (durability: Durability): Mode => ({ durability, shape: "ring" });
  const stalled = samples.length - complete.length;
  return {
    run: `${rounds(plan.rounds, plan.measureMs)}, each after ${duration(plan.warmUpMs)} of warm-up.` +
      (stalled === 0
        ? ""
        : ` In ${stalled} of ${samples.length} measurements a node delivered nothing; they are omitted.`),
    verdicts: [
      verdict({
        claim: "Large values carry more data",
        what: "memory ring, ten in flight: MB/s at 32 KB ÷ at 512 B",
        values: [
          of(ring("memory"), largest, false, megabytes) / of(ring("memory"), smallest, false, megabytes),
        ],
        bound: "≥",
        threshold: 2,
        finding: (found) => `Large values carry more data: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "The coordinator limits small values",
        what: "memory ring, 512 B, peak: its CPU time ÷ the busier follower's",
        values: [of(ring("memory"), smallest, true, (one) => one.coordinatorCpu / one.followerCpu)],
        bound: "≥",
        threshold: 1.1,
        finding: (found) => `The coordinator limits small values: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "Syncing determines latency",
        what: "ring, 512 B, ten in flight: median latency of sync ÷ async",
        values: [of(ring("sync"), smallest, false, at(0.5)) / of(ring("async"), smallest, false, at(0.5))],
        bound: "≥",
        threshold: 1.5,
        finding: (found) => `Syncing determines latency: ${found}.`,
        miss: "loses",
        cause: "",
      }),
    ],
    body: [
      {
        name: "throughput",
        svg: barChart({
          title: "Peak throughput of one group (measured)",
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
          title: "Latency distribution at 32 KB, ten messages in flight per node (measured)",
          x: { label: "milliseconds", isLog: true },
          y: { label: "% of messages" },
          series: modes.map((mode) => ({
            name: nameOf(mode),
            isDashed: mode.shape === "star",
            points: shares.map((share): Point => [of(mode, largest, false, at(share)), 100 * share]),
          })),
        }),
      },
      table(
        [
          "mode",
          "size",
          "ten in flight, per second",
          "p50 ms",
          "p99 ms",
          "peak, per second",
          "MB/s",
          "coordinator, % of a core",
        ],
        modes.flatMap((mode) =>
          sizes.map((bytes) => [
            nameOf(mode),
            sizeOf(bytes),
            ...[(one: Sample) => one.perSecond, at(0.5), at(0.99)].map((pick) =>
              figure(of(mode, bytes, false, pick))
            ),
            ...[(one: Sample) => one.perSecond, megabytes, (one: Sample) => one.coordinatorCpu].map((pick) =>
              figure(of(mode, bytes, true, pick))
            ),
          ])
        ),
      ),
    ],
  };
}
