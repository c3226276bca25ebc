/** Writes the pages and their charts from the stored runs: the paper's experiments, the soak tests, and the generated parts of the performance page. */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { wrapMarkdown } from "../../tools/markdown.ts";
import { count } from "../report/table.ts";
import { type Chart, type Experiment, ranged, type Report, table } from "./experiment.ts";
import { type Comparison, promises } from "./peers.ts";
import { folder, type Form, loadRun, type Run } from "./runs.ts";
import { type Outcome, outcomeOf, type Verdict } from "./verdict.ts";

/** The manual's folder for the saved runs, the charts and the paper's page. */
export const manualFolder: string = join(import.meta.dir, "../../docs/design");
/** The manual's folder for the performance page. */
export const referenceFolder: string = join(manualFolder, "../reference");

export const benchFolder: string = join(import.meta.dir, "..");

/** Above this, the page warns that the machine was not idle. */
const busyMax = 0.3;

const [paperPage, usersPage] = [`${folder}.md`, "performance.md"];

interface Section {
  readonly experiment: Experiment<unknown>;
  readonly result: { readonly run: Run; readonly report: Report } | null;
  /** Why a saved run cannot be shown. */
  readonly problem?: string;
}

export interface Written {
  readonly paths: readonly string[];
  readonly problems: readonly string[];
}

/** The performance page goes to `usersOut`, and everything else to `out`. */
export function writePages(
  out: string,
  experiments: readonly Experiment<unknown>[],
  usersOut: string = out,
): Written {
  const sections = prepare(out, experiments);
  const on = (page: string): string[] =>
    sections.filter((section) => pageOf(section) === page).flatMap((section) => describe(out, section));
  const paths = [join(out, paperPage), join(usersOut, usersPage)] as const;
  const blocks = [
    ...introduction,
    ...warnings(sections),
    ...summary(out, sections),
    ...reading,
    ...on(paperPage),
  ];
  writeFileSync(paths[0], wrapMarkdown(`${relink(joined(blocks), usersPage, relative(out, usersOut))}\n`));
  const parts = {
    peers: [...warnings(sections), comparisons(sections), promises(lineupsOf(sections))],
    sections: on(usersPage),
    conditions: conditions(sections),
  };
  const written = readFileSync(existsSync(paths[1]) ? paths[1] : join(referenceFolder, usersPage), "utf8");
  const filled = Object.entries(parts).reduce((text, part) => fill(text, ...part), written);
  writeFileSync(paths[1], wrapMarkdown(relink(filled, folder, relative(usersOut, out))));
  return { paths, problems: sections.flatMap(({ problem }) => problem ?? []) };
}

/** Soak tests are run separately, so each names its own conditions. */
export function writeSoaks(out: string, soaks: readonly Experiment<unknown>[]): Written {
  const sections = prepare(out, soaks);
  const path = join(out, "soaks.md");
  const blocks = sections.flatMap((section) => [
    ...describe(out, section),
    ...runsOf([section]).map(({ version, machine }) => `Measured with version ${version}, on ${machine}.`),
  ]);
  const command = `\`npm run evaluate -- --only ${
    soaks.map(({ name }) => name)
  }\` repeats these tests, in an hour each.`;
  writeFileSync(path, wrapMarkdown(`${joined(["# Soak tests", generated, command, ...blocks])}\n`));
  return { paths: [path], problems: sections.flatMap(({ problem }) => problem ?? []) };
}

/** Removes the old charts, and loads the saved runs. */
function prepare(out: string, experiments: readonly Experiment<unknown>[]): Section[] {
  mkdirSync(join(out, folder), { recursive: true });
  for (const file of readdirSync(join(out, folder))) {
    const isChart = file.endsWith(".svg") && experiments.some(({ name }) => file.startsWith(`${name}-`));
    if (isChart) rmSync(join(out, folder, file));
  }
  return experiments.map((experiment) => load(out, experiment));
}

/** Whether a resumed evaluation can keep the saved run: it has this form, the machine was idle, and the page can show it. */
export function isReusable(out: string, experiment: Experiment<unknown>, form: Form): boolean {
  const run = load(out, experiment).result?.run;
  return run !== undefined && !isDistorted(experiment, run) &&
    Object.entries(form).every(([field, value]) => run[field as keyof Form] === value);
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

const isDistorted = ({ isSimulated }: Experiment<unknown>, { busy }: Run): boolean =>
  !isSimulated && busy > busyMax;
const joined = (blocks: readonly string[]): string => blocks.filter((block) => block !== "").join("\n\n");
const pageOf = ({ experiment }: Section): string => experiment.paper === undefined ? usersPage : paperPage;
const anchorOf = ({ experiment }: Section): string =>
  experiment.title.toLowerCase().replaceAll(/[^\w -]/g, "").replaceAll(" ", "-");
const runsOf = (sections: readonly Section[]): Run[] => sections.flatMap(({ result }) => result?.run ?? []);
const lineupsOf = (sections: readonly Section[]): NonNullable<Report["lineup"]>[] =>
  sections.flatMap(({ result }) => result?.report.lineup ?? []);

/** Leads the links whose target begins with `name` into another folder. */
function relink(page: string, name: string, to: string): string {
  return page.replaceAll(`](${name}`, `](${join(to, name)}`);
}

/** Replaces what stands between the two comments of this name. The rest of the page is written by hand. */
function fill(page: string, name: string, blocks: readonly string[]): string {
  const [begin, end] = [`<!-- npm run evaluate writes the ${name} -->`, `<!-- end of the ${name} -->`];
  const [from, to] = [page.indexOf(begin), page.indexOf(end)];
  if (from === -1 || to < from) throw new Error(`Cannot write ${usersPage}: it lacks ${begin} or ${end}`);
  return page.slice(0, from) + joined([begin, ...blocks, page.slice(to)]);
}

const generated = "<!-- Written by npm run evaluate. Its text is in bench/evaluation. -->";

const introduction: readonly string[] = [
  "# The paper's experiments",
  generated,
  `This page repeats the experiments of *Building global and scalable systems with atomic multicast* (Benz, Marandi, Pedone, Garbinato; Middleware 2014).
[Performance](${usersPage}) says what an application can expect, and has the ratios to other systems.`,
];

const reading: readonly string[] = [
  `The paper states its findings in words; "taken as" is how we read each as a number. A finding holds or fails only if all rounds that count agree.
A figure is the median of its rounds, followed by their range. A ratio is taken within each round, so it can differ from the ratio of two medians.
The paper used four 32-core servers and four EC2 regions. Here all nodes and clients share [one machine](${usersPage}#conditions), so trust ratios more than rates.`,
];

/** What must be equal in all runs for their figures to belong together. */
const circumstances = {
  version: (run: Run): string => run.version,
  build: (run: Run): string => run.build,
  machine: (run: Run): string => run.machine,
  MTU: ({ mtu }: Run): string => Number.isFinite(mtu) ? count(mtu) : "unknown",
  form: ({ quick, scale }: Run): string =>
    `${quick ? "quick" : "full"}${scale === 1 ? "" : `, scale ${scale}`}`,
} as const;

function differing(runs: readonly Run[]): [string, (run: Run) => string][] {
  return Object.entries(circumstances).filter(([, of]) => new Set(runs.map(of)).size > 1);
}

function warnings(sections: readonly Section[]): string[] {
  const runs = runsOf(sections);
  const different = differing(runs).map(([name]) => name);
  return [
    different.length === 0
      ? ""
      : `**These results are not from one run: they differ in ${
        new Intl.ListFormat("en-GB").format(different)
      }.** See [Conditions](${usersPage}#conditions).`,
    runs.some(({ quick }) => quick)
      ? "**Some results are from the quick form**, which measures for a second or two. Treat a difference of a fifth as none."
      : "",
  ];
}

/** A row for each load, and a column for each other system. */
function comparisons(sections: readonly Section[]): string {
  const all = sections.flatMap((section) => {
    const target = `${pageOf(section) === usersPage ? "" : paperPage}#${anchorOf(section)}`;
    return (section.result?.report.comparisons ?? [])
      .filter(({ values }) => values.some(Number.isFinite))
      .map((one) => ({ ...one, load: `[${one.load}](${target})` }));
  });
  const peers = [...new Set(all.map(({ peer }) => peer))];
  const rows = [...Map.groupBy(all, ({ load }) => load)].map(([load, some]) => [
    load,
    ...peers.map((name) => cell(some.find(({ peer }) => peer === name))),
  ]);
  return rows.length === 0 ? "" : table(["Carillon's", ...peers.map((name) => `÷ ${name}`)], rows);
}

/** Bold only if Carillon is behind in every round, since anything less may be noise. */
function cell(comparison: Comparison | undefined): string {
  if (comparison === undefined) return "";
  const { values, isCost } = comparison;
  const isBehind = values.every((ratio) => Number.isNaN(ratio) || (isCost ? ratio > 1 : ratio < 1));
  return isBehind ? `**${ranged(values)}**` : ranged(values);
}

function conditions(sections: readonly Section[]): string[] {
  const runs = runsOf(sections);
  const different = differing(runs);
  // The build's hash only tells runs apart.
  const shared = Object.entries(circumstances).filter(([name]) =>
    name !== "build" && !different.some(([other]) => other === name)
  );
  return [
    runs.length === 0 ? "" : [
      ...shared.map(([name, of]) => `- ${name[0]!.toUpperCase()}${name.slice(1)}: ${of(runs[0]!)}`),
      `- Date: ${[...new Set(runs.map(({ date }) => date))].sort().join(", ")}`,
      `- CPU time that the hypervisor withheld, in percent: ${
        ranged(runs.map(({ stolen }) => 100 * stolen))
      }`,
    ].join("\n"),
    different.length === 0 ? "" : table(
      ["experiment", ...different.map(([name]) => name)],
      sections.flatMap(({ experiment, result }) =>
        result === null ? [] : [[experiment.title, ...different.map(([, of]) => of(result.run))]]
      ),
      different.length + 1,
    ),
  ];
}

function describe(out: string, { experiment, result }: Section): string[] {
  const { name, title, paper, method } = experiment;
  const head = [`## ${title}`, paper === undefined ? "" : `**The paper.** ${paper}`, `**Method.** ${method}`];
  if (result === null) return [...head, `No results are saved. Run \`npm run evaluate -- --only ${name}\`.`];
  const { run, report } = result;
  const warning = `**The machine was ${
    count(run.busy * 100)
  } % busy before this run, which distorts its figures.**`;
  const notes = [
    report.run,
    ...report.lineup?.absent ?? [],
    ...isDistorted(experiment, run) ? [warning] : [],
  ];
  return [
    ...head,
    `**Results** ([data](${folder}/${name}.json)): ${notes.join(" ")}`,
    ...report.body.map((block) => typeof block === "string" ? block : picture(out, name, block)),
    causes(report.verdicts ?? []),
  ];
}

function picture(out: string, experiment: string, chart: Chart): string {
  const path = `${folder}/${experiment}-${chart.name}.svg`;
  writeFileSync(join(out, path), chart.svg);
  return `![${/<title>(.*?)</.exec(chart.svg)![1]}](${path})`;
}

/** All verdicts in one table, and the charts that open the page. */
function summary(out: string, sections: readonly Section[]): string[] {
  const amount = (value: number): string => Number.isInteger(value) ? count(value) : String(value);
  const rows = sections.flatMap((section) =>
    (section.result?.report.verdicts ?? []).map((one, at) => [
      at === 0 ? `[${section.experiment.title}](#${anchorOf(section)})` : "",
      one.claim,
      answer(one),
      one.tested === 0 ? "" : one.what,
      ranged(one.values),
      one.tested === 0 ? "" : `${one.bound} ${amount(one.threshold)}`,
    ])
  );
  return [
    rows.length === 0
      ? ""
      : table(["experiment", "the paper's finding", "verdict", "figure", "found", "taken as"], rows, 4),
    ...sections.flatMap(({ experiment, result }) =>
      result?.report.opening === undefined ? [] : picture(out, experiment.name, result.report.opening)
    ),
  ];
}

function answer(one: Verdict): string {
  const { miss, held, tested, values } = one;
  const counted = tested < values.length ? ` (${tested} of ${values.length} rounds count)` : "";
  const answers: Record<Outcome, string> = {
    "holds": `holds${counted}`,
    "fails": `**fails**${miss === undefined ? "" : `: ${miss}`}${counted}`,
    "undecided": `**undecided**: holds in ${held} of ${tested} rounds`,
    "not tested": "not tested",
  };
  return answers[outcomeOf(one)];
}

function causes(verdicts: readonly Verdict[]): string {
  return verdicts.map((one) => `- *${one.claim}:* ${outcomeOf(one)}. ${one.cause}`).join("\n");
}
