/** Distributes tasks to worker processes. A seed that crashes or hangs its process is a failure like any other. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import process from "node:process";
import { sampleOf } from "../harness/outage/scheduling.ts";
import type { Target } from "./target.ts";
import type { Outcome, Task } from "./task.ts";

export const workerScript: string = join(import.meta.dir, "worker.ts");
export const fromSource: readonly string[] = [process.execPath, workerScript];

export interface Result extends Outcome {
  readonly task: Task;
  readonly cpuMs: number;
}

export interface Pool {
  /** Starts worker.ts, compiled or from source. */
  readonly command: readonly string[];
  readonly workers: number;
  readonly env?: Readonly<Record<string, string>>;
  /** Real time after which a seed counts as hung, without the time that it waits for a core. Default: five minutes. */
  readonly timeoutMs?: number;
  /** How long a process has waited for a core so far. Default: what Linux reports, and elsewhere 0. */
  readonly queuedMs?: (pid: number) => number;
}

export function* tasksOf(target: Target, from: number, seeds: number): Generator<Task> {
  for (let seed = from; seed < from + seeds; seed++) yield { target, seed };
}

/**
 * Passes results to `take` until it returns false. Tasks in progress are then finished and passed too, so that those
 * which have run are always a prefix.
 */
export async function runTasks(
  pool: Pool,
  tasks: Iterable<Task>,
  take: (result: Result) => boolean,
): Promise<void> {
  const waiting = tasks[Symbol.iterator]();
  let isStopped = false;
  const lane = async (): Promise<void> => {
    await using worker = new Worker(pool);
    for (let next = waiting.next(); !next.done && !isStopped; next = waiting.next()) {
      if (!take(await runExplained(worker, next.value))) isStopped = true;
    }
  };
  await Promise.all(Array.from({ length: pool.workers }, lane));
}

/** The recorded run has a new process, and nothing that happens to it changes the result. */
async function runExplained(worker: Worker, task: Task): Promise<Result> {
  const result = await worker.run(task);
  if (result.failure === null || task.records !== "failures" || isUnfinished(result)) return result;
  const { sections, digest, failure } = await worker.run({ ...task, records: "all" });
  if (digest === result.digest && failure?.message === result.failure.message) {
    return { ...result, ...sections && { sections } };
  }
  const difference = `The recorded run differs from the one that has failed: ${
    failure?.message ?? "it has no violation"
  }`;
  return { ...result, sections: [["The run is not deterministic", [difference]], ...sections ?? []] };
}

/** The machine may be the cause, for example by running out of memory, so such a seed must run again. */
export function isUnfinished({ failure }: Result): boolean {
  return failure?.check === "crash" || failure?.check === "hang";
}

class Worker {
  readonly #pool: Pool;
  #child: ChildProcess | null = null;

  constructor(pool: Pool) {
    this.#pool = pool;
  }

  run(task: Task): Promise<Result> {
    const { command: [program, ...args], env, timeoutMs = 300_000, queuedMs = queuedMsOf } = this.#pool;
    const child = this.#child ??= spawn(program!, args, {
      stdio: ["ignore", "inherit", "inherit", "ipc"],
      // A worker in an endless loop would not notice that its parent has gone.
      env: { ...process.env, ...env, BUN_FEATURE_FLAG_NO_ORPHANS: "1" },
    });
    return new Promise((resolve) => {
      const finish = (result: Result): void => {
        clearTimeout(timer);
        child.off("exit", onExit).off("message", finish);
        // A failed run may leave work behind, which must not disturb the next.
        resolve(result.failure === null ? result : this[Symbol.asyncDispose]().then(() => result));
      };
      const fail = (check: string, message: string): void =>
        finish({ task, failure: { check, message, stack: "" }, counts: {}, cpuMs: 0 });
      const onExit = (code: number | null, signal: string | null): void => {
        // Ctrl-C reaches the whole process group, and may end a worker first. The seed is not to blame.
        if (signal === "SIGINT" || signal === "SIGTERM") process.kill(process.pid, signal);
        else fail("crash", `its process ended with ${code ?? signal}`);
      };
      // A search has the lowest priority, so other work can keep it off the cores for minutes.
      const ownTimeMs = (): number => performance.now() - queuedMs(child.pid!);
      const deadlineMs = ownTimeMs() + timeoutMs;
      const onTimeout = (): void => {
        const remainingMs = deadlineMs - ownTimeMs();
        if (remainingMs > 0) timer = setTimeout(onTimeout, remainingMs);
        else fail("hang", `no result after ${timeoutMs / 1_000} s`);
      };
      let timer = setTimeout(onTimeout, timeoutMs);
      // A trace may wait for a pager.
      if (task.trace) clearTimeout(timer);
      child.on("exit", onExit).on("message", finish).send(task);
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const child = this.#child;
    this.#child = null;
    if (child === null || child.exitCode !== null || child.signalCode !== null) return;
    child.kill("SIGKILL");
    await once(child, "exit");
  }
}

function queuedMsOf(pid: number): number {
  return sampleOf(pid)?.queuedMs ?? 0;
}
