/** Horizontal scaling: the throughput of more regions, with the paper's merge and with ours. */
import { measureCommit, measureCosts } from "../../tests/harness/virtual_regions.ts";
import { lineChart, type Point } from "../report/chart.ts";
import { median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import {
  type Chart,
  duration,
  type Experiment,
  figure,
  ranged,
  type Report,
  rounds,
  type Settings,
  table,
} from "./experiment.ts";
import { costOf, failuresOf, gainOf, quotaMin, rateOf } from "./scaling/capped.ts";
import { type Merge, merges, mergeTitles, regionNames } from "./scaling/layouts.ts";
import type { Mix } from "./scaling/load.ts";
import { inFlightMax, isSameMix, measureRegions, mixesOf, type Row } from "./scaling/throughput.ts";
import { type Verdict, verdict } from "./verdict.ts";

const share = 0.1;

/** The packets that a command adds to the whole simulated cluster, and that an idle node receives in a second. */
interface Work {
  readonly regions: number;
  readonly local: number;
  readonly cross: number;
  readonly conflicting: number;
  readonly idle: number;
}

interface Data {
  readonly verdictMs: number;
  readonly measureMs: number;
  readonly rows: readonly Row[];
  readonly simulated: readonly Work[];
}

export const horizontal: Experiment<Data> = {
  name: "horizontal",
  title: "Horizontal scaling",
  seconds: { full: 800, quick: 120 },
  paper: `With a ring in each of one to four regions and a global ring, throughput grows almost linearly.`,
  method: `Each region has three \`async\` nodes, a group, and a client that keeps ${
    count(inFlightMax)
  } commands of 1 KB in flight. The regions are the paper's (${regionNames.join(", ")}), with
their approximate round trips. A cgroup caps every node at ${share} cores. Each cluster runs at the same moment as one with a single region, so that the machine's speed cancels out.
A round counts only if the busiest node of both uses ${100 * quotaMin} % of its quota.

Local commands are appends, because only logs merge the global ring. Of all commands, 0, 1 or 10 % address another region too. With **our merge** (\`ts\`), that is a transaction
on a new key in each region. Under the **conflicting** load, it is a transfer or an append on one key and one log of each, for a region and the next. The paper's merge
(\`rr\`, Δ = 20 ms, λ = 2 000) has no such transactions, so there it is a message through a **global ring** of all nodes. Larger clusters of our merge
run in the simulator, which counts the packets of unbatched commands.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const judged = { leadMs: settings.ms(5, 1), measureMs: settings.ms(30, 3) };
  const others = { leadMs: settings.ms(1.5, 1), measureMs: settings.ms(4, 2) };
  const rows = await measureRegions({
    ...settings,
    judged,
    others,
    sizes: settings.quick ? [2] : [2, 3, 4],
    share,
    warmUpCalls: settings.size(8_000, 2_000),
  });
  const simulated: Work[] = [];
  for (const regions of settings.quick ? [2, 4] : [2, 4, 10, 30]) {
    settings.say(`simulating ${regions} regions`);
    const { put, transaction, idle } = await measureCosts(regions);
    const conflicting = (await measureCommit(regions)).packets;
    simulated.push({
      regions,
      local: put.packets,
      cross: transaction.packets,
      conflicting,
      idle: idle.packets,
    });
  }
  return { verdictMs: judged.measureMs, measureMs: others.measureMs, rows, simulated };
}

const mixTitle = ({ crossPercent, conflicts }: Mix): string =>
  `${crossPercent} %${conflicts ? ", conflicting" : ""}`;
const shareOfLinear = ({ pairs, regions }: Row): number[] => pairs.map((pair) => gainOf(pair) / regions);

const messagesOf = ({ pairs }: Row): number => median(pairs.map(({ messages }) => messages));

function curveOf(rows: readonly Row[], merge: Merge, mix: Mix): Row[] {
  return rows.filter((row) => row.merge === merge && isSameMix(row, mix));
}

function report(data: Data): Report {
  const { rows, simulated, measureMs, verdictMs } = data;
  const largest = (merge: Merge, mix: Mix): Row => curveOf(rows, merge, mix).at(-1)!;
  const sizes = curveOf(rows, "ts", { crossPercent: 0 }).map(({ regions }) => regions);
  return {
    run: `${rounds(rows[0]!.pairs.length, measureMs)}, and of ${duration(verdictMs)} for the verdicts.`,
    verdicts: merges.map((merge) => linear(largest(merge, { crossPercent: 0 }), simulated)),
    opening: throughputChart(rows, sizes),
    body: [
      `Throughput as a share of linear, which is that of one region times the number of regions. A single region has only local commands, so the rows with others include what those cost.`,
      table(
        [
          "merge, cross-region commands",
          ...sizes.map((regions) => `${regions} regions`),
          `per second, ${sizes.at(-1)} regions`,
          "a coordinator's messages per second, roughly",
          "machine busy, %",
          "failed",
        ],
        merges.flatMap((merge) =>
          mixesOf(merge).map((mix) => {
            const [curve, { pairs }] = [curveOf(rows, merge, mix), largest(merge, mix)];
            return [
              `${mergeTitles[merge]}, ${mixTitle(mix)}`,
              ...curve.map((row) => ranged(shareOfLinear(row))),
              figure(median(pairs.map(rateOf))),
              figure(messagesOf(curve.at(-1)!)),
              count(100 * median(pairs.map(({ machine }) => machine))),
              count(sum(curve.flatMap(({ pairs }) => pairs.map(failuresOf)))),
            ];
          })
        ),
      ),
      `Local commands share batches, so one message carries many of them. A transaction has its own votes, splits a batch, and keeps heartbeats between the regions frequent.
The table counts these messages. Calls fail when a saturated node refuses them, or they time out.`,
      workChart(simulated),
      table(
        [
          "simulated regions",
          "packets for a local put",
          "for a transaction",
          "for a conflicting command",
          "to an idle node, per second",
        ],
        simulated.map(({ regions, local, cross, conflicting, idle }) => [
          String(regions),
          ...[local, cross, conflicting, idle].map(figure),
        ]),
        0,
      ),
    ],
  };
}

function linear(row: Row, simulated: readonly Work[]): Verdict {
  const [fewest, most] = [simulated[0]!, simulated.at(-1)!];
  const cost = median(row.pairs.map(costOf));
  const why = row.merge === "ts"
    ? `No other region takes part: a simulated put takes ${
      figure(fewest.local)
    } packets with ${fewest.regions} regions, and ${figure(most.local)} with ${most.regions}.`
    : "Every node relays the global ring's skips, and exchanges heartbeats with all its members. That work does not shrink with the cap.";
  return verdict({
    claim: `Throughput grows almost linearly (${
      mergeTitles[row.merge]
    }, ${row.regions} regions, no cross-region commands)`,
    what: `commands per second ÷ ${row.regions} times one region's`,
    values: shareOfLinear(row),
    bound: "≥",
    threshold: 0.8,
    cause: `A command takes ${
      figure(cost)
    } times the CPU time that it takes in one region, and a coordinator handles ${
      figure(messagesOf(row))
    } messages per second instead of ${
      figure(median(row.pairs.map(({ referenceMessages }) => referenceMessages)))
    }. ${why}`,
    miss: row.merge === "rr" ? "the ring's overhead grows" : "a command costs more",
  });
}

function throughputChart(rows: readonly Row[], sizes: readonly number[]): Chart {
  const origin: Point = [1, 1];
  const curves = merges.flatMap((merge) =>
    mixesOf(merge).map((mix, colour) => ({
      name: `${mergeTitles[merge]}, ${mixTitle(mix)}`,
      colour,
      isDashed: merge === "rr",
      points: [
        origin,
        ...curveOf(rows, merge, mix).map(({ regions, pairs }): Point => [regions, pairs.map(gainOf)]),
      ],
    }))
  );
  return {
    name: "throughput",
    svg: lineChart({
      title: "Throughput by regions and by the share of cross-region commands",
      x: { label: "regions", ticks: [1, ...sizes] },
      y: { label: "throughput ÷ that of one region" },
      series: [...curves, {
        name: "linear",
        colour: 5,
        points: [origin, ...sizes.map((size): Point => [size, size])],
      }],
    }),
  };
}

function workChart(simulated: readonly Work[]): Chart {
  const packets = ({ local, cross, conflicting }: Work, { crossPercent, conflicts }: Mix): number =>
    local + ((conflicts ? conflicting : cross) - local) * crossPercent / 100;
  return {
    name: "work",
    svg: lineChart({
      title: "Simulated work of a command with our merge: a level line means linear scaling",
      x: { label: "regions", isLog: true, ticks: simulated.map(({ regions }) => regions) },
      y: { label: "packets for a command" },
      series: mixesOf("ts").map((mix) => ({
        name: mixTitle(mix),
        points: simulated.map((work): Point => [work.regions, packets(work, mix)]),
      })),
    }),
  };
}
