/** Writes the page and its charts from the stored runs: what was found, the aims, and then each experiment. */
import { mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { type Chart, type Experiment, ranged, type Report, table } from "./experiment.ts";
import { folder, loadRun, type Run } from "./runs.ts";
import type { Miss, Verdict } from "./verdict.ts";

/** Above this, the page warns that the machine was not idle. */
const busyMax = 0.3;

const headings: Readonly<Record<Miss, string>> = {
  loses: "Where Carillon falls short",
  beats: "Where Carillon does better than the paper expects",
  machine: "What this machine cannot show",
};

interface Section {
  readonly experiment: Experiment<unknown>;
  readonly result: { readonly run: Run; readonly report: Report } | null;
  /** Why a saved run cannot be shown. */
  readonly problem?: string;
}

export interface Written {
  /** A line for each verdict. */
  readonly verdicts: readonly string[];
  readonly problems: readonly string[];
}

export function writePage(out: string, experiments: readonly Experiment<unknown>[]): Written {
  mkdirSync(join(out, folder), { recursive: true });
  for (const file of readdirSync(join(out, folder))) {
    const isChart = file.endsWith(".svg") && experiments.some(({ name }) => file.startsWith(`${name}-`));
    if (isChart) rmSync(join(out, folder, file));
  }
  const sections = experiments.map((experiment) => load(out, experiment));
  const blocks = [
    ...introduction(sections),
    ...findings(sections),
    ...aims(sections),
    ...conditions(sections),
    ...sections.flatMap((section) => describe(out, section)),
  ];
  writeFileSync(join(out, `${folder}.md`), `${blocks.filter((block) => block !== "").join("\n\n")}\n`);
  return {
    verdicts: sections.flatMap((section) =>
      verdictsOf(section).map((one) =>
        `${section.experiment.name}: ${one.claim}: ${answer(one).replaceAll("*", "")}, ${ranged(one.values)}`
      )
    ),
    problems: sections.flatMap(({ problem }) => problem ?? []),
  };
}

/** One unreadable file must not end a run of an hour. */
function load(out: string, experiment: Experiment<unknown>): Section {
  try {
    const run = loadRun(out, experiment.name);
    return { experiment, result: run && { run, report: experiment.report(run.data) } };
  } catch (error) {
    const problem = `Cannot show the saved results of ${experiment.name}, which may have an older format`;
    return { experiment, result: null, problem: `${problem}: ${(error as Error).stack}` };
  }
}

const verdictsOf = ({ result }: Section): readonly Verdict[] => result?.report.verdicts ?? [];
const runsOf = (sections: readonly Section[]): Run[] => sections.flatMap(({ result }) => result?.run ?? []);
const amount = (value: number): string => Number.isInteger(value) ? count(value) : String(value);
const target = ({ bound, threshold }: Verdict): string => `${bound} ${amount(threshold)}`;
const isMostlyMet = ({ outcome, held, tested }: Verdict): boolean =>
  outcome === "straddles" && 2 * held > tested;

/** The heading under which a claim is explained, if it has not been shown. */
function missOf(one: Verdict): Miss | null {
  if (one.outcome === "doubtful") return "machine";
  return one.held < one.tested && !isMostlyMet(one) ? one.miss : null;
}

function link(text: string, { experiment: { title } }: Section): string {
  return `[${text}](#${title.toLowerCase().replaceAll(/[^\w -]/g, "").replaceAll(" ", "-")})`;
}

const share = ({ held, tested, samples = "rounds" }: Verdict): string => `${held} of ${tested} ${samples}`;

function answer(one: Verdict): string {
  const straddles = `**in ${share(one)}**`;
  const doubtful = "**within the error**";
  return { holds: "yes", doubtful, misses: "**no**", straddles, untested: "not tested" }[one.outcome];
}

/** What must be equal in all runs for their figures to belong together. */
const circumstances = {
  build: (run: Run): string => run.build,
  machine: (run: Run): string => run.machine,
  MTU: ({ mtu }: Run): string => Number.isFinite(mtu) ? count(mtu) : "unknown",
  form: ({ quick, scale, rounds }: Run): string =>
    `${quick ? "quick" : "full"}${scale === 1 ? "" : `, scale ${scale}`}, ${rounds} round${
      rounds === 1 ? "" : "s"
    }`,
} as const;

function differing(runs: readonly Run[]): [string, (run: Run) => string][] {
  return Object.entries(circumstances).filter(([, of]) => new Set(runs.map(of)).size > 1);
}

function introduction(sections: readonly Section[]): string[] {
  const runs = runsOf(sections);
  const different = differing(runs).map(([name]) => name);
  const missing = sections.filter(({ result }) => result === null);
  return [
    "# Evaluation",
    "<!-- Written by npm run evaluate. Its text is in bench/evaluation. -->",
    `This page tests Carillon's aims, and repeats the experiments of the paper behind it, *Building global and scalable systems with atomic
multicast* (Middleware 2014). The paper used four 32-core servers and four EC2 regions. Here all nodes and clients share
[one machine](#conditions), so trust ratios more than rates. A figure is the median of its rounds, followed by their range.`,
    different.length === 0
      ? ""
      : `**These results are not from one run: they differ in ${
        new Intl.ListFormat("en-GB").format(different)
      }.** See [Conditions](#conditions).`,
    runs.some(({ quick }) => quick)
      ? "**Some results are from the quick form**, which measures for a second or two. Treat a difference of a fifth as none."
      : "",
    missing.length === 0
      ? ""
      : `Not run: ${missing.map((one) => link(one.experiment.title, one)).join(", ")}.`,
  ];
}

function findings(sections: readonly Section[]): string[] {
  const all = sections.flatMap(verdictsOf);
  if (all.length === 0) return [];
  const tally = (some: readonly Verdict[]): string =>
    `${some.filter(({ outcome }) => outcome === "holds").length} of ${some.length}`;
  const sentence = (one: Verdict): string => one.finding(ranged(one.values));
  const item = (section: Section, texts: readonly string[]): string[] =>
    texts.length === 0 ? [] : [
      [`- ${link(section.experiment.title, section)}:`, ...texts].join(texts.length === 1 ? " " : "\n  - "),
    ];
  const group = (heading: string, items: readonly string[]): string[] =>
    items.length === 0 ? [] : [`### ${heading}`, items.join("\n")];
  const met = sections.flatMap((section) => {
    const held = verdictsOf(section).filter(({ isAim, outcome }) => isAim && outcome === "holds");
    return held.length === 0 ? [] : item(section, [held.map(sentence).join(" ")]);
  });
  const explain = (one: Verdict): string =>
    `${sentence(one)} ${one.isAim ? "The aim is" : "The claim needs"} ${
      one.bound === "≥" ? "at least" : "at most"
    } ${amount(one.threshold)}${one.outcome === "straddles" ? `, which ${share(one)} met` : ""}. ${
      one.outcome === "doubtful" ? one.doubt : one.cause || "The cause has not been measured."
    }`;
  const explained = (isListed: (one: Verdict) => boolean): string[] =>
    sections.flatMap((section) => item(section, verdictsOf(section).filter(isListed).map(explain)));
  return [
    "## What was found",
    `${tally(all.filter(({ isAim }) => isAim))} aims are met in every round, and ${
      tally(all.filter(({ isAim }) => !isAim))
    } other claims hold.`,
    ...group("Aims that are met", met),
    ...group("Met in most rounds", explained(isMostlyMet)),
    ...Object.entries(headings).flatMap(([miss, heading]) =>
      group(heading, explained((one) => missOf(one) === miss))
    ),
  ];
}

const row = (claim: string, one: Verdict): string[] => [
  claim,
  one.what,
  target(one),
  ranged(one.values),
  answer(one),
];

function aims(sections: readonly Section[]): string[] {
  const rows = sections.flatMap((section) =>
    verdictsOf(section).filter(({ isAim }) => isAim).map((one) => row(link(one.claim, section), one))
  );
  return rows.length === 0 ? [] : ["## Aims", table(["aim", "figure", "target", "found", "met"], rows, 2)];
}

function conditions(sections: readonly Section[]): string[] {
  const runs = runsOf(sections);
  const different = differing(runs);
  const shared = Object.entries(circumstances).filter(([name]) =>
    !different.some(([other]) => other === name)
  );
  const usual = sections.filter(({ experiment }) => !experiment.isOptional);
  const minutes = (form: "full" | "quick"): number =>
    Math.ceil(sum(usual.map(({ experiment }) => experiment.seconds[form])) / 60);
  return [
    "## Conditions",
    runs.length === 0 ? "" : [
      `- Date: ${[...new Set(runs.map(({ date }) => date))].sort().join(", ")}`,
      `- CPU time that the hypervisor withheld, in percent: ${
        ranged(runs.map(({ stolen }) => 100 * stolen))
      }`,
      ...shared.map(([name, of]) => `- ${name[0]!.toUpperCase()}${name.slice(1)}: ${of(runs[0]!)}`),
    ].join("\n"),
    different.length === 0 ? "" : table(
      ["experiment", ...different.map(([name]) => name)],
      sections.flatMap(({ experiment, result }) =>
        result === null ? [] : [[experiment.title, ...different.map(([, of]) => of(result.run))]]
      ),
      different.length + 1,
    ),
    `Systems take turns within a round, and a ratio is taken within each round. **Measured** figures come from real processes, **modelled**
ones from the simulator. Figures of single components are in [Measurements](measurements.md).`,
    `\`\`\`sh
apt-get install etcd-server nats-server mariadb-server zookeeper  # optional; stop the services that this starts
npm run evaluate                     # about ${
      minutes("full")
    } minutes; rewrites this page, its data and its charts
npm run evaluate -- --quick          # about ${minutes("quick")} minutes
npm run evaluate -- --only recovery  # keeps the results of the other experiments
npm run evaluate -- --only soak,accelerated  # an hour each, so they run only when named
\`\`\``,
    `To compare with an earlier release such as [c2bd5cb](compatibility.md), build it in a checkout of that name, and add \`--against ../c2bd5cb\`.`,
  ];
}

function describe(out: string, { experiment: { name, title, paper, method }, result }: Section): string[] {
  const head = [`## ${title}`, paper === undefined ? "" : `**The paper.** ${paper}`, `**Method.** ${method}`];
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
  // An aim is in the table of aims. It is repeated only where it is also a claim of the paper.
  const claims = report.verdicts.filter(({ isAim }) => !isAim || paper !== undefined);
  return [
    ...head,
    `**This run** ([data](${folder}/${name}.json)): ${report.run}${run.busy > busyMax ? warning : ""}`,
    claims.length === 0
      ? ""
      : table(["claim", "figure", "target", "found", "holds"], claims.map((one) => row(one.claim, one)), 2),
    ...report.body.map((block) => typeof block === "string" ? block : picture(block)),
  ];
}
