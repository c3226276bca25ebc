/** Horizontal scaling: more regions, with the paper's merge and with ours. */
import type { Experiment, Settings } from "./experiment.ts";
import { type Merge, regionalLayout, regionNames } from "./scaling/layouts.ts";
import type { Load } from "./scaling/load.ts";
import { measureRegionalLatency } from "./scaling/regional_latency.ts";
import { crossPercents, type Data, report, standardRate, titles } from "./scaling/regional_report.ts";
import { type Plan, study } from "./scaling/study.ts";

export const horizontal: Experiment<Data> = {
  name: "horizontal",
  title: "Horizontal scaling",
  seconds: { full: 660, quick: 180 },
  paper:
    `With a ring in each of one to four regions and a global ring, throughput grows almost linearly. More regions do not hurt local latency,
except for the wait for the global ring.`,
  method:
    `Each region has three \`async\` nodes and a group, with the load and the model of [vertical scaling](#vertical-scaling). Regions are added
in the order ${
      regionNames.join(", ")
    }, with approximate round trips between those cloud regions. Of the commands, 0, 1 or 10 % also
address another region, each in turn; the rest are local appends, because here only logs merge the global ring. With **our merge** (\`ts\`), such a command is a transaction
on a new key in each region, which only the two groups order. The paper's merge (\`rr\`, Δ = 20 ms, λ = 2 000) has no such transactions, so it is a
message through a **global ring** of all nodes. This load favours our merge in one respect: its transactions do not conflict, whereas all cross-region
messages do. To save time, the simulator runs all cross-region commands, but the local appends of the first region only, and takes that region to stand for all.`,
  measure,
  report,
};

const whole = (perSecond: number, crossPercent: number): Load => ({
  perSecond,
  crossPercent,
  isFocused: false,
});
const focused = (perSecond: number, crossPercent: number): Load => ({
  perSecond,
  crossPercent,
  isFocused: true,
});

function plan(merge: Merge, regions: number, loads: readonly Load[]): Plan {
  return { variant: titles[merge], layout: regionalLayout(regions, merge), loads };
}

async function measure(settings: Settings): Promise<Data> {
  const latency = await measureRegionalLatency(settings);
  const timing = { leadMs: settings.ms(1, 0.8), measureMs: settings.ms(3, 1) };
  return {
    ...await study(settings, timing, { measured: measured(settings), modelled: modelled(settings) }),
    latency,
  };
}

/** Three regions at the standard rate take most of two cores. The focused loads are for the cost model; ten regions are too many even for those. */
function measured({ quick }: Settings): Plan[] {
  // The first load also opens the links between the regions.
  const standard = crossPercents.toReversed().map((percent) => whole(standardRate, percent));
  return [
    plan("ts", 1, [whole(standardRate, 0), focused(12_800, 0)]),
    plan("rr", 1, [whole(standardRate, 0), focused(7_680, 0)]),
    plan("ts", 2, [focused(1_280, 10), focused(3_200, 10), focused(5_120, 1)]),
    ...quick ? [] : [plan("rr", 2, [focused(1_280, 10), focused(3_200, 1)])],
    plan("ts", 3, standard),
    plan("rr", 3, standard),
    ...quick ? [] : [plan("ts", 5, [focused(standardRate, 3)])],
  ];
}

function modelled({ quick }: Settings): Plan[] {
  return (quick ? [1, 2] : [1, 2, 4, 10]).flatMap((regions) => {
    // Each search begins near its result, since a run takes seconds. Every node of a global ring carries all messages.
    const loadsOf = (merge: Merge): Load[] =>
      regions === 1 ? [focused(24_000, 0)] : [
        focused(merge === "ts" ? 10_000 : 16_000 / regions, 10),
        ...quick ? [] : [focused(merge === "ts" ? 12_000 : 9_000, 1)],
        focused(merge === "ts" ? 24_000 : 16_000, 0),
      ];
    // With all local appends, to show what omitting them changes.
    const check = regions === 2 ? [whole(10_000, 10)] : [];
    return [plan("ts", regions, [...loadsOf("ts"), ...check]), plan("rr", regions, loadsOf("rr"))];
  });
}
