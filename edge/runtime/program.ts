/**
 * Runs a user's program for `lock` and `queue work`, with the signals and exit codes of `flock` and `timeout`. The
 * program counts as ended only when everything that it started has ended too.
 *
 * On a terminal it stays in our process group, so that prompts, Ctrl-C and Ctrl-Z work. Elsewhere it gets a session
 * of its own. See docs/design/releases.md.
 */
import { spawn } from "node:child_process";
import { constants } from "node:os";
import process from "node:process";
import { ProcessFamily, startWatchdog } from "./process_family.ts";
import { ignoresHangup, ownProcess } from "./process_table.ts";

export type StopSignal = "SIGINT" | "SIGTERM" | "SIGHUP" | "SIGQUIT";

export interface ProgramOptions {
  /** Added to our environment. Undefined removes a variable. */
  readonly variables?: Readonly<Record<string, string | undefined>>;
  /** Its standard input. Default: ours. */
  readonly input?: Uint8Array;
  /** Time between the request to stop and SIGKILL. Default 10 s. */
  readonly killAfterMs?: number | undefined;
}

export interface ProgramEnd {
  /** As a shell reports it: the exit code, 128 + the signal's number, 126 if it cannot be run, 127 if it is not found. */
  readonly status: number;
  /** The signal that ended it. */
  readonly signal: string | null;
  /** Why it could not be started; null if it was. */
  readonly startError: string | null;
  /** It exited without being asked to, and left processes running, which were then stopped. */
  readonly leftProcesses: boolean;
}

export interface Program {
  /** Resolves when the program and all its processes have ended. */
  readonly ended: Promise<ProgramEnd>;
  /** Sends the signal to all its processes, and SIGKILL to those that still run after `killAfterMs`. */
  stop(signal?: StopSignal, killAfterMs?: number): void;
}

const killAfterMsDefault = 10_000;
export const killAfterRange = { maxMs: 7 * 86_400_000 } as const;
/** The grace period for processes that outlive the program, such as a `tee` of its output. */
const lingerMs = 1_000;
const pollMs = 20;
/** Read before a handler replaces it. */
const underNohup: boolean = ignoresHangup();
let hasTerminal: boolean | undefined;

/** Never throws: a failure to start the program is reported through `ended`. */
export function startProgram(command: readonly [string, ...string[]], options: ProgramOptions = {}): Program {
  return new RunningProgram(command, options);
}

/**
 * Calls back on the signals that ask this process to stop, until the returned function is called. `fromKeyboard`:
 * it is taken for Ctrl-C or Ctrl-\, which the terminal has sent to the programs too.
 */
export function onStopSignals(callback: (signal: StopSignal, fromKeyboard: boolean) => void): () => void {
  const signals: StopSignal[] = ["SIGINT", "SIGTERM"];
  if (!underNohup) signals.push("SIGHUP");
  if (process.platform !== "win32") signals.push("SIGQUIT");
  const removals = signals.map((signal) => {
    const listen = (): void =>
      callback(signal, (signal === "SIGINT" || signal === "SIGQUIT") && inForeground());
    process.on(signal, listen);
    return () => process.off(signal, listen);
  });
  return () => removals.forEach((remove) => remove());
}

/** The exit status of a process that this signal has ended. */
export function statusOf(signal: string): number {
  return 128 + ((constants.signals as Record<string, number>)[signal] ?? 0);
}

/** Ends this process by SIGINT, if no handler is left. Only then does a shell script stop after Ctrl-C. */
export async function endByInterrupt(): Promise<void> {
  if (process.platform === "win32") return;
  process.kill(process.pid, "SIGINT");
  await new Promise((resolve) => setTimeout(resolve, pollMs));
}

function sharesTerminal(): boolean {
  return hasTerminal ??= process.platform === "win32" || !underNohup && (ownProcess()?.foreground ?? 0) > 0;
}

function inForeground(): boolean {
  const own = ownProcess();
  return sharesTerminal() && own?.foreground === own?.group;
}

class RunningProgram implements Program {
  readonly ended: Promise<ProgramEnd>;
  readonly #killAfterMs: number;
  readonly #timers: ReturnType<typeof setTimeout>[] = [];
  #family: ProcessFamily | null = null;
  readonly #sent = new Set<string>();

  constructor(command: readonly [string, ...string[]], options: ProgramOptions) {
    this.#killAfterMs = options.killAfterMs ?? killAfterMsDefault;
    this.ended = this.#run(command, options).finally(() => {
      for (const timer of this.#timers) clearTimeout(timer);
      this.#family?.forget();
      this.#family = null;
    });
  }

  stop(signal: StopSignal = "SIGTERM", killAfterMs: number = this.#killAfterMs): void {
    if (this.#family === null) return;
    this.#send(signal);
    const ms = Math.min(killAfterMs, killAfterRange.maxMs);
    this.#timers.push(
      setTimeout(() => this.#terminate(), ms / 2),
      setTimeout(() => this.#send("SIGKILL"), ms),
    );
  }

  #send(signal: string): void {
    this.#sent.add(signal);
    this.#family?.signal(signal);
  }

  /** For processes that ignore the first signal. A second SIGTERM could interrupt their clean-up. */
  #terminate(): void {
    if (!this.#sent.has("SIGTERM")) this.#send("SIGTERM");
  }

  async #run(command: readonly [string, ...string[]], options: ProgramOptions): Promise<ProgramEnd> {
    let exit = await this.#spawn(command, options);
    // As execvp does, which not every runtime uses: a file without a #! line is a shell script.
    if (exit instanceof Error && codeOf(exit) === "ENOEXEC" && this.#sent.size === 0) {
      exit = await this.#spawn(["/bin/sh", "-c", 'exec "$0" "$@"', ...command], options);
    }
    if (exit instanceof Error) return notStarted(exit);
    const leftProcesses = await this.#endTheRest();
    const signal = typeof exit === "string" ? exit : null;
    return {
      status: typeof exit === "string" ? statusOf(exit) : exit,
      signal,
      startError: null,
      leftProcesses,
    };
  }

  /** Resolves to the exit code, the name of the signal, or the reason why it did not start. */
  #spawn(
    [program, ...args]: readonly [string, ...string[]],
    { variables, input }: ProgramOptions,
  ): Promise<number | string | Error> {
    return new Promise<number | string | Error>((resolve) => {
      startWatchdog();
      const mark = sharesTerminal() ? crypto.randomUUID() : null;
      // The marks of outer commands stay, so that they find these processes too.
      const marks = mark === null ? {} : { _CARILLON_RUN: `${process.env["_CARILLON_RUN"] ?? ""}:${mark}` };
      const child = spawn(program, args, {
        stdio: [input === undefined ? "inherit" : "pipe", "inherit", "inherit"],
        env: { ...process.env, ...variables, ...marks },
        detached: mark === null,
      });
      child.once("error", resolve);
      child.once("exit", (code, signal) => resolve(signal ?? code ?? 1));
      if (!child.pid) return;
      this.#family = new ProcessFamily(child.pid, mark);
      // A program need not read its input.
      child.stdin?.on("error", () => {});
      child.stdin?.end(input);
    }).catch((error: Error) => error);
  }

  /** Waits for the processes that outlive the program. True if they had to be stopped for that reason alone. */
  async #endTheRest(): Promise<boolean> {
    const family = this.#family!;
    const lingerUntil = performance.now() + lingerMs;
    let left = false;
    while (family.isRunning()) {
      if (this.#sent.has("SIGKILL")) family.signal("SIGKILL");
      else if (this.#sent.size > 0) this.#terminate();
      else if (performance.now() >= lingerUntil) {
        left = true;
        this.stop();
      }
      await new Promise((resolve) => setTimeout(resolve, pollMs));
    }
    return left;
  }
}

function codeOf(error: Error): string | undefined {
  return (error as { code?: string }).code;
}

function notStarted(error: Error): ProgramEnd {
  const code = codeOf(error);
  const startError = code === "ENOENT"
    ? "there is no such program, or the interpreter in its #! line is missing"
    : code === "EACCES"
    ? "it is not an executable file"
    : error.message;
  return { status: code === "ENOENT" ? 127 : 126, signal: null, startError, leftProcesses: false };
}
