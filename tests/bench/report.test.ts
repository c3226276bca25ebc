/** The charts of the evaluation, and the page that is written from saved results. */
import { expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Experiment, inTurns, settingsOf } from "../../bench/evaluation/experiment.ts";
import { writePage } from "../../bench/evaluation/page.ts";
import { losses, Peers } from "../../bench/evaluation/peers.ts";
import { type Run, saveRun } from "../../bench/evaluation/runs.ts";
import { type Miss, ratios, verdict } from "../../bench/evaluation/verdict.ts";
import { barChart, lineChart, ticksOf } from "../../bench/report/chart.ts";
import { type Pixel, separate } from "../../bench/report/separate.ts";
import { median } from "../../bench/report/statistics.ts";
import { carillon } from "../../bench/systems/carillon.ts";
import { etcd } from "../../bench/systems/etcd.ts";
import { nats } from "../../bench/systems/nats.ts";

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
    settingsOf({ quick: true, scale: 1, rounds: 1, against: [], dir: "", command: [], say: () => {} }),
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

test("every case that another system wins is named", () => {
  const cases = [{ peer: "NATS", where: "A", ratio: 2 }, { peer: "NATS", where: "B", ratio: 0.5 }];
  expect(losses("rate", cases)).toBe("**Carillon loses in rate** to NATS in A (2.00×).");
  expect(losses("rate", cases.slice(1))).toBe("Carillon loses no case in rate.");
});

interface Rates {
  readonly ours: number[];
  readonly theirs: number[];
  readonly miss?: Miss;
  readonly doubt?: string;
}

/** The page of one experiment for each run, named e0, e1, … */
function pageOf(
  ...runs: (Partial<Run> & { data: Rates | object })[]
): { page: string; problems: readonly string[] } {
  const experiments = runs.map((_, at): Experiment<Rates> => ({
    ...{ name: `e${at}`, title: `E${at}`, seconds: { full: 1, quick: 1 }, method: "" },
    measure: () => Promise.reject(new Error("not measured")),
    report: ({ ours, theirs, doubt = "", miss = "loses" }) => ({
      run: "",
      body: [],
      verdicts: [verdict({
        ...{ claim: "Fast", isAim: true, what: "ours ÷ theirs", bound: "≥", threshold: 2, miss, doubt },
        values: ratios(ours, theirs),
        finding: (found) => `We reach ${found}.`,
        cause: "The disk is slow.",
      })],
    }),
  }));
  const out = mkdtempSync(join(tmpdir(), "carillon-page-"));
  try {
    const usual = { date: "", machine: "m", build: "b", mtu: 1_500, quick: false, scale: 1, rounds: 3 };
    for (const [at, run] of runs.entries()) {
      saveRun(out, `e${at}`, { ...usual, busy: 0, stolen: 0.02, seconds: 9, ...run });
    }
    const { problems } = writePage(out, experiments);
    return { page: readFileSync(join(out, "evaluation.md"), "utf8"), problems };
  } finally {
    rmSync(out, { recursive: true });
  }
}

test("the page opens with each result under its meaning, and a miss has its cause", () => {
  const theirs = [1, 10, 100];
  const { page } = pageOf(
    { data: { ours: [3, 20, Infinity], theirs } },
    { data: { ours: [1, 25, 300], theirs } },
    { data: { ours: [1, 10, NaN], theirs, miss: "machine" } },
    { data: { ours: [1, 10, 100], theirs: [] } },
    { data: { ours: [1, 10, 300], theirs } },
  );
  expect(page.slice(page.indexOf("## What"), page.indexOf("## Conditions")).split(/\n+/)).toEqual([
    "## What was found",
    "1 of 5 aims are met in every round, and 0 of 0 other claims hold.",
    "### Aims that are met",
    "- [E0](#e0): We reach 3.00 (2.00–∞).",
    "### Met in most rounds",
    "- [E1](#e1): We reach 2.50 (1.00–3.00). The aim is at least 2, which 2 of 3 rounds met. The disk is slow.",
    "### Where Carillon falls short",
    "- [E4](#e4): We reach 1.00 (1.00–3.00). The aim is at least 2, which 1 of 3 rounds met. The disk is slow.",
    "### What this machine cannot show",
    "- [E2](#e2): We reach 1.00. The aim is at least 2. The disk is slow.",
    "## Aims",
    "|aim|figure|target|found|met|",
    "|---|---|--:|--:|--:|",
    "|[Fast](#e0)|ours ÷ theirs|≥ 2|3.00 (2.00–∞)|yes|",
    "|[Fast](#e1)|ours ÷ theirs|≥ 2|2.50 (1.00–3.00)|**in 2 of 3 rounds**|",
    "|[Fast](#e2)|ours ÷ theirs|≥ 2|1.00|**no**|",
    "|[Fast](#e3)|ours ÷ theirs|≥ 2|–|not tested|",
    "|[Fast](#e4)|ours ÷ theirs|≥ 2|1.00 (1.00–3.00)|**in 1 of 3 rounds**|",
    "",
  ]);
  expect(page).toContain("in percent: 2.00\n- Build: b\n- Machine: m\n- MTU: 1 500\n- Form: full, 3 rounds");
  expect(page).not.toMatch(/not from one run|% busy|quick form/);
});

test("a result within its error does not count as met, and a miss stays a miss", () => {
  const doubt = "The error is 35 %.";
  const { page } = pageOf({ data: { ours: [3], theirs: [1], doubt } }, {
    data: { ours: [1], theirs: [1], doubt },
  });
  expect(page).toContain("0 of 2 aims are met");
  expect(page).toContain(`cannot show\n\n- [E0](#e0): We reach 3.00. The aim is at least 2. ${doubt}\n`);
  expect(page).toContain("|3.00|**within the error**|");
  expect(page).toContain(
    "falls short\n\n- [E1](#e1): We reach 1.00. The aim is at least 2. The disk is slow.\n",
  );
});

test("the page warns of mixed builds, a busy machine and the quick form", () => {
  const data = { ours: [2], theirs: [1] };
  const { page } = pageOf({ data, quick: true }, {
    data,
    quick: true,
    build: "other",
    mtu: 65_536,
    busy: 0.9,
  });
  for (
    const part of [
      "they differ in build and MTU",
      "|E0|b|1 500|\n|E1|other|65 536|",
      "90 % busy",
      "quick form",
    ]
  ) {
    expect(page).toContain(part);
  }
  expect(page).not.toContain("- Build");
});

test("results in another format are reported, and the rest of the page is written", () => {
  const { page, problems } = pageOf({ data: {} }, { data: { ours: [2], theirs: [1] } });
  expect(problems).toEqual([expect.stringContaining("Cannot show the saved results of e0")]);
  for (const part of ["Not run: [E0](#e0).", "We reach 2.00."]) expect(page).toContain(part);
});
