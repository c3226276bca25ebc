/** The journal alone: durable appends and recovery speed. */
import { runtime } from "#runtime";
import { resolve } from "node:path";
import type { JournalRecord } from "../../core/effects.ts";
import { packCommands } from "../../core/entry.ts";
import { ballot, origin } from "../../core/ids.ts";
import { noSnapshotMetadata } from "../../core/snapshot_metadata.ts";
import type { Journal } from "../../edge/storage/journal/journal.ts";
import type { JournalOptions } from "../../edge/storage/journal/open.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable, progress } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { count, decimal, spread } from "../report/table.ts";
import { removeDirectory, scratchDirectory } from "../systems/processes.ts";

const options = parseFlags(
  "journal",
  {
    quick: flag.quick,
    rounds: flag.count("rounds", 5, 1),
    seconds: flag.number("duration of each measurement", 3, 1),
    against: flag.path("another checkout, measured alternately"),
    dir: flag.directory,
  },
  `Measures durable appends with one and with 64 in flight, and how fast recovery reads the records that it needs and
skips the others.`,
);
const { rounds } = options;
const measureMs = options.seconds * 1_000;
const historyBytes = (options.quick ? 64 : 512) << 20;

type Open = (options: JournalOptions) => Promise<Journal>;
const versions = new Map<string, Open>([["this", await openOf(resolve(import.meta.dir, "../.."))]]);
if (options.against !== undefined) versions.set("other", await openOf(options.against));

async function openOf(root: string): Promise<Open> {
  const file = await import(`${root}/edge/storage/journal/open.ts`);
  return (file as { openJournal: Open }).openJournal;
}

async function opened(open: Open, data: string): Promise<Journal> {
  return await open({
    disk: await runtime.openDisk(data),
    clock: runtime.clock,
    crc32: runtime.crc32,
    entropy: () => runtime.entropy(),
    durability: "sync",
    cluster: "bench",
    node: 1,
    onFailure: (error) => {
      throw error;
    },
    // A node creates the reserve only once, a second after it starts.
    reserveBytes: 0,
  });
}

function accept(instance: number, bytes: number): JournalRecord {
  const batches = [{
    origin: origin(1, 1),
    sequence: instance,
    count: 1,
    bytes: packCommands([new Uint8Array(bytes)]),
  }];
  const entry = {
    instance,
    ballot: ballot(1, 1),
    stamp: instance,
    count: 1,
    slotBase: instance,
    slots: 1,
    kind: "batch" as const,
    batches,
  };
  return { kind: "accept", group: 1, ballot: ballot(1, 1), entry };
}

/** Returns appends per second with `waiting` appends in flight. */
async function appends(open: Open, waiting: number, bytes: number): Promise<number> {
  const directory = await scratchDirectory(options.dir);
  const journal = await opened(open, directory);
  try {
    await journal.recover(() => {});
    let instance = 0;
    let done = 0;
    let until = 0;
    const one = (finish: () => void): void =>
      journal.append([accept(++instance, bytes)], () => {
        done++;
        if (performance.now() < until) one(finish);
        else finish();
      });
    const run = async (ms: number): Promise<number> => {
      const began = performance.now();
      until = began + ms;
      done = 0;
      await Promise.all(Array.from({ length: waiting }, () => new Promise<void>((finish) => one(finish))));
      return done / (performance.now() - began) * 1_000;
    };
    await run(measureMs / 6);
    return await run(measureMs);
  } finally {
    await journal.close();
    await removeDirectory(directory);
  }
}

/** Returns the MB/s of a recovery that reads all records, and of one that skips them because a base follows. */
async function starts(
  open: Open,
  bytes: number,
): Promise<{ readonly read: number; readonly skimmed: number }> {
  const directory = await scratchDirectory(options.dir);
  try {
    let journal = await opened(open, directory);
    await journal.recover(() => {});
    let instance = 0;
    for (let written = 0; written < historyBytes;) {
      const batch = Array.from({ length: Math.ceil((1 << 20) / bytes) }, () => accept(++instance, bytes));
      written += batch.length * bytes;
      await new Promise((resolve) => journal.append(batch, resolve));
    }
    await journal.close();
    const start = async (): Promise<number> => {
      journal = await opened(open, directory);
      const began = performance.now();
      await journal.recover(() => {});
      return historyBytes / 1e6 / ((performance.now() - began) / 1_000);
    };
    const read = await start();
    const snapshotMetadata = { ...noSnapshotMetadata, instance, ballot: ballot(1, 1) };
    const base: JournalRecord = {
      kind: "base",
      group: 1,
      promised: ballot(1, 1),
      ballot: ballot(1, 1),
      base: 0,
      start: 1,
      snapshotMetadata,
      trimmed: 0,
      sparseIndex: [],
      repeated: [],
      entries: [],
    };
    await new Promise((resolve) => journal.rebase([base], resolve));
    await journal.close();
    const skimmed = await start();
    await journal.close();
    return { read, skimmed };
  } finally {
    await removeDirectory(directory);
  }
}

const rows: string[][] = [];
for (const [waiting, bytes] of [[1, 100], [64, 100], [64, 1_024], [64, 16_384]] as const) {
  const rates = new Map<string, number[]>([...versions.keys()].map((name) => [name, []]));
  for (let round = 0; round < rounds; round++) {
    // Alternates which version runs first.
    for (const [name, open] of round % 2 === 0 ? versions : [...versions].reverse()) {
      const rate = await appends(open, waiting, bytes);
      rates.get(name)!.push(rate);
      progress(`${name}, ${waiting} in flight, ${bytes} B: ${count(rate)}/s`);
    }
  }
  const other = rates.get("other");
  const mine = rates.get("this")!;
  for (const [name, all] of rates) {
    rows.push([name, String(waiting), String(bytes), spread(all, count), decimal(median(all) * bytes / 1e6)]);
  }
  if (other !== undefined) {
    rows.push([
      "ratio",
      String(waiting),
      String(bytes),
      spread(mine.map((rate, round) => rate / other[round]!), decimal),
      "",
    ]);
  }
}
printTable(["version", "in flight", "bytes", "durable appends per second", "MB/s"], rows);
const startRows: string[][] = [];
for (const bytes of [1_024, 16_384]) {
  const { read, skimmed } = await starts(versions.get("this")!, bytes);
  startRows.push([String(bytes), decimal(read), decimal(skimmed)]);
}
printTable(["bytes", "recovery that reads, MB/s", "recovery that skips, MB/s"], startRows);
