/** The charts of the evaluation, and the page that is written from saved results. */
import { expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { settingsOf } from "../../bench/evaluation/experiment.ts";
import { saveRun, writePage } from "../../bench/evaluation/page.ts";
import { Peers } from "../../bench/evaluation/peers.ts";
import { barChart, lineChart, ticksOf } from "../../bench/report/chart.ts";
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

test("verdicts, losses and warnings follow from the saved data", () => {
  const out = mkdtempSync(join(tmpdir(), "carillon-page-"));
  const page = (rates: Record<string, number>, busy: number): string => {
    const samples = Object.entries(rates).map(([system, rate]) => (
      {
        system,
        clients: 1,
        operations: rate,
        operationsPerSecond: rate,
        p50Ms: 1_000 / rate,
        p99Ms: NaN,
        failures: {},
      }
    ));
    const data = {
      clients: [1],
      rounds: 1,
      warmUpMs: 1,
      compileMs: 1,
      measureMs: 1_500,
      lineup: { systems: [], absent: [] },
      samples,
    };
    saveRun(out, "log", {
      date: "2026-01-01",
      machine: "m",
      build: "b",
      quick: true,
      scale: 1,
      busy,
      seconds: 9,
      data,
    });
    writePage(out);
    return readFileSync(join(out, "evaluation.md"), "utf8");
  };
  try {
    const won = page({ Carillon: 400, ZooKeeper: 200 }, 0);
    for (
      const part of [
        "ZooKeeper ≥ 1|2.00|yes|",
        "loses no case",
        "one round of 1.5 s",
        "|quick, 9 s|2 of 2|",
        "2.50 / –",
      ]
    ) {
      expect(won).toContain(part);
    }
    expect(won).not.toContain("% busy");
    const lost = page({ Carillon: 100, ZooKeeper: 200 }, 0.9);
    for (const part of ["|0.50|**no**|", "to ZooKeeper in the 1-client case (2.00×)", "90 % busy"]) {
      expect(lost).toContain(part);
    }
    expect(page({ Carillon: 100 }, 0)).toContain("|–|not tested|");
  } finally {
    rmSync(out, { recursive: true });
  }
});
