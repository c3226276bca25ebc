/** The time line of a replica that is killed and recovers under load. */
import type { NodeEvent } from "../../edge/health/event.ts";
import { open } from "../../mod.ts";
import type { Kv } from "../../services/api.ts";
import { RealCluster, type RealNode } from "../../tests/harness/real_cluster.ts";
import { callAll } from "../load/callers.ts";
import { lineChart, type Point } from "../report/chart.ts";
import { Histogram } from "../report/histogram.ts";
import { mean, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { duration, type Experiment, type Report, type Settings, table } from "./experiment.ts";
import { verdict } from "./verdict.ts";

const peakCalls = 256;
const loadShare = 0.75;
/** Shares of the time line. */
const [killAt, restartAt] = [0.2, 0.6];
/** Beyond this, the generator drops puts, which then count as lost. */
const pendingMax = 30_000;
const value = crypto.getRandomValues(new Uint8Array(1_024));

const labels = {
  K: "a follower is killed",
  C: "the coordinator writes a checkpoint",
  T: "the coordinator trims its log",
  S: "the follower starts",
  I: "it installs a peer's checkpoint",
  R: "it is ready",
} as const;

interface Mark {
  readonly label: keyof typeof labels;
  readonly ms: number;
}

interface Slice {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

interface Data {
  readonly keys: number;
  readonly peak: number;
  readonly peakMs: number;
  readonly sliceMs: number;
  readonly slices: readonly Slice[];
  readonly marks: readonly Mark[];
  /** Puts that failed or were dropped. */
  readonly lost: number;
}

export const recovery: Experiment<Data> = {
  name: "recovery",
  title: "Recovery",
  seconds: { full: 340, quick: 35 },
  paper:
    `Over 300 s at 75 % of the peak load, a replica is killed, the others write checkpoints, the log is trimmed, and the replica recovers.
Clients do not notice the kill, checkpoints and trims cause short dips, and recovery causes a bounded disturbance.`,
  method:
    `Measured. Three \`async\` nodes are both acceptors and replicas. The library's client, which knows all three, finds the peak of 1 KB puts
with ${peakCalls} concurrent calls, and then offers 75 % of it in an open loop. Latency counts from when a put was due. A follower gets SIGKILL, and is
started again later. The nodes write checkpoints and trim by their own defaults; the marks are their events.`,
  measure,
  report,
};

async function measure({ dir, command, ms, size, say }: Settings): Promise<Data> {
  const [keys, peakMs, forMs] = [size(200_000, 20_000), ms(15, 4), ms(300, 25)];
  const sliceMs = Math.max(500, Math.round(forMs / 150));
  await using cluster = await RealCluster.start({ parent: dir, command, durability: "async" });
  await using client = await open(cluster.nodes.map(({ url }) => url));
  const put = (): ReturnType<Kv["put"]> => client.kv.put(`key-${Math.floor(Math.random() * keys)}`, value);
  await callAll(keys, (key) => client.kv.put(`key-${key}`, value));
  const peak = await peakOf(put, peakMs);
  say(`the peak is ${count(peak)} puts per second`);

  const coordinator = await cluster.coordinator();
  const victim = cluster.nodes.findLast((node) => node !== coordinator)!;
  const startedAt = Date.now();
  const marks: Mark[] = [];
  const mark = (label: Mark["label"]): void => {
    marks.push({ label, ms: Date.now() - startedAt });
    say(labels[label]);
  };
  const faults = async (): Promise<void> => {
    await Bun.sleep(killAt * forMs);
    mark("K");
    await victim.kill();
    await Bun.sleep((restartAt - killAt) * forMs);
    mark("S");
    victim.start();
    while (Date.now() < startedAt + forMs) {
      if (await fetch(`${victim.url}/readyz`).then(({ ok }) => ok, () => false)) return mark("R");
      await Bun.sleep(100);
    }
  };
  const [load] = await Promise.all([
    offer(put, loadShare * peak, Math.ceil(forMs / sliceMs), sliceMs),
    faults(),
  ]);
  const sources = [[coordinator, "checkpoint-made", "C"], [coordinator, "trimmed", "T"], [
    victim,
    "checkpoint-installed",
    "I",
  ]] as const;
  for (const [node, kind, label] of sources) {
    const times = (await eventsOf(node)).filter((event) => event.kind === kind && event.group === "main")
      .map(({ at }) => Date.parse(at) - startedAt);
    marks.push(...times.filter((ms) => ms >= 0 && ms < forMs).map((ms) => ({ label, ms })));
  }
  return { keys, peak, peakMs, sliceMs, marks: marks.sort((a, b) => a.ms - b.ms), ...load };
}

async function eventsOf({ url }: RealNode): Promise<readonly NodeEvent[]> {
  const response = await fetch(`${url}/v1/events?limit=1000`);
  if (!response.ok) throw new Error(`Cannot read the events of ${url}: ${await response.text()}`);
  return (await response.json() as { events: NodeEvent[] }).events;
}

async function peakOf(put: () => Promise<unknown>, forMs: number): Promise<number> {
  const startedAt = performance.now();
  let done = 0;
  await Promise.all(Array.from({ length: peakCalls }, async () => {
    for (; performance.now() < startedAt + forMs; done++) await put();
  }));
  return done * 1_000 / (performance.now() - startedAt);
}

/** A put counts in the slice in which it is acknowledged. */
async function offer(
  put: () => Promise<unknown>,
  perSecond: number,
  length: number,
  sliceMs: number,
): Promise<Pick<Data, "slices" | "lost">> {
  const latencies = Array.from({ length }, () => new Histogram());
  const startedAt = performance.now();
  const elapsed = (): number => performance.now() - startedAt;
  let [sent, pending, lost] = [0, 0, 0];
  const send = (dueMs: number): void => {
    pending++;
    put().then(() => {
      const now = elapsed();
      latencies[Math.floor(now / sliceMs)]?.record((now - dueMs) * 1_000);
    }, () => lost++).finally(() => pending--);
  };
  for (let now = 0; now < length * sliceMs; now = elapsed()) {
    for (; sent < now * perSecond / 1_000; sent++) {
      if (pending < pendingMax) send(sent * 1_000 / perSecond);
      else lost++;
    }
    await Bun.sleep(5);
  }
  while (pending > 0) await Bun.sleep(10);
  const slices = latencies.map((one) => ({
    perSecond: one.total * 1_000 / sliceMs,
    p50Ms: one.quantile(0.5) / 1_000,
    p99Ms: one.quantile(0.99) / 1_000,
  }));
  return { slices, lost };
}

function report({ keys, peak, peakMs, sliceMs, slices, marks, lost }: Data): Report {
  const offered = loadShare * peak;
  const endMs = slices.length * sliceMs;
  const first = (label: Mark["label"], from = 0): Mark | undefined =>
    marks.find((one) => one.label === label && one.ms >= from);
  const [killed, started, ready] = [first("K")!.ms, first("S")!.ms, first("R")?.ms];
  const between = (from: number, to: number): Slice[] =>
    slices.slice(Math.floor(from / sliceMs), Math.ceil(to / sliceMs));
  const shares = (from: number, to: number): number[] =>
    between(from, to).map(({ perSecond }) => perSecond / offered);
  const hasTrimmed = (["C", "T"] as const).every((label) => (first(label, killed)?.ms ?? Infinity) < started);
  // Checkpoints and trims recur, so only the first of each without the follower is drawn.
  const drawn = (Object.keys(labels) as Mark["label"][]).flatMap((label) => first(label, killed) ?? []);
  const chart = (
    title: string,
    y: { label: string; isLog?: boolean },
    series: Record<string, (slice: Slice) => number>,
  ): string =>
    lineChart({
      title,
      x: { label: "seconds" },
      y,
      marks: drawn.map(({ label, ms }) => ({ label, meaning: labels[label], x: ms / 1_000 })),
      series: Object.entries(series).map(([name, pick]) => ({
        name,
        isDashed: name === "offered",
        points: slices.map((slice, at): Point => [(at + 0.5) * sliceMs / 1_000, pick(slice)]),
      })),
    });
  const times = (label: Mark["label"]): number => sum(marks.map((one) => Number(one.label === label)));
  const slice = `lowest throughput over ${duration(sliceMs)} ÷ offered`;
  return {
    run: `${count(keys)} keys; a peak of ${count(peak)} puts per second over ${duration(peakMs)}; ${
      count(offered)
    } offered for ${duration(endMs)}.`,
    verdicts: [
      verdict({
        claim: "The kill goes unnoticed",
        what: "throughput in the next 2 s ÷ offered",
        values: [mean(shares(killed, killed + 2_000))],
        bound: "≥",
        threshold: 0.9,
        finding: (found) => `The kill goes unnoticed: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "Checkpoints and trims cause only dips",
        what: `while the follower is down: ${slice}`,
        values: [hasTrimmed ? Math.min(...shares(killed, started)) : NaN],
        bound: "≥",
        threshold: 0.5,
        finding: (found) => `Checkpoints and trims cause only dips: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "Recovery is a bounded disturbance",
        what: `from its start on: ${slice}`,
        values: [Math.min(...shares(started, endMs))],
        bound: "≥",
        threshold: 0.5,
        finding: (found) => `Recovery is a bounded disturbance: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "The replica recovers under load",
        what: "seconds until it is ready",
        values: [((ready ?? Infinity) - started) / 1_000],
        bound: "≤",
        threshold: (endMs - started) / 1_000,
        finding: (found) => `The replica is ready after ${found} s.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "No put fails",
        what: "puts that failed or were dropped",
        values: [lost],
        bound: "≤",
        threshold: 0,
        finding: (found) => `No put fails: ${found}.`,
        miss: "loses",
        cause: "",
      }),
    ],
    body: [
      {
        name: "throughput",
        svg: chart("Throughput while a replica fails and recovers (measured)", { label: "puts per second" }, {
          acknowledged: ({ perSecond }) => perSecond,
          offered: () => offered,
        }),
      },
      {
        name: "latency",
        svg: chart("Latency while a replica fails and recovers (measured)", {
          label: "milliseconds",
          isLog: true,
        }, {
          median: ({ p50Ms }) => p50Ms,
          p99: ({ p99Ms }) => p99Ms,
        }),
      },
      table(
        ["mark", "event", "first after the kill, s", "times in the run"],
        drawn.map(({ label, ms }) => [label, labels[label], (ms / 1_000).toFixed(1), String(times(label))]),
        2,
      ),
      ready !== undefined && first("I") === undefined
        ? "The follower caught up from its peers' logs, without a checkpoint."
        : "",
    ],
  };
}
