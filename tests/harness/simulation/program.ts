/** The program `carillon` as a simulated process: the real command line, with its streams and signals in memory. */
import process from "node:process";
import { run } from "../../../edge/cli/run.ts";
import type { System } from "../../../edge/cli/system.ts";
import type { Incarnation, Machine } from "../../world/machine.ts";
import type { Simulation } from "./simulation.ts";
// `kv revert` imports this after asking for its runtime, when virtual time would pass during the import.
import "../../../edge/cli/data/revert.ts";

export type Signal = "SIGKILL" | "SIGTERM" | "SIGINT" | "SIGHUP" | "SIGSTOP" | "SIGCONT";

/** What real and simulated processes have in common. */
export interface Child {
  readonly pid: number;
  readonly exitCode: number | null;
  readonly signalCode: string | number | null;
  /** Resolves to the exit code, or to 128 plus the number of the signal. */
  readonly exited: Promise<number>;
  kill(signal: Signal): void;
}

export interface ProgramOptions {
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Programs that run at the same time share it with each other and the test. */
  readonly cwd?: string | undefined;
  /** Default: a new one. */
  readonly machine?: Machine | undefined;
  /** All of its standard input. */
  readonly input?: Uint8Array | undefined;
  readonly onOutput: (stream: "stdout" | "stderr", bytes: Uint8Array) => void;
}

const numbers = { SIGHUP: 1, SIGINT: 2, SIGKILL: 9, SIGTERM: 15 } as const;
const utf8 = new TextEncoder();

export class SimulatedProgram implements Child {
  readonly exited: Promise<number>;
  exitCode: number | null = null;
  signalCode: string | null = null;
  readonly #simulation: Simulation;
  readonly #process: Incarnation;
  readonly #onStop = new Set<(signal: "SIGINT" | "SIGTERM") => void>();
  readonly #onHangup = new Set<(terminalClosed: boolean) => void>();

  constructor(simulation: Simulation, args: readonly string[], options: ProgramOptions) {
    this.#simulation = simulation;
    this.#process = (options.machine ?? simulation.machine()).begin();
    if (options.cwd !== undefined) this.#process.onEnd(enter(options.cwd));
    this.exited = new Promise((resolve) =>
      this.#process.onEnd(() => resolve(this.exitCode ?? 128 + numbers[this.signalCode as "SIGKILL"]))
    );
    const system = this.#system(options);
    void run(args, options.environment, system).then(system.exit);
  }

  get pid(): number {
    throw new Error("Cannot tell the pid of a simulated process: run this test in real time");
  }

  kill(signal: Signal): void {
    const { machine, alive } = this.#process;
    if (!alive) return;
    if (signal === "SIGSTOP") return void (machine.paused = true);
    if (signal === "SIGCONT") return machine.resume();
    const handlers = signal === "SIGKILL"
      ? []
      : signal === "SIGHUP"
      ? [...this.#onHangup].map((handle) => () => handle(false))
      : [...this.#onStop].map((handle) => () => handle(signal));
    for (const handle of handlers) this.#process.after(0, handle);
    if (handlers.length > 0) return;
    this.signalCode = signal;
    this.#simulation.kill(machine);
  }

  #system({ input, onOutput }: ProgramOptions): System {
    const runtime = this.#simulation.runtimeOf(this.#process);
    // A command first imports its code, which takes real time. That has ended when it asks for its runtime.
    const release = this.#simulation.time.hold();
    this.#process.onEnd(release);
    return {
      get runtime() {
        release();
        return runtime;
      },
      write: (stream, data) => {
        if (this.#process.alive) onOutput(stream, typeof data === "string" ? utf8.encode(data) : data);
        return Promise.resolve();
      },
      async *inputChunks() {
        if (input !== undefined) yield input;
      },
      isTerminal: () => false,
      columns: () => 100,
      onOutputLost: () => {},
      onInputEnd: () => {},
      onSignals: (handle) => listen(this.#onStop, handle),
      onHangup: (handle) => listen(this.#onHangup, handle),
      exit: (code) => {
        if (!this.#process.alive) return;
        this.exitCode = code;
        this.#simulation.kill(this.#process.machine);
      },
    };
  }
}

function listen<T>(handlers: Set<T>, handle: T): () => void {
  handlers.add(handle);
  return () => void handlers.delete(handle);
}

const home = process.cwd();
/** The working directories of the programs that run. The newest applies. */
const entered = new Set<{ readonly directory: string }>();

function enter(directory: string): () => void {
  const entry = { directory };
  process.chdir(directory);
  entered.add(entry);
  return () => {
    entered.delete(entry);
    process.chdir([...entered].at(-1)?.directory ?? home);
  };
}
