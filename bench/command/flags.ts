/** Declares, parses and documents the flags of a case. A usage error prints one message and exits with 2. */
import { statSync } from "node:fs";
import { tmpdir } from "node:os";
import { resolve } from "node:path";
import process from "node:process";
import { parseArgs } from "node:util";
import { didYouMean } from "../../edge/util/suggest.ts";
import { saveOnExit } from "../report/results.ts";
import { enterNamespace } from "../systems/namespace.ts";
import { type CaseName, cases } from "./cases.ts";

export interface Flag<T> {
  /** The placeholder in the help text; null for a flag without a value. */
  readonly value: string | null;
  /** Null hides the flag. */
  readonly help: string | null;
  readonly fallback?: Default | undefined;
  /** Replaces `fallback` with `--quick`. */
  readonly quick?: Default | undefined;
  /** Throws a message that completes "--name needs". */
  parse(text: string): T;
}

/** Written as on the command line. */
type Default = string | number;

/** A flag without a default is undefined unless it is given. */
interface FlagType<T> {
  (help: string): Flag<T | undefined>;
  (help: string, fallback: Default, quick?: Default): Flag<T>;
}

type Values<Flags> = { readonly [Name in keyof Flags]: Flags[Name] extends Flag<infer T> ? T : never };

export const durabilities = ["sync", "async", "memory"] as const;

function flagType<T>(value: string, parse: (text: string) => T): FlagType<T> {
  return (help: string, fallback?: Default, quick?: Default) => ({ value, help, fallback, quick, parse });
}

function listOf<T>(parse: (text: string) => T): (text: string) => T[] {
  return (text) => text.split(",").map((part) => parse(part));
}

function parseNumber(text: string): number {
  const value = text.trim() === "" ? NaN : Number(text);
  if (!Number.isFinite(value) || value < 0) throw new Error(`a non-negative number, not "${text}"`);
  return value;
}

function parseCount(text: string): number {
  const value = parseNumber(text);
  if (!Number.isSafeInteger(value)) throw new Error(`an integer, not "${text}"`);
  return value;
}

function oneOf<T extends string>(known: readonly T[]): (text: string) => T {
  return (text) => {
    const found = known.find((one) => one === text);
    if (found === undefined) throw new Error(`one of ${known.join(", ")}, not "${text}"`);
    return found;
  };
}

function toggle(help: string): Flag<boolean> {
  return { value: null, help, fallback: "false", parse: (text) => text === "true" };
}

function choice<const T extends string>(known: readonly T[], help: string, fallback: NoInfer<T>): Flag<T> {
  return { value: "NAME", help: `${help}: ${known.join(", ")}`, fallback, parse: oneOf(known) };
}

/** Selects all of `known` unless a default is given. */
function choices<const T extends string>(
  known: readonly T[],
  help: string,
  fallback?: string,
  quick?: string,
): Flag<T[]> {
  return {
    value: "NAME,…",
    help: fallback === undefined ? help : `${help}: ${known.join(", ")}`,
    fallback: fallback ?? known.join(","),
    quick,
    parse: listOf(oneOf(known)),
  };
}

function existingDirectory(text: string): string {
  if (statSync(text, { throwIfNoEntry: false })?.isDirectory()) return resolve(text);
  throw new Error(`an existing directory, not "${text}"`);
}

const path = flagType("PATH", resolve);
const internal: Flag<string | undefined> = { value: "TEXT", help: null, parse: String };

/** The flag types, followed by the flags that several cases share. */
export const flag = {
  toggle,
  choice,
  choices,
  number: flagType("N", parseNumber),
  numbers: flagType("N,…", listOf(parseNumber)),
  count: flagType("N", parseCount),
  counts: flagType("N,…", listOf(parseCount)),
  text: flagType("TEXT", String),
  words: flagType("TEXT,…", listOf(String)),
  path,
  paths: flagType("PATH,…", listOf(resolve)),
  /** Passed by a case to its own child process. */
  internal,
  quick: toggle("a short run with smaller defaults"),
  directory: flagType("PATH", existingDirectory)("where data directories are created", tmpdir()),
  storage: choice(durabilities, "durability mode", "sync"),
  binary: path("the executable (default: dist/carillon, rebuilt if it is out of date)"),
  hostNetwork: toggle("use the machine's loopback, instead of a network namespace with an MTU of 1 500"),
} as const;

/** A command line, and how to describe it. */
export interface Usage {
  readonly command: string;
  readonly summary: string;
  readonly args: readonly string[];
}

/** Returns the values of a case's flags, in the network in which the case is to run. */
export function parseFlags<Flags extends Record<string, Flag<unknown>>>(
  name: CaseName,
  flags: Flags,
  details = "",
): Values<Flags> {
  const usage = {
    command: `npm run bench -- ${name}`,
    summary: `${name}: ${cases[name]}`,
    args: process.argv.slice(process.argv[2] === name ? 3 : 2),
  };
  const save = toggle("also write the results as JSON to bench/results/");
  const values = parseCommand(usage, { ...flags, "host-network": flag.hostNetwork, save }, details);
  if (!values["host-network"]) enterNamespace();
  if (values.save) saveOnExit(name, values);
  return values as Values<Flags>;
}

/** Returns the values of the flags. With `--help`, prints the summary, `details` and the flags, and exits. */
export function parseCommand<Flags extends Record<string, Flag<unknown>>>(
  usage: Usage,
  flags: Flags,
  details: string,
): Values<Flags> {
  const all: Record<string, Flag<unknown>> = { ...flags, help: toggle("show this help") };
  const given = readArguments(usage, all);
  if (given["help"]) {
    console.log(helpOf(usage, all, details));
    process.exit(0);
  }
  const values = Object.fromEntries(
    Object.entries(all).map(([key, { fallback, quick, parse }]) => {
      const text = given[key] ?? (given["quick"] ? quick : undefined) ?? fallback;
      try {
        return [key, text === undefined ? undefined : parse(String(text))];
      } catch (error) {
        return usageError(`--${key} needs ${(error as Error).message}`);
      }
    }),
  );
  return values as Values<Flags>;
}

function readArguments(usage: Usage, flags: Record<string, Flag<unknown>>): Record<string, unknown> {
  const args = usage.args.map((word) => word === "-h" ? "--help" : word);
  const options = Object.fromEntries(
    Object.entries(flags).map((
      [key, { value }],
    ) => [key, { type: value === null ? "boolean" : "string" } as const]),
  );
  const advice = `\nList the flags with: ${usage.command} --help`;
  const known = Object.keys(flags).map((key) => `--${key}`);
  for (const word of args) {
    const key = word.split("=")[0]!;
    if (key.startsWith("--") && !known.includes(key)) {
      usageError(`unknown flag ${key}${didYouMean(key, known)}${advice}`);
    }
  }
  try {
    return parseArgs({ args, options }).values;
  } catch (error) {
    return usageError((error as Error).message + advice);
  }
}

function helpOf(usage: Usage, flags: Record<string, Flag<unknown>>, details: string): string {
  const rows = Object.entries(flags).flatMap(
    ([key, { value, help, fallback, quick }]): [string, string][] => {
      if (help === null) return [];
      if (value === null) return [[`--${key}`, help]];
      const short = quick === undefined ? "" : `; with --quick: ${quick}`;
      return [[
        `--${key} ${value}`,
        fallback === undefined ? help : `${help} (default: ${fallback}${short})`,
      ]];
    },
  );
  return [
    `Usage: ${usage.command} [flags]`,
    usage.summary,
    details,
    `Flags:\n${columns(rows)}`,
  ]
    .filter((part) => part !== "").join("\n\n");
}

/** Formats the two columns of a help text. */
export function columns(rows: readonly (readonly [string, string])[]): string {
  const width = Math.max(...rows.map(([left]) => left.length));
  return rows.map(([left, right]) => `  ${left.padEnd(width)}  ${right}`).join("\n");
}

export function usageError(message: string): never {
  console.error(`Cannot run the benchmark: ${message}`);
  return process.exit(2);
}
