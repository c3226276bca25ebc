/** The cost of open watches and message streams for unrelated puts. */
import { type Carillon, open } from "../../mod.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable, progress } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { count } from "../report/table.ts";

const options = parseFlags("watches", {
  watches: flag.counts("numbers of watches on other keys", "0,100,1000,4000"),
  listeners: flag.counts("numbers of listeners to the group's messages", "0,100,1000,4000"),
  rounds: flag.count("rounds", 3),
}, "Runs one node in this process, without HTTP or a disk.");
const measureMs = 1_000;
const writers = 64;
const value = new Uint8Array(100);

type StreamKind = "watches" | "listeners";

/** Returns puts per second while `size` unrelated streams are open. */
async function putsPerSecond(kind: StreamKind, size: number): Promise<number> {
  const carillon: Carillon = await open({ durability: "memory" });
  const streams = Array.from(
    { length: size },
    (_, index) =>
      kind === "watches" ? carillon.kv.watch({ prefix: `others/${index}/` }) : carillon.deliveries(["main"]),
  );
  for (const stream of streams) drain(stream).catch(() => {});
  await write(carillon, 500);
  const rate = await write(carillon, measureMs);
  await carillon.close();
  return rate;
}

async function drain(stream: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of stream);
}

async function write(carillon: Carillon, forMs: number): Promise<number> {
  const began = performance.now();
  let written = 0;
  await Promise.all(Array.from({ length: writers }, async () => {
    while (performance.now() - began < forMs) await carillon.kv.put(`mine/${written++ % 10_000}`, value);
  }));
  return written * 1_000 / (performance.now() - began);
}

const rows: string[][] = [];
for (const kind of ["watches", "listeners"] as const) {
  for (const size of options[kind]) {
    const rates: number[] = [];
    for (let round = 0; round < options.rounds; round++) rates.push(await putsPerSecond(kind, size));
    rows.push([`${size} ${kind}`, count(median(rates))]);
    progress(rows.at(-1)!.join("  "));
  }
}
printTable(["open", "puts per second"], rows);
