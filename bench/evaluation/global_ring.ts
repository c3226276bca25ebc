/** Horizontal scaling with the paper's own merge, in which a global ring orders the commands for several regions. */
import { duration, type Experiment, type Report, rounds, type Settings } from "./experiment.ts";
import { linearVerdict, sharesTable, throughputChart } from "./scaling/results.ts";
import { measureRegions, type Row } from "./scaling/throughput.ts";

interface Data {
  readonly verdictMs: number;
  readonly measureMs: number;
  readonly rows: readonly Row[];
}

export const globalRing: Experiment<Data> = {
  name: "global-ring",
  title: "Horizontal scaling: global ring",
  seconds: { full: 350, quick: 40 },
  paper:
    "Every replica merges its region's ring with a global ring, which orders the commands for several regions.",
  method:
    `The capped clusters and the load of [Horizontal scaling](#horizontal-scaling) run with the paper's merge (\`rr\`, Δ = 20 ms, λ = 2 000). It has no
transactions for several regions, so a cross-region command is a message through a ring of all nodes. Each client knows only its coordinator.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const judged = { leadMs: settings.ms(5, 1), measureMs: settings.ms(30, 3) };
  const others = { leadMs: settings.ms(1.5, 1), measureMs: settings.ms(4, 2) };
  const sizes = settings.quick ? [2] : [2, 3, 4];
  const rows = await measureRegions({
    ...settings,
    merge: "rr",
    cases: [0, 1, 10].flatMap((crossPercent) => sizes.map((regions) => ({ crossPercent, regions }))),
    timingOf: ({ crossPercent, regions }) => crossPercent === 0 && regions === sizes.at(-1) ? judged : others,
    warmUpCalls: settings.size(8_000, 2_000),
  });
  return { verdictMs: judged.measureMs, measureMs: others.measureMs, rows };
}

function report({ rows, measureMs, verdictMs }: Data): Report {
  return {
    run: `${rounds(rows[0]!.pairs.length, measureMs)}, and of ${duration(verdictMs)} for the verdict.`,
    verdicts: [linearVerdict(rows, "rr", {
      why:
        "Every node relays the global ring's skips, and exchanges heartbeats with all its members. That work does not shrink with the cap.",
      miss: "the ring's overhead grows",
    })],
    body: [sharesTable(rows, "rr"), throughputChart(rows, "rr")],
  };
}
