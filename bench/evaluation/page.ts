/** Stores each experiment's latest run, and writes the page and its charts from the stored runs. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Chart, type Experiment, ranged, type Report, table } from "./experiment.ts";
import { experiments } from "./experiments.ts";
import type { Verdict } from "./verdict.ts";

export interface Run {
  readonly date: string;
  readonly machine: string;
  readonly build: string;
  readonly quick: boolean;
  readonly scale: number;
  /** The share of the machine that was in use before the experiment. */
  readonly busy: number;
  readonly seconds: number;
  readonly data: unknown;
}

/** Above this, the page warns that the machine was not idle. */
const busyMax = 0.3;
const folder = "evaluation";

export function saveRun(out: string, name: string, run: Run): void {
  mkdirSync(join(out, folder), { recursive: true });
  writeFileSync(
    join(out, folder, `${name}.json`),
    `${JSON.stringify(run, (_key, value) => value === Infinity ? "∞" : value)}\n`,
  );
}

interface Section {
  readonly experiment: Experiment<unknown>;
  readonly result: { readonly run: Run; readonly report: Report } | null;
}

function load(out: string, experiment: Experiment<unknown>): Section {
  const path = join(out, folder, `${experiment.name}.json`);
  if (!existsSync(path)) return { experiment, result: null };
  // JSON has stored NaN, the missing figure, as null, which arithmetic would take for zero.
  const run: Run = JSON.parse(
    readFileSync(path, "utf8"),
    (_key, value) => value === "∞" ? Infinity : value ?? NaN,
  );
  return { experiment, result: { run, report: experiment.report(run.data) } };
}

const answer = ({ outcome }: Verdict): string =>
  ({ holds: "yes", misses: "**no**", straddles: "in some rounds", untested: "not tested" })[outcome];

/** Returns a line for each verdict. */
export function writePage(out: string): string[] {
  mkdirSync(join(out, folder), { recursive: true });
  const sections = experiments.map((experiment) => load(out, experiment));
  const blocks = [...introduction(sections), ...sections.flatMap((section) => describe(out, section))];
  writeFileSync(join(out, `${folder}.md`), `${blocks.join("\n\n")}\n`);
  return sections.flatMap(({ experiment, result }) =>
    (result?.report.verdicts ?? []).map((one) =>
      `${experiment.name}: ${one.claim}: ${answer(one).replaceAll("*", "")} (${ranged(one.values)})`
    )
  );
}

function introduction(sections: readonly Section[]): string[] {
  const runs = sections.flatMap(({ result }) => result?.run ?? []);
  const distinct = (
    field: "build" | "machine" | "date",
  ): string[] => [...new Set(runs.map((run) => run[field]))];
  const builds = distinct("build");
  const overview = sections.map(({ experiment: { title }, result }) => {
    const link = `[${title}](#${title.toLowerCase().replaceAll(" ", "-")})`;
    if (result === null) return [link, "not run", "", ""];
    const { run: { quick, scale, seconds }, report: { verdicts } } = result;
    return [
      link,
      `${quick ? "quick" : "full"}${scale === 1 ? "" : `, scale ${scale}`}, ${seconds} s`,
      `${verdicts.filter(({ outcome }) => outcome === "holds").length} of ${verdicts.length}`,
      verdicts.filter(({ outcome }) => outcome === "misses").map(({ claim }) => claim).join("; "),
    ];
  });
  return [
    "# Evaluation",
    "<!-- Written by npm run evaluate. Its text is in bench/evaluation. -->",
    `This page repeats the six experiments of the paper behind Carillon, *Building global and scalable systems with atomic
multicast* (Middleware 2014). The paper used four 32-core servers and four EC2 regions. Here all nodes and clients share one machine, so compare
figures only within a table. **Measured** figures come from real processes, **modelled** ones from the simulator.
Other figures are in [Measurements](measurements.md).`,
    `\`\`\`sh
apt-get install etcd-server nats-server mariadb-server zookeeper  # optional; stop the services that this starts
npm run evaluate                     # about an hour; rewrites this page, its data and its charts
npm run evaluate -- --quick          # five to seven minutes
npm run evaluate -- --only recovery  # keeps the results of the other experiments
\`\`\``,
    ...runs.length === 0 ? [] : [
      `Run on ${distinct("date").join(", ")} with ${distinct("machine").join("; ")}. ` +
      (builds.length === 1
        ? `All results are from one build (${builds[0]}).`
        : `**The results are from ${builds.length} builds**, which the data files name.`) +
      (runs.some(({ quick }) => quick)
        ? " The quick form takes each figure once, over a second or two: treat a difference of a fifth as none."
        : ""),
    ],
    table(["experiment", "form", "claims that hold", "claims that do not"], overview, 4),
  ];
}

function describe(out: string, { experiment: { name, title, paper, method }, result }: Section): string[] {
  const head = [
    `## ${title}`,
    ...paper === undefined ? [] : [`**The paper.** ${paper}`],
    `**Method.** ${method}`,
  ];
  if (result === null) return [...head, `No results are saved. Run \`npm run evaluate -- --only ${name}\`.`];
  const { run, report } = result;
  const picture = (chart: Chart): string => {
    const path = `${folder}/${name}-${chart.name}.svg`;
    writeFileSync(join(out, path), chart.svg);
    return `![${/<title>(.*?)</.exec(chart.svg)![1]}](${path})`;
  };
  const warning = ` **The machine was ${
    Math.round(run.busy * 100)
  } % busy before this run, which distorts its figures.**`;
  return [
    ...head,
    `**This run** ([data](${folder}/${name}.json)): ${report.run}${run.busy > busyMax ? warning : ""}`,
    table(
      ["claim", "test", "found", "holds"],
      report.verdicts.map((
        one,
      ) => [one.claim, `${one.what} ${one.bound} ${one.threshold}`, ranged(one.values), answer(one)]),
      2,
    ),
    ...report.body.filter((block) => block !== "").map((block) =>
      typeof block === "string" ? block : picture(block)
    ),
  ];
}
