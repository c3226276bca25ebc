/** The charts of the evaluation, and the page that is written from saved results. */
import { expect, test } from "bun:test";
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { type Experiment, inTurns, settingsOf } from "../../bench/evaluation/experiment.ts";
import { experiments, soaks } from "../../bench/evaluation/experiments.ts";
import {
  benchFolder,
  isReusable,
  manualFolder,
  referenceFolder,
  writePages,
  writeSoaks,
} from "../../bench/evaluation/page.ts";
import { Peers } from "../../bench/evaluation/peers.ts";
import { type Run, saveRun } from "../../bench/evaluation/runs.ts";
import { ratios, verdict } from "../../bench/evaluation/verdict.ts";
import { barChart, lineChart, ticksOf } from "../../bench/report/chart.ts";
import { type Pixel, separate } from "../../bench/report/separate.ts";
import { median } from "../../bench/report/statistics.ts";
import { carillon } from "../../bench/systems/carillon.ts";
import { etcd } from "../../bench/systems/etcd.ts";
import { nats } from "../../bench/systems/nats.ts";
import { unwrapped } from "../harness/markdown.ts";

const axis = { label: "a < b" };

test("ticks are round and cover the data", () => {
  expect(ticksOf([3, 8_700, NaN], false)).toEqual([0, 2_000, 4_000, 6_000, 8_000, 10_000]);
  expect(ticksOf([0.25], false)).toEqual([0, 0.05, 0.1, 0.15, 0.2, 0.25]);
  expect(ticksOf([0, 0.4, 230], true)).toEqual([0.1, 1, 10, 100, 1_000]);
  expect(ticksOf([], false)).toEqual([0, 1]);
});

test("bars are proportional to their values, a missing one is not drawn, and text stays text", () => {
  const svg = barChart({
    title: "R&D",
    y: axis,
    groups: ["a", "b", "c"],
    series: [{ name: "<x>", values: [10, NaN, 40] }],
  });
  const heights = [...svg.matchAll(/<rect x=.*?height="([\d.]+)"/g)].map((match) => Number(match[1]));
  expect(heights).toEqual([60, 240]);
  for (const part of ["R&amp;D", "&lt;x&gt;", "a &lt; b", "prefers-color-scheme:dark"]) {
    expect(svg).toContain(part);
  }
});

test("a line has a gap where a logarithmic axis cannot show a point", () => {
  const points = [[0, 1], [1, 10], [2, 0], [3, 100]] as const;
  const svg = lineChart({
    title: "",
    x: axis,
    y: { ...axis, isLog: true },
    series: [{ name: "p99", points }],
  });
  expect(svg).toContain('d="M78 292L284 172M696 52"');
  expect(svg).not.toMatch(/NaN|Infinity/);
});

test("lines that coincide are moved apart, and lines that cross are not", () => {
  const flat: Pixel[] = [[0, 50], [100, 50], [200, 50]];
  const crossing: Pixel[] = [[0, 0], [100, 50], [200, 100]];
  expect(separate([flat, flat, flat, crossing])).toEqual([
    flat,
    [[0, 47], [100, 47], [200, 47]],
    [[0, 53], [100, 53], [200, 53]],
    crossing,
  ]);
});

test("a line in a crowd stays at its values", () => {
  const lines = [50, 47, 53, 44, 56, 51].map((y): Pixel[] => [[0, y], [100, y]]);
  expect(separate(lines)).toEqual(lines);
});

test("a moved line keeps to one side", () => {
  const flat: Pixel[] = [[0, 50], [100, 50], [200, 50]];
  const [, moved] = separate([flat, [[0, 49], [100, 51], [200, 49]]]);
  expect(moved!.map(([, y]) => y <= 47.01)).toEqual([true, true, true]);
});

test("rounds are drawn as their median and range, and each label of a mark is in the key once", () => {
  const svg = lineChart({
    title: "",
    x: axis,
    y: { ...axis, ticks: [0, 24] },
    series: [{ name: "rate", points: [[0, [20, 4, NaN, 10]]] }],
    marks: [0.2, 0.7].map((x) => ({ x, label: "K", meaning: "a node is killed" })),
  });
  for (const part of ['d="M78 192"', "M78 92L78 252", "Whiskers span the rounds"]) {
    expect(svg).toContain(part);
  }
  expect(svg.match(/>K</g)).toHaveLength(2);
  expect(svg.match(/a node is killed/g)).toHaveLength(1);
});

test("a median omits the rounds that have no figure", () => {
  expect([[3, NaN, 1, 2], [5, NaN, NaN], [NaN]].map(median)).toEqual([2, 5, NaN]);
});

test("each system is first in one round", () => {
  expect([0, 1, 2].map((round) => inTurns([..."abc"], round).join(""))).toEqual(["abc", "bca", "cab"]);
});

test("a peer that is missing or fails is left out with a note, but Carillon's failure is an error", async () => {
  const peers = new Peers(
    settingsOf({ quick: true, scale: 1, rounds: 1, dir: "", command: [], say: () => {} }),
  );
  const fail = (): Promise<never> => Promise.reject(new Error("broken"));
  const failing = { ...nats, debian: "nats-server", installed: () => true };
  expect(await peers.attempt({ ...etcd, installed: () => false }, fail)).toBeNull();
  expect(await peers.attempt(failing, fail)).toBeNull();
  expect(await peers.attempt(failing, () => Promise.resolve(1))).toBeNull();
  expect(peers.lineup.absent).toEqual([
    expect.stringContaining("apt-get install etcd-server"),
    expect.stringMatching(/^NATS failed.*broken/),
  ]);
  await expect(peers.attempt(carillon, fail)).rejects.toThrow("broken");
});

interface Rates {
  readonly ours: number[];
  readonly theirs: number[];
  readonly isCost?: boolean;
}

function inFolder<T>(use: (out: string) => T): T {
  const out = mkdtempSync(join(tmpdir(), "carillon-page-"));
  try {
    return use(out);
  } finally {
    rmSync(out, { recursive: true });
  }
}

/** The pages of one of the paper's experiments for each run, named e0, e1, … */
function pagesOf(...runs: (Partial<Run> & { data: Rates | object })[]) {
  const made = runs.map((_, at): Experiment<Rates> => ({
    ...{ name: `e${at}`, title: `E${at}`, seconds: { full: 1, quick: 1 }, method: "", paper: "" },
    measure: () => Promise.reject(new Error("not measured")),
    report: ({ ours, theirs, isCost = false }) => ({
      run: "",
      body: [],
      comparisons: [{ load: "rate", peer: "etcd", values: ratios(ours, theirs), isCost }],
      verdicts: [verdict({
        ...{ claim: "Fast", what: "ours ÷ theirs", bound: "≥", threshold: 2 },
        values: ratios(ours, theirs),
        cause: "The disk is slow.",
        miss: "we are slower",
      })],
    }),
  }));
  return inFolder((out) => {
    const usual = {
      date: "",
      version: "1.0.0",
      machine: "m",
      build: "b",
      mtu: 1_500,
      quick: false,
      scale: 1,
    };
    for (const [at, run] of runs.entries()) {
      saveRun(out, `e${at}`, { ...usual, rounds: 3, busy: 0, stolen: 0.02, seconds: 9, ...run });
    }
    const { paths, problems } = writePages(out, made);
    const [paper, users] = paths.map((path) => unwrapped(readFileSync(path, "utf8"))) as [string, string];
    const form = { machine: "m", build: "b", quick: false, scale: 1, rounds: 3 };
    return { paper, users, problems, reusable: made.map((one) => isReusable(out, one, form)) };
  });
}

test("a finding is decided only if its rounds agree, and each verdict has its cause", () => {
  const theirs = [1, 10, 100];
  const { paper, users } = pagesOf(
    { data: { ours: [3, 20, Infinity], theirs } },
    { data: { ours: [1, 25, 300], theirs } },
    { data: { ours: [1, 10, NaN], theirs } },
    { data: { ours: [1, 10, 100], theirs: [] } },
  );
  expect(paper.match(/^(\|\[E|- \*).*/gm)).toEqual([
    "|[E0](#e0)|Fast|holds|ours ÷ theirs|3.00 (2.00–∞)|≥ 2|",
    "|[E1](#e1)|Fast|**undecided**: holds in 2 of 3 rounds|ours ÷ theirs|2.50 (1.00–3.00)|≥ 2|",
    "|[E2](#e2)|Fast|**fails**: we are slower (2 of 3 rounds count)|ours ÷ theirs|1.00|≥ 2|",
    "|[E3](#e3)|Fast|not tested||–||",
    ...["holds", "undecided", "fails", "not tested"].map((outcome) =>
      `- *Fast:* ${outcome}. The disk is slow.`
    ),
  ]);
  expect(users).toContain("- Version: 1.0.0\n- Machine: m\n- MTU: 1 500\n- Form: full\n");
  expect(paper + users).not.toMatch(/not from one run|% busy before|quick form/);
});

test("a resumed evaluation repeats a run of another build or form, on a busy machine, or in an older format", () => {
  const data = { ours: [1], theirs: [1] };
  const others = [{ build: "c" }, { quick: true }, { rounds: 1 }, { busy: 0.9 }].map((run) => ({
    ...run,
    data,
  }));
  expect(pagesOf({ data }, ...others, { data: {} }).reusable).toEqual([
    true,
    false,
    false,
    false,
    false,
    false,
  ]);
});

test("a ratio is bold only if the other system is better in every round", () => {
  const theirs = [10, 10];
  const { users } = pagesOf(
    { data: { ours: [5, 9], theirs } },
    { data: { ours: [5, 11], theirs } },
    { data: { ours: [20, 20], theirs, isCost: true } },
    { data: { ours: [5, 5], theirs, isCost: true } },
    { data: { ours: [5, 5], theirs: [] } },
  );
  expect(users.match(/^\|\[rate\].*/gm)!.map((row) => row.split("|")[2]!.replace(/[\d.]+ /, ""))).toEqual([
    "**(0.50–0.90)**",
    "(0.50–1.10)",
    "**2.00**",
    "0.50",
  ]);
});

test("the pages warn of mixed builds, a busy machine and the quick form", () => {
  const data = { ours: [2], theirs: [1] };
  const { paper, users } = pagesOf({ data, quick: true }, {
    data,
    quick: true,
    build: "other",
    mtu: 65_536,
    busy: 0.9,
  });
  for (const part of ["they differ in build and MTU", "quick form"]) {
    for (const page of [paper, users]) expect(page).toContain(part);
  }
  expect(paper).toContain("90 % busy");
  expect(users).toContain("|E0|b|1 500|\n|E1|other|65 536|");
});

test("results in another format are reported, and the rest of the page is written", () => {
  const { paper, problems } = pagesOf({ data: {} }, { data: { ours: [2], theirs: [1] } });
  expect(problems).toEqual([expect.stringContaining("Cannot show the saved results of e0")]);
  for (const part of ["npm run evaluate -- --only e0", "|holds|ours ÷ theirs|2.00|"]) {
    expect(paper).toContain(part);
  }
});

test.each(
  [
    ["manual", manualFolder, (out: string) => writePages(out, experiments, join(out, "../reference"))],
    ["soak tests", benchFolder, (out: string) => writeSoaks(out, soaks)],
  ] as const,
)(
  "the pages and charts of the %s are what `npm run evaluate -- --page` writes",
  (_, committed, write) =>
    inFolder((parent) => {
      const out = join(parent, "design");
      mkdirSync(join(parent, "reference"));
      cpSync(join(committed, "experiments"), join(out, "experiments"), { recursive: true });
      const { paths, problems } = write(out);
      const contents = (folder: string) =>
        [
          ...paths.map((path) => relative(out, path)),
          ...readdirSync(join(folder, "experiments")).sort().map((name) => `experiments/${name}`),
        ]
          .map((path) => [path, readFileSync(join(folder, path), "utf8")]);
      expect(problems).toEqual([]);
      expect(contents(out)).toEqual(contents(committed));
    }),
);

test.each([["performance.md", referenceFolder], ["experiments.md", manualFolder]])(
  "%s names no aim or exit code, and repeats no cause",
  (name, folder) => {
    const page = unwrapped(readFileSync(join(folder, name), "utf8"));
    expect(page.match(/\b(aims?|bars?|exits with)\b/gi)).toBeNull();
    const sentences = (page.match(/^- \*.*/gm) ?? []).flatMap((line) =>
      line.split(/\.\**(?: |$)/).slice(1, -1)
    );
    expect(sentences).toEqual([...new Set(sentences)]);
  },
);
