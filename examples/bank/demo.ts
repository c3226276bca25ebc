/** Runs the bank with two replicas of each partition, in one process. In production, each replica has its own. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { DatabaseSync } from "node:sqlite";
import { open } from "@carillon/carillon";
import { stateMachine } from "@carillon/carillon/state-machine";
import { bankOn, type Command, partitionOf, type Result } from "./bank.ts";

const directory = mkdtempSync(join(tmpdir(), "bank-"));
const { CARILLON_URL: url, CARILLON_TOKEN: token } = process.env;
const carillon = await (url ? open(url, token ? { token } : {}) : open({ data: join(directory, "node") }));
const partitions = ["fra/bank", "sin/bank"];
const bank = stateMachine<Command, Result>(carillon, { partitions });

/** Returns a function that stops the replica. */
async function serve(partition: string, file: string): Promise<() => Promise<void>> {
  const db = new DatabaseSync(join(directory, file));
  const replica = await bank.serve(partition, bankOn(db), { snapshotEvery: 100 });
  console.log(`${file} serves ${partition} from offset ${replica.offset}`);
  return () => replica.stop().then(() => db.close());
}

async function transfer(amount: number, from: string, to: string): Promise<boolean> {
  const command = { transfer: amount, from, to };
  // Transfers between regions run one at a time, so the last of many waits long.
  const results = await bank.call([partitionOf(from), partitionOf(to)], command, { timeoutMs: 120_000 });
  return results[partitionOf(from)] === true;
}

const stopFirst = await serve("fra/bank", "fra-1.db");
const stopSecond = await serve("fra/bank", "fra-2.db");
const others = [await serve("sin/bank", "sin-1.db"), await serve("sin/bank", "sin-2.db")];

await bank.call("fra/bank", { deposit: 1_000, to: "fra/ada" });
console.log("ada pays bob 300:", await transfer(300, "fra/ada", "sin/bob"));
console.log("bob pays ada 9000:", await transfer(9_000, "sin/bob", "fra/ada"));

await stopFirst();
console.log("fra-1.db is stopped, and misses 200 transfers");
await Promise.all(Array.from({ length: 200 }, () => transfer(1, "fra/ada", "sin/bob")));

others.push(await serve("fra/bank", "fra-1.db"));
await stopSecond();
console.log("fra-2.db is stopped. Totals:", JSON.stringify(await bank.call(partitions, { total: true })));

await Promise.all(others.map((stop) => stop()));
await carillon.close();
rmSync(directory, { recursive: true });
