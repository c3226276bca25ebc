/**
 * An application that runs until SIGTERM: in each region it writes numbered keys and reads them back, and it pays between two
 * regions. It prints one line of JSON for each acknowledged write and for each failure.
 */
import process from "node:process";
import { open } from "../../../mod.ts";
import { elapse } from "../../harness/until.ts";

const { CARILLON_URL = "", CARILLON_TOKEN = "", CARILLON_CA = "" } = process.env;
const carillon = await open(CARILLON_URL.split(","), { token: CARILLON_TOKEN, ca: CARILLON_CA });
let isStopping = false;
process.on("SIGTERM", () => isStopping = true);

async function repeat(pauseMs: number, write: (number: number) => Promise<readonly string[]>): Promise<void> {
  for (let number = 0; !isStopping; number++) {
    try {
      console.log(JSON.stringify({ keys: await write(number), atMs: Date.now() }));
    } catch (error) {
      console.log(JSON.stringify({ failure: String(error), atMs: Date.now() }));
    }
    await elapse(pauseMs, "the load is paced");
  }
}

const options = { timeoutMs: 30_000 };

await Promise.all([
  ...["fra/", "iad/", "sin/", "tenant/42/", "global/"].map((prefix) =>
    repeat(100, async (number) => {
      const key = `${prefix}put/${number}`;
      await carillon.kv.put(key, key, { ...options, idempotencyKey: key });
      const read = (await carillon.kv.get(key, options))?.text();
      if (read !== key) throw new Error(`${key} was written, but reads as ${read}`);
      return [key];
    })
  ),
  repeat(200, async (number) => {
    const [from, to] = [`fra/paid/${number}`, `sin/paid/${number}`];
    await carillon.txn().put(from, from).put(to, to).commit({ ...options, idempotencyKey: from });
    return [from, to];
  }),
]);
await carillon.close();
