/** One node of the example's cluster. It has a process of its own, so that you can kill it. */
import process from "node:process";
import { type NodeOptions, open } from "@carillon/carillon";

await open(JSON.parse(process.env.NODE_OPTIONS_JSON!) as NodeOptions);
// The pipe ends with demo.ts, however that exits.
process.stdin.on("end", () => process.exit()).resume();
