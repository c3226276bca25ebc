/** A worker process: it receives tasks, and returns their outcomes. This is the program that is compiled. */
import process from "node:process";
import { runTask } from "./simulators.ts";
import type { Task } from "./task.ts";
import type { Result } from "./workers.ts";

process.on("disconnect", () => process.exit(0));
process.on("message", async (message) => {
  const task = message as Task;
  const before = process.cpuUsage();
  const outcome = await runTask(task);
  const { user, system } = process.cpuUsage(before);
  process.send!({ task, ...outcome, cpuMs: (user + system) / 1_000 } satisfies Result);
});
