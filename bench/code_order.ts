/** `npm run code-order`: records which functions a node runs under the loads of `compare`, for the layout of the executable. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { codeOrderFile, compilerFlags, isAheadOfTime, withoutMarksFlag } from "../tools/compiler.ts";
import { run } from "../tools/release/run.ts";
import { measureTogether } from "./compare/together.ts";
import { layouts, workloads } from "./compare/workloads.ts";

const secondsPerLoad = 1;

if (!isAheadOfTime()) throw new Error("Cannot record the code order: run this on Linux x64 with glibc");

await using cleanUp = new AsyncDisposableStack();
const scratch = mkdtempSync(join(tmpdir(), "carillon-order-"));
cleanUp.defer(() => rmSync(scratch, { recursive: true, force: true }));

const recorder = join(scratch, "carillon");
const flags = [...compilerFlags(), "--aot-record-order", withoutMarksFlag, `--outfile=${recorder}`];
await run([process.execPath, "build", "edge/main.ts", ...flags], { cwd: join(import.meta.dir, "..") });

// Each process replaces %p with its id.
process.env["BUN_AOT_ORDER_OUT"] = join(scratch, "order-%p");
const lists = (await runLoads()).map((pid) => readFileSync(join(scratch, `order-${pid}`), "utf8"));
// The nodes run nearly the same code, and the one that has run most is taken.
writeFileSync(codeOrderFile, lists.reduce((longest, list) => list.length > longest.length ? list : longest));
console.log("tools/code_order.txt");

/** Returns the ids of the nodes' processes, which have ended by then. */
async function runLoads(): Promise<readonly number[]> {
  await using nodes = new AsyncDisposableStack();
  const stage = await layouts.region(recorder, scratch, nodes);
  for (const workload of Object.values(workloads)) {
    if (workload.layout === "region") await measureTogether([stage], workload, secondsPerLoad);
  }
  return stage.pids;
}
