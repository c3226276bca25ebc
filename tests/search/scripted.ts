/** A worker that stands in for the simulators in tests of the search. */
import process from "node:process";
import type { Pool } from "./workers.ts";

/** `change` is code that may alter `result`, given `seed`. */
export function scripted(change = ""): Pool {
  const code = `process.on("message", (task) => {
    const { seed } = task;
    const result = { task, failure: null, digest: "0", counts: { calls: 1, "marks: a: b": 1 }, cpuMs: 1 };
    ${change};
    process.send(result);
  })`;
  return { command: [process.execPath, "--eval", code], workers: 2 };
}
