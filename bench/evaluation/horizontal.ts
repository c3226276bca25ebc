/** Horizontal scaling: more regions, with the paper's merge and with ours. */
import { median } from "../report/statistics.ts";
import { type Experiment, figure, ranged, type Report, rounds, type Settings, table } from "./experiment.ts";
import { type Merge, regionalLayout, regionNames } from "./scaling/layouts.ts";
import { perSecond, type Row, type Study, study } from "./scaling/study.ts";
import { ratios, type Verdict, verdict } from "./verdict.ts";

const titles: Readonly<Record<Merge, string>> = { ts: "our merge", rr: "global ring" };
const merges: readonly Merge[] = ["ts", "rr"];
const crowding =
  "The nodes of all regions share the cores and their caches. The table shows how busy they keep the machine.";

export const horizontal: Experiment<Study> = {
  name: "horizontal",
  title: "Horizontal scaling",
  seconds: { full: 135, quick: 45 },
  paper:
    `With a ring in each of one to four regions and a global ring, throughput grows almost linearly. More regions do not hurt local latency,
except for the wait for the global ring.`,
  method:
    `Each region has three \`async\` nodes and a group, which gets ${perSecond} commands of 1 KB per second. Throughput grows linearly if more regions add nothing to the
work of the busiest node. The regions are ${
      regionNames.join(", ")
    }, with the approximate round trips between those cloud regions. Of the commands, 0 or 10 % also
address another region, each in turn; the rest are local appends, because here only logs merge the global ring. With **our merge** (\`ts\`), such a command is a transaction
on a new key in each region, which only the two groups order. The paper's merge (\`rr\`, Δ = 20 ms, λ = 2 000) has no such transactions, so it is a
message through a **global ring** of all nodes. This load favours our merge in one respect: its transactions do not conflict, whereas all cross-region
messages do. [Many regions](../../bench/README.md#many-regions) has ten regions at a lighter load.`,
  measure,
  report,
};

function measure(settings: Settings): Promise<Study> {
  const plans = [1, regionNames.length].flatMap((regions) =>
    merges.map((merge) => ({
      variant: titles[merge],
      layout: regionalLayout(regions, merge),
      crossPercents: regions === 1 ? [0] : [10, 0],
    }))
  );
  return study(settings, { leadMs: settings.ms(1, 0.8), measureMs: settings.ms(2, 1) }, plans);
}

function report({ rows, measureMs }: Study): Report {
  const of = (merge: Merge): Row[] =>
    rows.filter(({ variant }) => variant === titles[merge])
      .sort((a, b) => a.groups - b.groups || a.crossPercent - b.crossPercent);
  const linear = (merge: Merge): Verdict => {
    const [one, many] = of(merge) as [Row, Row];
    return verdict({
      claim: `Throughput grows almost linearly (${titles[merge]}, no cross-region commands)`,
      what: `CPU time of the busiest node with 1 region ÷ with ${many.groups}`,
      values: ratios(one.cpu, many.cpu),
      bound: "≥",
      threshold: 0.8,
      cause: crowding,
    });
  };
  const [one, crossing] = [of("ts")[0]!, of("ts").at(-1)!];
  return {
    run: `${rounds(one.cpu.length, measureMs)} for each row.`,
    verdicts: [
      ...merges.map(linear),
      verdict({
        claim: `Local latency is unaffected (our merge, ${crossing.crossPercent} % cross-region)`,
        what: `ms that ${crossing.groups} regions add to the median`,
        values: crossing.localMs.map((ms, round) => Math.max(0, ms - one.localMs[round]!)),
        bound: "≤",
        threshold: 5,
        cause: crowding,
      }),
    ],
    body: [
      table(
        [
          "merge",
          "regions",
          "cross-region, %",
          "busiest node, % of a core",
          "machine busy, %",
          "local p50 ms",
          "cross-region p50 ms",
        ],
        merges.flatMap(of).map((row) => [
          row.variant,
          ...[row.groups, row.crossPercent].map(String),
          ranged(row.cpu.map((cpu) => 100 * cpu)),
          figure(100 * median(row.machine)),
          ranged(row.localMs),
          figure(median(row.crossMs)),
        ]),
      ),
    ],
  };
}
