/** The time line of a replica that is killed and recovers under load. */
import type { CarillonError } from "../../core/errors.ts";
import type { NodeEvent } from "../../edge/health/event.ts";
import { open } from "../../mod.ts";
import type { Kv } from "../../services/api.ts";
import { RealCluster, type RealNode } from "../../tests/harness/real_cluster.ts";
import { callAll } from "../load/callers.ts";
import { type Axis, lineChart, type Point } from "../report/chart.ts";
import { Histogram } from "../report/histogram.ts";
import { mean, median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { coreMeter, directoryBytes, syncDisk } from "../systems/processes.ts";
import {
  duration,
  type Experiment,
  figure,
  ranged,
  type Report,
  type Settings,
  table,
} from "./experiment.ts";
import { type Verdict, verdict } from "./verdict.ts";

const peakCalls = 256;
const loadShare = 0.75;
const sliceMs = 500;
/** Beyond this, the generator drops puts, which then count as lost. */
const pendingMax = 30_000;
/** A replica is caught up once its state is no older than this. */
const lagSecondsMax = 0.5;
const recoverySecondsMax = 90;
const value = crypto.getRandomValues(new Uint8Array(1_024));

const labels = {
  K: "a follower is killed",
  C: "the coordinator's next checkpoint",
  T: "its next trim",
  S: "the follower starts",
  I: "it has installed a peer's checkpoint",
  R: "it is ready and caught up",
} as const;

type Label = keyof typeof labels;

interface Mark {
  readonly label: Label;
  readonly ms: number;
}

interface Slice {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

interface Plan {
  readonly keys: number;
  readonly peakMs: number;
  /** The load runs this long before the kill, and again after the follower is back. */
  readonly calmMs: number;
  readonly downMs: number;
  /** A follower that is not back after this time counts as never back. */
  readonly waitMsMax: number;
}

interface Round {
  readonly peak: number;
  readonly slices: readonly Slice[];
  readonly marks: readonly Mark[];
  /** Puts that were not acknowledged, by error code, or as "dropped" by the generator. */
  readonly lost: Readonly<Record<string, number>>;
  /** The coordinator's data files when the follower starts. */
  readonly dataBytes: number;
  /** The share of all cores' time that is not idle while the follower recovers. */
  readonly busy: number;
}

interface Data extends Plan {
  readonly rounds: readonly Round[];
}

export const recovery: Experiment<Data> = {
  name: "recovery",
  title: "Recovery",
  seconds: { full: 195, quick: 35 },
  paper:
    `Over 300 s at 75 % of the peak load, a replica is killed, the others write checkpoints, the log is trimmed, and the replica recovers.
Clients do not notice the kill, checkpoints and trims cause short dips, and recovery causes a bounded disturbance.`,
  method:
    `Each round has a new cluster. Three \`async\` nodes are both acceptors and replicas. The library's client, which knows all three, finds the peak of 1 KB puts
with ${peakCalls} concurrent calls, and then offers 75 % of it in an open loop. Latency counts from when a put was due. A follower gets SIGKILL, and is
started again later. The load continues until it is ready and at most ${lagSecondsMax} s behind. The nodes write checkpoints and trim by their own defaults.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { ms, size } = settings;
  const plan: Plan = {
    keys: size(100_000, 20_000),
    peakMs: ms(5, 3),
    calmMs: ms(6, 4),
    downMs: ms(20, 8),
    waitMsMax: 180_000,
  };
  const rounds: Round[] = [];
  while (rounds.length < settings.rounds) rounds.push(await measureRound(plan, settings));
  return { ...plan, rounds };
}

async function measureRound(plan: Plan, { dir, command, say }: Settings): Promise<Round> {
  await syncDisk(dir);
  await using cluster = await RealCluster.start({ parent: dir, command, durability: "async" });
  // It stays at the first node, which is never the victim.
  await using client = await open(cluster.nodes.map(({ url }) => url), { nearest: false });
  const put = (): ReturnType<Kv["put"]> =>
    client.kv.put(`key-${Math.floor(Math.random() * plan.keys)}`, value);
  await callAll(plan.keys, (key) => client.kv.put(`key-${key}`, value));
  const peak = await peakOf(put, plan.peakMs);
  say(`the peak is ${count(peak)} puts per second`);

  const coordinator = await cluster.coordinator();
  const victim = cluster.nodes.findLast((node) => node !== coordinator)!;
  const startedAt = Date.now();
  const marks: Mark[] = [];
  const mark = (label: Label): void => {
    marks.push({ label, ms: Date.now() - startedAt });
    say(labels[label]);
  };
  // A node keeps only its newest events, so they are read soon after they happen.
  const markEvent = async (
    label: Label,
    node: RealNode,
    kind: NodeEvent["kind"],
    after: Label,
  ): Promise<void> => {
    const times = (await eventsOf(node))
      .filter((event) => event.kind === kind && "group" in event && event.group === "main")
      .map(({ at }) => Date.parse(at) - startedAt).filter((ms) => ms >= timeOf({ marks }, after));
    if (times.length > 0) marks.push({ label, ms: Math.min(...times) });
  };
  const faults = async (): Promise<Pick<Round, "dataBytes" | "busy">> => {
    await Bun.sleep(plan.calmMs);
    mark("K");
    await victim.kill();
    await Bun.sleep(plan.downMs);
    await markEvent("C", coordinator, "checkpoint-made", "K");
    await markEvent("T", coordinator, "trimmed", "C");
    const dataBytes = directoryBytes(coordinator.directory, "data-");
    mark("S");
    victim.start();
    const cores = coreMeter();
    if (await isBackWithin(victim, plan.waitMsMax)) mark("R");
    const { busy, stolen } = cores();
    await markEvent("I", victim, "checkpoint-installed", "S");
    await Bun.sleep(plan.calmMs);
    return { dataBytes, busy: busy + stolen };
  };
  let isOver = false;
  const [load, found] = await Promise.all([
    offer(put, loadShare * peak, () => isOver),
    faults().finally(() => isOver = true),
  ]);
  return { peak, marks: marks.sort((a, b) => a.ms - b.ms), ...load, ...found };
}

/** Infinity if it did not happen. */
function timeOf({ marks }: Pick<Round, "marks">, label: Label): number {
  return marks.find((mark) => mark.label === label)?.ms ?? Infinity;
}

/** A node is ready once it has what was decided at its start, which may be seconds ago. */
async function isBackWithin({ url }: RealNode, ms: number): Promise<boolean> {
  for (const endsAt = Date.now() + ms; Date.now() < endsAt; await Bun.sleep(200)) {
    if (!await fetch(`${url}/readyz`).then(({ ok }) => ok, () => false)) continue;
    const metrics = await (await fetch(`${url}/metrics`)).text();
    const lag = /^carillon_apply_lag_seconds\{group="main".*\} (.+)$/m.exec(metrics)?.[1];
    if (Number(lag) <= lagSecondsMax) return true;
  }
  return false;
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
  isOver: () => boolean,
): Promise<Pick<Round, "slices" | "lost">> {
  const latencies: Histogram[] = [];
  const startedAt = performance.now();
  const elapsed = (): number => performance.now() - startedAt;
  let [sent, pending] = [0, 0];
  const lost: Record<string, number> = {};
  const lose = (why: string): void => void (lost[why] = (lost[why] ?? 0) + 1);
  const send = (dueMs: number): void => {
    pending++;
    put().then(() => {
      const now = elapsed();
      (latencies[Math.floor(now / sliceMs)] ??= new Histogram()).record((now - dueMs) * 1_000);
    }, (error: CarillonError) => lose(error.code)).finally(() => pending--);
  };
  for (let now = 0; !isOver(); now = elapsed()) {
    for (; sent < now * perSecond / 1_000; sent++) {
      if (pending < pendingMax) send(sent * 1_000 / perSecond);
      else lose("dropped");
    }
    await Bun.sleep(5);
  }
  const length = Math.floor(elapsed() / sliceMs);
  while (pending > 0) await Bun.sleep(10);
  const slices = Array.from({ length }, (_, at) => latencies[at] ?? new Histogram()).map((one) => ({
    perSecond: one.total * 1_000 / sliceMs,
    p50Ms: one.quantile(0.5) / 1_000,
    p99Ms: one.quantile(0.99) / 1_000,
  }));
  return { slices, lost };
}

function between({ slices }: Round, fromMs: number, toMs: number): readonly Slice[] {
  return slices.slice(Math.floor(fromMs / sliceMs), Math.ceil(toMs / sliceMs));
}

function secondsToRecover(round: Round): number {
  return (timeOf(round, "R") - timeOf(round, "S")) / 1_000;
}

function verdicts({ rounds }: Data): Verdict[] {
  const shares = (round: Round, fromMs: number, toMs: number): number[] =>
    between(round, fromMs, toMs).map(({ perSecond }) => perSecond / (loadShare * round.peak));
  const lowest = (from: (round: Round) => number, to: (round: Round) => number): number[] =>
    rounds.map((round) => Math.min(...shares(round, from(round), to(round))));
  const at = (label: Label) => (round: Round): number => timeOf(round, label);
  const slice = `lowest throughput over ${duration(sliceMs)} ÷ offered`;
  const p99 = (from: (round: Round) => number, to: (round: Round) => number): string =>
    figure(
      median(
        rounds.map((round) => Math.max(...between(round, from(round), to(round)).map(({ p99Ms }) => p99Ms))),
      ),
    );
  const afterKill = (round: Round): number => timeOf(round, "K") + 2_000;
  const acknowledged = sum(
    rounds.flatMap(({ slices }) => slices.map(({ perSecond }) => perSecond * sliceMs / 1_000)),
  );
  const reasons = [...new Set(rounds.flatMap(({ lost }) => Object.keys(lost)))];
  return [
    verdict({
      claim: "The kill goes unnoticed",
      what: "throughput in the next 2 s ÷ offered",
      values: rounds.map((round) => mean(shares(round, timeOf(round, "K"), afterKill(round)))),
      bound: "≥",
      threshold: 0.9,
      cause: `The other two nodes are still a majority. The highest p99 over ${duration(sliceMs)} is ${
        p99(() => sliceMs, at("K"))
      } ms before the kill, and ${p99(at("K"), afterKill)} ms in those 2 s.`,
      miss: "we stall after the kill",
    }),
    verdict({
      claim: "Checkpoints and trims cause only dips",
      what: `while the follower is down: ${slice}`,
      values: lowest(at("K"), at("S")).map((share, index) =>
        timeOf(rounds[index]!, "T") < Infinity ? share : NaN
      ),
      bound: "≥",
      threshold: 0.5,
      cause: `Checkpoints are written while puts continue, and the p99 reaches ${
        p99(at("K"), at("S"))
      } ms. Before the kill, the lowest throughput was ${
        ranged(lowest(() => sliceMs, at("K")))
      } of the offered.`,
      miss: "we stall under load",
    }),
    verdict({
      claim: "Recovery is a bounded disturbance",
      what: `from its start on: ${slice}`,
      values: lowest(at("S"), () => Infinity),
      bound: "≥",
      threshold: 0.5,
      cause:
        `While the follower recovers, the three nodes and the generator share one disk, and keep the cores ${
          ranged(rounds.map(({ busy }) => 100 * busy))
        } % busy. The p99 reaches ${p99(at("S"), () => Infinity)} ms.`,
      miss: "we slow down during recovery",
    }),
    verdict({
      claim: "The replica recovers under load",
      what: "seconds until it is ready and caught up",
      values: rounds.map(secondsToRecover),
      bound: "≤",
      threshold: recoverySecondsMax,
      cause: `When the follower starts, the coordinator has ${
        ranged(rounds.map(({ dataBytes }) => dataBytes / 1e6))
      } MB of data files, which the load keeps replacing.`,
      miss: "we recover too slowly",
    }),
    verdict({
      claim: "No put fails",
      what: "puts that failed or were dropped",
      values: rounds.map(({ lost }) => sum(Object.values(lost))),
      bound: "≤",
      threshold: 0,
      cause: `Over all rounds, about ${count(acknowledged)} puts were acknowledged${
        reasons.length === 0
          ? ""
          : `, and the others ended as ${reasons.map((why) => `\`${why}\``).join(" or ")}`
      }. The generator drops puts once ${count(pendingMax)} are waiting.`,
      miss: "we refuse or delay puts",
    }),
  ];
}

function report(data: Data): Report {
  const { keys, peakMs, downMs, rounds } = data;
  const shown = rounds.find((round) => secondsToRecover(round) === median(rounds.map(secondsToRecover)))!;
  const chart = (title: string, y: Axis, series: Record<string, (slice: Slice) => number>): string =>
    lineChart({
      title: `${title} while a replica fails and recovers (round ${rounds.indexOf(shown) + 1})`,
      x: { label: "seconds" },
      y,
      marks: shown.marks.map(({ label, ms }) => ({ label, meaning: labels[label], x: ms / 1_000 })),
      series: Object.entries(series).map(([name, pick]) => ({
        name,
        isDashed: name === "offered",
        points: shown.slices.map((slice, at): Point => [(at + 0.5) * sliceMs / 1_000, pick(slice)]),
      })),
    });
  const since = (round: Round, label: Label): string => {
    const ms = timeOf(round, label) - timeOf(round, "S");
    return figure(ms === Infinity ? NaN : ms / 1_000);
  };
  const p99 = (round: Round, fromMs: number, toMs: number): string =>
    figure(median(between(round, fromMs, toMs).map(({ p99Ms }) => p99Ms)));
  return {
    run: `${count(keys)} keys; the peak is measured for ${duration(peakMs)}, and the follower is down for ${
      duration(downMs)
    }. The charts show the round with the median recovery time.`,
    verdicts: verdicts(data),
    body: [
      {
        name: "throughput",
        svg: chart("Throughput", { label: "puts per second" }, {
          acknowledged: ({ perSecond }) => perSecond,
          offered: () => loadShare * shown.peak,
        }),
      },
      {
        name: "latency",
        svg: chart("Latency", { label: "milliseconds", isLog: true }, {
          median: ({ p50Ms }) => p50Ms,
          p99: ({ p99Ms }) => p99Ms,
        }),
      },
      table(
        [
          "round",
          "offered per second",
          "data files, MB",
          "checkpoint installed after, s",
          "caught up after, s",
          "typical p99 before the kill, ms",
          "while it recovers, ms",
        ],
        rounds.map((round, at) => [
          String(at + 1),
          count(loadShare * round.peak),
          count(round.dataBytes / 1e6),
          since(round, "I"),
          since(round, "R"),
          p99(round, 0, timeOf(round, "K")),
          p99(round, timeOf(round, "S"), timeOf(round, "R")),
        ]),
      ),
    ],
  };
}
