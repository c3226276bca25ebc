/**
 * An application that runs until it is killed. In each region it writes numbered keys, reads them back, and rereads earlier ones.
 * It also pays between two regions. It prints one line of JSON for each acknowledged write, missing key and failure.
 */
import process from "node:process";
import { open } from "../../../mod.ts";
import { elapse } from "../../harness/until.ts";

export interface Observation {
  readonly prefix: string;
  readonly atMs: number;
  readonly written?: readonly string[];
  readonly absent?: string;
  readonly failure?: string;
}

const { CARILLON_URL = "", CARILLON_TOKEN = "", CARILLON_CA = "" } = process.env;
const carillon = await open(CARILLON_URL.split(","), { token: CARILLON_TOKEN, ca: CARILLON_CA });
const options = { timeoutMs: 30_000 };

function report(prefix: string, what: Partial<Observation>): void {
  console.log(JSON.stringify({ prefix, ...what, atMs: Date.now() }));
}

async function repeat(prefix: string, act: (number: number) => Promise<void>): Promise<never> {
  for (let number = 0;; number++) {
    await act(number).catch((error) => report(prefix, { failure: String(error) }));
    await elapse(500, "the load is paced");
  }
}

for (const prefix of ["fra/", "iad/", "sin/", "tenant/42/", "global/"]) {
  const written: string[] = [];
  const read = async (key: string, timeoutMs: number): Promise<void> => {
    if ((await carillon.kv.get(key, { timeoutMs }))?.text() !== key) report(prefix, { absent: key });
  };
  void repeat(prefix, async (number) => {
    const key = `${prefix}put/${number}`;
    await carillon.kv.put(key, key, { ...options, idempotencyKey: key });
    written.push(key);
    report(prefix, { written: [key] });
    await read(key, options.timeoutMs);
  });
  // Impatient, so that no back-off sleeps through a moment in which empty data is served.
  void repeat(prefix, async (number) => {
    if (written.length > 0) await read(written[number * 7_919 % written.length]!, 500).catch(() => {});
  });
}

await repeat("payments", async (number) => {
  const [from, to] = [`fra/paid/${number}`, `sin/paid/${number}`];
  await carillon.txn().put(from, from).put(to, to).commit({ ...options, idempotencyKey: from });
  report("payments", { written: [from, to] });
});
