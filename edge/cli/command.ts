/**
 * A command is a row in a table, from which parsing, help and "did you mean" suggestions are derived. Its
 * implementation is imported only when it runs, to keep startup fast.
 */
import { type DurationRange, readDuration } from "../../services/call/arguments/duration.ts";
import type { Runtime } from "../runtime.ts";
import type { Timers } from "../util/timer.ts";
import type { Output } from "./io/output.ts";
import type { System } from "./system.ts";

export interface Flag {
  /** Without the dashes. May contain a dot: `listen.http`. */
  readonly name: string;
  /** One letter. */
  readonly short?: string;
  /** Placeholder for the value in help texts. A flag without one is a switch, which takes no value. */
  readonly value?: string;
  /** May be given several times. */
  readonly many?: boolean;
  /** `--name=` gives an empty value; without this it is an error. */
  readonly maybeEmpty?: true;
  readonly help: string;
}

export interface Operand {
  readonly name: string;
  readonly help: string;
  readonly optional?: boolean;
  /** Takes all remaining words. */
  readonly many?: boolean;
}

export interface Command {
  /** `["kv", "put"]`. */
  readonly words: readonly string[];
  readonly summary: string;
  readonly operands?: readonly Operand[];
  readonly flags?: readonly Flag[];
  /** Advice for flags that it lacks, but that users know from similar commands. */
  readonly insteadOf?: Readonly<Record<string, string>>;
  /** Connects to a node, and therefore also accepts `--url`, `--token`, `--allow-http`, `--ca` and `--timeout`. */
  readonly client?: boolean;
  /** As typed, without `carillon `. A comment may follow after two spaces and `#`. */
  readonly examples: readonly string[];
  /** Paragraphs after the flags. */
  readonly notes?: readonly string[];
  /** Resolves to the exit code. */
  readonly run: (call: Call) => Promise<number>;
}

/** Exit codes, which tell a script why a command failed. */
export const exits = {
  fine: 0,
  failed: 1,
  usage: 2,
  notFound: 3,
  precondition: 4,
  unavailable: 5,
  unknown: 6,
  forbidden: 7,
  /** The cluster has removed this node, so starting it again does not help. */
  removed: 8,
  interrupted: 130,
} as const;

/** An invalid command line, with the command to try next. Exit code 2. */
export class UsageError extends Error {
  override readonly name = "UsageError";
  readonly next: string;

  constructor(message: string, next: string) {
    super(message);
    this.next = next;
  }
}

/** A parsed command line, its output, and the process that runs it. */
export class Call {
  readonly command: Command;
  readonly operands: readonly string[];
  readonly output: Output;
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly system: System;
  readonly #flags: ReadonlyMap<string, string | boolean | readonly string[]>;

  constructor(options: {
    readonly command: Command;
    readonly operands: readonly string[];
    readonly flags: ReadonlyMap<string, string | boolean | readonly string[]>;
    readonly output: Output;
    readonly environment: Readonly<Record<string, string | undefined>>;
    readonly system: System;
  }) {
    this.command = options.command;
    this.operands = options.operands;
    this.output = options.output;
    this.environment = options.environment;
    this.system = options.system;
    this.#flags = options.flags;
  }

  get runtime(): Runtime {
    return this.system.runtime;
  }

  get clock(): Timers {
    return this.runtime.clock;
  }

  /** Whether a switch was given. */
  on(name: string): boolean {
    return this.#flags.get(name) === true;
  }

  text(name: string): string | undefined {
    const value = this.#flags.get(name);
    return typeof value === "string" ? value : undefined;
  }

  all(name: string): readonly string[] {
    const value = this.#flags.get(name);
    return Array.isArray(value) ? value : [];
  }

  /** Returns an integer from `min` to `max`. */
  number(
    name: string,
    { min = 0, max = Number.MAX_SAFE_INTEGER }: { readonly min?: number; readonly max?: number } = {},
  ):
    | number
    | undefined {
    const text = this.text(name);
    if (text === undefined) return undefined;
    const value = /^\d+$/.test(text) ? Number(text) : NaN;
    if (!(value >= min && value <= max)) {
      const range = max === Number.MAX_SAFE_INTEGER ? `of at least ${min}` : `from ${min} to ${max}`;
      this.fail(`--${name} must be a whole number ${range}, not "${text}"`);
    }
    return value;
  }

  /** Parses `1500ms`, `2s` or `1h30m` into whole milliseconds. A number without a unit is in seconds. */
  duration(name: string, range: DurationRange = {}): number | undefined {
    const text = this.text(name);
    if (text === undefined) return undefined;
    const ms = readDuration(text, range);
    return typeof ms === "number" ? ms : this.fail(`--${name} ${ms.trouble}, not "${text}"`);
  }

  choice<const T extends string>(name: string, choices: readonly T[]): T | undefined {
    const text = this.text(name);
    if (text === undefined || choices.includes(text as T)) return text as T | undefined;
    this.fail(`--${name} must be ${choices.join(" or ")}, not "${text}"`);
  }

  fail(message: string): never {
    throw new UsageError(
      `Cannot run "carillon ${this.command.words.join(" ")}": ${message}`,
      `carillon ${this.command.words.join(" ")} --help`,
    );
  }
}
