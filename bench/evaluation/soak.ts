/** Long runs of mixed load on three regions: whether memory, disk, descriptors and CPU time level off. */
import { roundTripMs } from "../../edge/cli/demo/distances.ts";
import { open } from "../../mod.ts";
import { regionNames, untilLeased } from "../../tests/harness/global_data.ts";
import { RealCluster, type RealNode } from "../../tests/harness/real_cluster.ts";
import { pairsOf } from "../../tests/harness/regions.ts";
import { type Call, callsOf, follow, type Mix, offer, prepare } from "../load/mixed.ts";
import { lineChart, type Point } from "../report/chart.ts";
import { Histogram } from "../report/histogram.ts";
import { mean, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { coreMeter, cpuSeconds, directoryBytes, memoryBytes, openFiles } from "../systems/processes.ts";
import {
  type Chart,
  type Experiment,
  figure,
  ranged,
  type Report,
  type Settings,
  table,
} from "./experiment.ts";

const slices = 60;
/** Garbage collection and compaction make sawteeth, so a slice is the mean of several readings. */
const readEveryMs = 5_000;
/** Enough to keep each region's heartbeats frequent. */
const tricklePerSecond = 10;
const isPut = ({ name }: Call): boolean => name === "put with an idempotency key";

interface Plan {
  readonly nodesEach: number;
  /** Multiplies the rate of every call. */
  readonly speed: number;
  readonly forMs: number;
}

const acceleration = 4;

/** The mean of a region's nodes over one slice of the run. */
interface Usage {
  readonly memoryMib: number;
  readonly cacheMib: number;
  readonly diskMib: number;
  readonly journalMib: number;
  readonly descriptors: number;
  /** Those of the descriptors that are data files. */
  readonly dataFiles: number;
  /** Of all its nodes, for each call that the region's client has made. */
  readonly cpuMicros: number;
  /** Of the region's own puts. */
  readonly putP99Ms: number;
}

/** What a region's client has completed in the current slice. */
interface Tally {
  calls: number;
  puts: Histogram;
}

interface Data {
  readonly minutes: number;
  readonly keys: number;
  /** The cores that all nodes use under a trickle of puts, before the run. */
  readonly trickleCores: number;
  /** The share of the machine that is used during the run. */
  readonly busy: number;
  /** For each region, one for each slice. */
  readonly usage: readonly (readonly Usage[])[];
  readonly calls: readonly {
    readonly name: string;
    readonly perSecond: number;
    readonly done: number;
    readonly p50Ms: number;
    readonly p99Ms: number;
  }[];
  /** By call and error code. */
  readonly failures: Readonly<Record<string, number>>;
}

export const soak: Experiment<Data> = {
  name: "soak",
  title: "Soak test",
  seconds: { full: 3_630, quick: 80 },
  method:
    `The demo's three regions have three nodes each, with default settings and synced writes. In each region, a client makes the calls
of the table on schedule, and keeps a watch, a listener and a queue worker open. The data set is bounded: keys are overwritten or expire, and logs
have a retention limit. History and idempotency records fill up to their [limits](../docs/reference/limits.md#history) in the first third of the run, so the test
compares the last third with the second. A figure is the median of the three regions.`,
  measure: (settings) => measure(settings, { nodesEach: 3, speed: 1, forMs: settings.ms(3_600, 60) }),
  report: reportHour,
};

export const acceleratedSoak: Experiment<Data> = {
  name: "accelerated",
  title: "Accelerated soak test",
  seconds: { full: 3_630, quick: 80 },
  method:
    `The [soak test](#soak-test) at ${acceleration} times its rates, with one node in each region, to save CPU time. Each node has
the same replicas as there. History and idempotency records reach their limits in a few minutes. The cache and the open data files take longer.`,
  measure: (settings) =>
    measure(settings, { nodesEach: 1, speed: acceleration, forMs: settings.ms(3_600, 60) }),
  report: reportAccelerated,
};

async function measure(
  { dir, command, ms, size, say }: Settings,
  { nodesEach, speed, forMs }: Plan,
): Promise<Data> {
  const keys = size(20_000, 2_000);
  await using stack = new AsyncDisposableStack();
  const { nodes } = stack.use(
    await RealCluster.start({
      parent: dir,
      command,
      nodes: regionNames.length * nodesEach,
      regions: regionNames.flatMap((name) => Array<string>(nodesEach).fill(name)),
      delays: new Map(pairsOf(regionNames).map(([a, b]) => [`${a}-${b}`, roundTripMs(a, b) / 2])),
      groups: [...regionNames.map((name) => `[regions.${name}]`), "[global]"],
    }),
  );
  await untilLeased(nodes);
  const regions = await Promise.all(regionNames.map(async (region, at) => {
    const own = nodes.slice(at * nodesEach, (at + 1) * nodesEach);
    const client = stack.use(await open(own.map(({ url }) => url)));
    const mix: Mix = { region, others: regionNames.filter((name) => name !== region), keys };
    await prepare(client, mix);
    const tally: Tally = { calls: 0, puts: new Histogram() };
    const calls = callsOf(client, mix).map((call) => ({ ...call, perSecond: speed * call.perSecond }));
    return { own, client, mix, calls, tally, usage: [] as Usage[] };
  }));
  const trickle = regions.map(({ calls }) => ({ ...calls.find(isPut)!, perSecond: tricklePerSecond }));
  const trickleCores = await coresUnder(trickle, nodes, ms(10, 2));

  const latencies = new Map(regions[0]!.calls.map(({ name }) => [name, new Histogram()]));
  const failures: Record<string, number> = {};
  const onFailure = (name: string, failure: string): void => {
    failures[`${name}: ${failure}`] = (failures[`${name}: ${failure}`] ?? 0) + 1;
  };
  const [stop, cores] = [new AbortController(), coreMeter()];
  const load = Promise.all(regions.flatMap((region) => {
    const onEnd = (call: Call, tookMs: number, failure: string | null): void => {
      region.tally.calls++;
      if (isPut(call)) region.tally.puts.record(tookMs * 1_000);
      if (failure === null) latencies.get(call.name)!.record(tookMs * 1_000);
      else onFailure(call.name, failure);
    };
    return [
      offer(region.calls, stop.signal, onEnd),
      follow(region.client, region.mix, stop.signal, onFailure),
    ];
  }));
  const observe = async (): Promise<void> => {
    for (let slice = 1; slice <= slices; slice++) {
      await Promise.all(regions.map(async (region) => {
        region.usage.push(await usageOver(forMs / slices, region.own, region.tally));
      }));
      const last = regions.map(({ usage }) => Object.values(usage.at(-1)!).map(count).join(" / "));
      say(
        `${slice} of ${slices}: memory / cache / disk / journal / descriptors / data files / CPU / p99 ${
          last.join(", ")
        }`,
      );
    }
  };
  await Promise.all([load, observe().finally(() => stop.abort())]);

  const calls = regions[0]!.calls.map(({ name, perSecond }) => {
    const all = latencies.get(name)!;
    return {
      name,
      perSecond,
      done: all.total,
      p50Ms: all.quantile(0.5) / 1e3,
      p99Ms: all.quantile(0.99) / 1e3,
    };
  });
  const usage = regions.map((region) => region.usage);
  return { minutes: forMs / 60_000, keys, trickleCores, busy: cores().busy, usage, calls, failures };
}

async function coresUnder(
  calls: readonly Call[],
  nodes: readonly RealNode[],
  forMs: number,
): Promise<number> {
  const pids = nodes.map(({ pid }) => pid);
  const before = cpuSeconds(pids);
  const began = performance.now();
  const failures: string[] = [];
  await offer(calls, AbortSignal.timeout(forMs), ({ name }, _ms, failure) => {
    if (failure !== null) failures.push(`a ${name} failed with ${failure}`);
  });
  if (failures.length > 0) throw new Error(`Cannot measure the nodes under a light load: ${failures[0]}`);
  return (cpuSeconds(pids) - before) * 1_000 / (performance.now() - began);
}

/** NaN if the node does not respond, which must not end the run. */
async function cacheBytes({ url }: RealNode): Promise<number> {
  const metrics = await fetch(`${url}/metrics`, { signal: AbortSignal.timeout(readEveryMs) })
    .then((response) => response.text()).catch(() => "");
  return Number(/^carillon_cache_bytes (\S+)$/m.exec(metrics)?.[1]);
}

async function usageOver(forMs: number, nodes: readonly RealNode[], tally: Tally): Promise<Usage> {
  const pids = nodes.map(({ pid }) => pid);
  const cpuBefore = cpuSeconds(pids);
  tally.calls = 0;
  tally.puts = new Histogram();
  const readings: number[][] = [];
  const times = Math.ceil(forMs / readEveryMs);
  for (let reading = 0; reading < times; reading++) {
    await Bun.sleep(forMs / times);
    readings.push(...nodes.map(({ pid, directory }) => {
      const files = openFiles(pid);
      return [
        memoryBytes([pid]).rss / 2 ** 20,
        directoryBytes(directory) / 2 ** 20,
        directoryBytes(directory, "journal-") / 2 ** 20,
        files.length,
        files.filter((path) => path.includes("/data-")).length,
      ];
    }));
  }
  const column = (at: number): number => Math.round(10 * mean(readings.map((row) => row[at]!))) / 10;
  return {
    memoryMib: column(0),
    cacheMib: Math.round(mean(await Promise.all(nodes.map(cacheBytes))) / 2 ** 20),
    diskMib: column(1),
    journalMib: column(2),
    descriptors: column(3),
    dataFiles: column(4),
    cpuMicros: Math.round((cpuSeconds(pids) - cpuBefore) * 1e6 / tally.calls),
    putP99Ms: Math.round(tally.puts.quantile(0.99) / 1e3),
  };
}

interface Resource {
  readonly name: string;
  readonly field: keyof Usage;
  readonly title: string;
  readonly unit: string;
}

const resources: readonly Resource[] = [
  { name: "memory", field: "memoryMib", title: "Resident memory of a node", unit: "MiB" },
  { name: "disk", field: "diskMib", title: "Disk space of a node", unit: "MiB" },
  {
    name: "descriptors",
    field: "descriptors",
    title: "File descriptors of a node",
    unit: "open",
  },
  { name: "cpu", field: "cpuMicros", title: "CPU time for each call", unit: "µs" },
  { name: "latency", field: "putP99Ms", title: "The p99 of local puts", unit: "ms" },
];

function third(series: readonly Usage[], number: number, field: keyof Usage): number {
  return mean(series.slice((number - 1) * slices / 3, number * slices / 3).map((one) => one[field]));
}

function chart({ minutes, usage }: Data, { name, field, title, unit }: Omit<Resource, "growthMax">): Chart {
  return {
    name,
    svg: lineChart({
      title: `${title}`,
      x: { label: "minutes" },
      y: { label: unit },
      series: usage.map((series, at) => ({
        name: regionNames[at]!,
        points: series.map((one, slice): Point => [(slice + 1) * minutes / slices, one[field]]),
      })),
    }),
  };
}

/** The last third ÷ the second, for each region. */
function growthOf({ usage }: Data, field: keyof Usage): number[] {
  return usage.map((series) => third(series, 3, field) / third(series, 2, field));
}

function report(data: Data, speed: number): Report {
  const { minutes, keys, usage, calls, failures } = data;
  const failed = Object.entries(failures);
  const caveat = minutes * speed < 60 ? " **In so short a run, the history may still be growing.**" : "";
  return {
    run: `${figure(minutes)} minutes, ${count(keys)} keys of 1 KB in each region, ${
      count(sum(calls.map(({ done }) => done)))
    } calls. ${
      failed.length === 0
        ? "None failed."
        : `**Failed:** ${failed.map(([what, times]) => `${what} (${count(times)})`).join("; ")}.`
    }${caveat}`,
    body: [
      table(
        ["", "in the last third", "÷ the second third"],
        resources.map(({ field, title, unit }) => [
          `${title}, ${unit}`,
          ranged(usage.map((series) => third(series, 3, field))),
          ranged(growthOf(data, field)),
        ]),
      ),
      ...resources.slice(0, 2).map((resource) => chart(data, resource)),
    ],
  };
}

function reportAccelerated(data: Data): Report {
  const common = report(data, acceleration);
  const open = ranged(data.usage.flat().map(({ dataFiles }) => dataFiles));
  const note = `A node has ${open} data files open, with a limit of 64. The machine is ${
    count(100 * data.busy)
  } % busy.`;
  return { ...common, body: [...common.body, note] };
}

function reportHour(data: Data): Report {
  const { trickleCores, busy, usage, calls } = data;
  const common = report(data, 1);
  const cores = sum(usage.map((series) => third(series, 3, "cpuMicros"))) *
    sum(calls.map(({ perSecond }) => perSecond)) / 1e6;
  const added = (field: keyof Usage): string =>
    figure(mean(usage.map((series) => third(series, 3, field) - third(series, 2, field))));
  return {
    ...common,
    body: [
      ...common.body,
      `From the second third to the last, the average node gains ${
        added("descriptors")
      } descriptors, of which ${added("dataFiles")} are data files, ` +
      `and ${added("memoryMib")} MiB, of which its cache takes ${
        added("cacheMib")
      }. See [what grows](README.md#what-grows-in-the-soak-test).`,
      `The nine nodes use ${figure(cores)} cores, and already ${
        figure(trickleCores)
      } with ${tricklePerSecond} puts per second in each region. ` +
      `So only a large growth ` +
      `in the work for each call would show. With the clients, the machine is ${
        count(100 * busy)
      } % busy, and calls wait for a core.`,
      table(
        ["call", "per second and region", "p50 ms", "p99 ms"],
        calls.map((
          { name, perSecond, p50Ms, p99Ms },
        ) => [name, count(perSecond), figure(p50Ms), figure(p99Ms)]),
      ),
    ],
  };
}
