/** The CPU time that timing the phases and sampling the keys adds to a put. */
import { runtime } from "#runtime";
import { KeySamples } from "../../edge/access/key_samples.ts";
import { defaultSlowRequestMs, Latency } from "../../edge/access/latency.ts";
import { serverTiming } from "../../edge/protocols/http/server_timing.ts";
import * as own from "../../mod.ts";
import { kvOperations } from "../../services/operations/kv.ts";
import { PhaseTimer, timerOf, withTimer } from "../../services/phases.ts";
import { builtCommand, RealCluster } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { cpuMeter } from "../systems/processes.ts";

const options = parseFlags(
  "phases",
  {
    calls: flag.count("puts in each round", 1_000),
    rounds: flag.count("rounds, after twenty for warm-up", 100),
  },
  `Runs the measuring steps of a put on their own, in short rounds that take turns with whole puts to one in-memory node:
over a socket, where the CPU time is the node's, and by a call of its HTTP handler in this process. A disk and replicas
make a put cost more, and the share smaller.`,
);

const callers = 32;
const value = "v".repeat(100);

interface Row {
  readonly name: string;
  readonly run: () => Promise<void>;
  readonly micros: number[];
  /** The process that is measured. Default: this one. */
  readonly pid?: number;
}

function puts(name: string, node: Pick<own.Carillon, "fetch">, origin = "http://localhost"): Row {
  const run = async (): Promise<void> => {
    let next = 0;
    await Promise.all(Array.from({ length: callers }, async () => {
      while (next < options.calls) {
        const url = `${origin}/v1/kv/a/${next++ % 1_000}`;
        const response = await node.fetch(new Request(url, { method: "PUT", body: value }));
        if (!response.ok) throw new Error(`Cannot put: ${await response.text()}`);
      }
    }));
  };
  return { name, run, micros: [] };
}

/** From 0.5 to 10.5 ms, in no order. */
function waitMs(call: number): number {
  return 0.5 + call * 7_919 % 1_000 / 100;
}

/** What the exchange, the boundary, `order` and `Requests` do with the timer of one put. A total alone would need the first clock read and the header too. */
function steps(): Row {
  const { clock } = runtime;
  const latency = new Latency({ slowMs: defaultSlowRequestMs, groupName: String, tell: () => {} });
  const samples = new KeySamples(() => clock.mono());
  const result = Promise.resolve({ ok: true });
  const headers = new Headers();
  const run = async (): Promise<void> => {
    for (let call = 0; call < options.calls; call++) {
      const timer = timerOf(withTimer({}, new PhaseTimer(clock)))!;
      timer.onCall(true);
      timer.onWrite(1);
      const beganMs = timer.beginWait();
      samples.note(kvOperations.put, ["a/1", value], result, timer);
      timer.endWait("consensus", beganMs, null, beganMs);
      // As long as in a real put, so that they appear in the header.
      timer.admission += 0.07;
      timer.consensus += waitMs(call);
      latency.observe(timer, waitMs(call) + 0.2);
      headers.set("server-timing", serverTiming(waitMs(call) + 0.2, timer));
    }
    await result;
  };
  return { name: "the measuring steps alone", run, micros: [] };
}

function ownMeter(): () => number {
  const before = process.cpuUsage();
  return () => {
    const { user, system } = process.cpuUsage(before);
    return (user + system) / 1e6;
  };
}

await using stack = new AsyncDisposableStack();
const { nodes: [served] } = stack.use(
  await RealCluster.start({ command: builtCommand(), nodes: 1, durability: "memory" }),
);
const alone = steps();
const rows: Row[] = [
  alone,
  { ...puts("a put over a socket", { fetch: (request) => fetch(request) }, served!.url), pid: served!.pid },
  puts("a put in this process", stack.use(await own.open({}))),
];
for (let round = -20; round < options.rounds; round++) {
  for (const { run, micros, pid } of round % 2 === 0 ? rows : rows.toReversed()) {
    const usedSeconds = pid === undefined ? ownMeter() : cpuMeter(pid);
    await run();
    if (round >= 0) micros.push(1e6 * usedSeconds() / options.calls);
  }
}

printTable(
  ["what", "median CPU time, µs", "share of the steps, %"],
  rows.map(({ name, micros }) => [
    name,
    median(micros).toFixed(2),
    (100 * median(alone.micros) / median(micros)).toFixed(1),
  ]),
);
