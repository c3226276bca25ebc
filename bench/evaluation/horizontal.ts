/** Horizontal scaling: the throughput of more regions with our merge. */
import { count } from "../report/table.ts";
import { duration, type Experiment, type Report, rounds, type Settings } from "./experiment.ts";
import { quotaMin } from "./scaling/capped.ts";
import { regionNames } from "./scaling/layouts.ts";
import type { Mix } from "./scaling/load.ts";
import { linearVerdict, releaseTable, sharesTable, throughputChart } from "./scaling/results.ts";
import { type Case, inFlightMax, measureRegions, type Row, share, slowdown } from "./scaling/throughput.ts";

/** Local commands come first, because a node stays in close contact with a region for some seconds after a command for it. */
export const mixes: readonly Mix[] = [
  ...[0, 1, 10].map((crossPercent) => ({ crossPercent })),
  { crossPercent: 10, conflicts: true },
];

/** Why cross-region commands cost what the table shows. */
const causes =
  `At 1 %, most of the loss is a step: whatever their number, transactions add a [packet for each region and period](transactions.md#sharing-packets-and-syncs), and entries that need a sync. Like
heartbeats, these weigh ten times as much under the cap, where they fill the followers' quotas too. So capped shares fall on a slower machine, and only those
of one run can be compared. At 10 %, the work for each transaction dominates: six replicas
park, evaluate and execute it, where three apply an append. Local commands stay somewhat slower for 30 s after the last transaction, because its groups are still
probed, and its replicas keep the results for 10 to 20 s.`;

interface Data {
  readonly verdictMs: number;
  readonly measureMs: number;
  /** Of the rows with a whole core, in real time. */
  readonly wholeMs?: number;
  readonly rows: readonly Row[];
}

export const horizontal: Experiment<Data> = {
  name: "horizontal",
  title: "Horizontal scaling",
  seconds: { full: 600, quick: 60 },
  paper: `With a ring in each of one to four regions and a global ring, throughput grows almost linearly.`,
  method: `Each region has three \`async\` nodes, a group, and a client that keeps ${
    count(inFlightMax)
  } commands of 1 KB in flight. The client knows all three nodes and has the default options; we use one that has picked the coordinator. The regions are the paper's (${
    regionNames.join(", ")
  }), with
their approximate round trips. A cgroup caps every node at ${share} cores. Each cluster runs at the same moment as one with a single region, so that the machine's speed cancels out.
A round counts only if the busiest node of that one uses ${
    100 * quotaMin
  } % of its quota. Without cross-region commands, so must the other's.

Local commands are appends. Of all commands, 0, 1 or 10 % address another region too. That is a transaction on a new key in each region, which **our merge** (\`ts\`) orders.
Under the **conflicting** load, it is a transfer or an append on one key and one log of each, for a region and the next.

Under a cap, heartbeats and other periodic work weigh ${slowdown} times as much as on a **whole core**. To emulate one, the cap stays, and the clocks, timers and distances of
nodes and clients [run ${slowdown} times slower](../../bench/systems/slow_time.ts). Rates are then per second of the nodes' time. The disk, the kernel's timers and
loopback's latency are not slowed, so they seem ${slowdown} times faster. So do the clients, which have no cap.`,
  measure,
  report,
};

/** Only the largest cluster gets a whole core, and is compared with another release. */
export function casesOf(sizes: readonly number[], release?: string): Case[] {
  const largest = sizes.at(-1)!;
  const own = mixes.flatMap((mix): Case[] => [
    ...sizes.map((regions) => ({ ...mix, regions })),
    ...mix.conflicts ? [] : [{ ...mix, regions: largest, isWhole: true }],
  ]);
  const compared = own.filter(({ regions }) => regions === largest);
  return release === undefined ? own : [...own, ...compared.map((one) => ({ ...one, release }))];
}

async function measure(settings: Settings): Promise<Data> {
  const { ms, quick, against } = settings;
  const judged = { leadMs: ms(4, 1), measureMs: ms(15, 2) };
  const others = { leadMs: ms(5, 1), measureMs: ms(6, 2) };
  // Links, periods and delegates take two seconds of the nodes' time to reach a steady state.
  const whole = { leadMs: ms(20, 3), measureMs: ms(10, 3) };
  const sizes = quick ? [2] : [2, 4];
  const rows = await measureRegions({
    ...settings,
    merge: "ts",
    hasRegionalClients: true,
    cases: casesOf(sizes, against?.title),
    timingOf({ crossPercent, isWhole, regions }) {
      if (isWhole) return crossPercent === 0 ? { ...whole, leadMs: others.leadMs } : whole;
      return crossPercent === 0 && regions === sizes.at(-1) ? judged : others;
    },
    warmUpCalls: settings.size(8_000, 2_000),
  });
  return { verdictMs: judged.measureMs, measureMs: others.measureMs, wholeMs: whole.measureMs, rows };
}

function report({ rows, measureMs, verdictMs, wholeMs }: Data): Report {
  const own = rows.filter(({ release }) => release === undefined);
  const others = rows.filter(({ release }) => release !== undefined);
  return {
    run: `${rounds(rows[0]!.pairs.length, measureMs)}, and of ${duration(verdictMs)} for the verdict.${
      wholeMs === undefined
        ? ""
        : ` With a whole core, a round is ${duration(wholeMs / slowdown)} of the nodes' time.`
    }`,
    verdicts: [linearVerdict(own, "ts", {
      why: "No other region takes part: see [the packets of a put](#horizontal-scaling-packets).",
      miss: "a command costs more",
    })],
    opening: throughputChart(own, "ts"),
    body: [
      `Throughput as a share of linear, which is that of one region times the number of regions. A single region has only local commands, so the rows with others include what those cost.
The paper's merge has [a table of its own](#horizontal-scaling-global-ring).`,
      sharesTable(own, "ts"),
      `A refusal is a request that a node did not admit, and that the library repeats. A failed call is one whose caller got an error. Both are totals of all rounds.`,
      causes,
      ...others.length === 0 ? [] : [
        `Release ${others[0]!.release} took turns with this build, on ${
          others[0]!.regions
        } regions. Its shares are of its own single region.`,
        releaseTable(own, others),
      ],
    ],
  };
}
