/** The schemas of configuration values. Unlike those of credentials, their errors show the value. */
import { CarillonError } from "../../core/errors.ts";
import { parseDuration } from "../../services/call/arguments/duration.ts";
import {
  among,
  closed,
  integer,
  list,
  number,
  parse,
  prepared,
  refined,
  reject,
  rule,
  type Schema,
  wellFormed,
} from "../util/schema.ts";
import { didYouMean } from "../util/suggest.ts";

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** `what` completes "Cannot use …": the setting and the problem. */
export function refuse(what: string, cause?: unknown): never {
  throw new CarillonError("config", `Cannot use ${what}`, { cause });
}

/** Throws CarillonError `config`. */
export function read<T>(schema: Schema<T>, value: unknown, place: string): T {
  return parse(schema, value, place, "config");
}

export type Table = Readonly<Record<string, unknown>>;

export function asTable(value: unknown, place: string): Table {
  if (typeof value !== "object" || value === null || Array.isArray(value)) {
    refuse(`${place}: it must be a table`);
  }
  return value as Table;
}

/** Unknown keys are errors: a misspelt setting that is silently ignored is found in production. */
export const table = closed("a table", unknownKey);

/** For a table whose values are read later. */
export function onlyKeys(given: Table, known: readonly string[], place: string): void {
  const key = Object.keys(given).find((key) => !known.includes(key));
  if (key !== undefined) refuse(`${place}: ${unknownKey(key, known)}`);
}

function unknownKey(key: string, known: readonly string[]): string {
  return `unknown key "${key}"${didYouMean(key, known) || `; valid keys are ${known.join(", ")}`}`;
}

/** Completes "it must be …" with the invalid value. */
export function insteadOfValue(expected: string): (value: unknown) => string {
  return (value) => `${expected}, not ${typeof value === "number" ? value : JSON.stringify(value)}`;
}

export const name = rule(insteadOfValue("a non-empty string"), wellFormed, (value) => value !== "");
export const names = rule(insteadOfValue("a list of names"), list(name));

/** Flags and variables have only text. */
export function orDigits<T>(schema: Schema<T>): Schema<T> {
  return prepared(
    (value) =>
      typeof value === "string" && value.trim() !== "" && Number.isFinite(Number(value))
        ? Number(value)
        : value,
    schema,
  );
}

export const anyNumber = orDigits(rule(insteadOfValue("a number"), number, Number.isFinite));

/** A number of milliseconds, or a duration with a unit. */
export const millis = prepared(
  (value) => (typeof value === "string" ? parseDuration(value, "ms") : null) ?? value,
  anyNumber,
);

export function between(min: number, max: number, noun = "a whole number"): Schema<number> {
  return integer(min, max, insteadOfValue(`${noun} from ${min} to ${max}`));
}

export function choice<const T extends readonly string[]>(...words: T): Schema<T[number]> {
  const expected = insteadOfValue(words.map((word) => `"${word}"`).join(" or "));
  return among(
    words,
    (value) => `${expected(value)}${typeof value === "string" ? didYouMean(value, words) : ""}`,
  );
}

/** `host:port`, `[::1]:port`, `:port` (all interfaces) or a bare port (loopback). */
export const address: Schema<Address> = refined(
  prepared((value) => typeof value === "number" ? String(value) : value, name),
  (text) => {
    const match = /^(?:\[([0-9a-fA-F:.]+)\]|([^:\s\[\]]*)):(\d{1,5})$/.exec(text) ??
      /^()()(\d{1,5})$/.exec(text);
    const port = Number(match?.[3]);
    if (match === null || port > 65_535) reject(`it must be host:port, not ${JSON.stringify(text)}`);
    return { host: match[1] || match[2] || (text.startsWith(":") ? "::" : "127.0.0.1"), port };
  },
);

/** A shell replaces `~/` only at the beginning of a word: not in `--data=~/x`, nor in a file. */
export function fromHome(path: string, home: string | undefined): string {
  return home !== undefined && /^~(\/|$)/.test(path) ? `${home.replace(/\/+$/, "")}${path.slice(1)}` : path;
}

export function formatAddress({ host, port }: Address): string {
  return `${host.includes(":") ? `[${host}]` : host}:${port}`;
}

/** Only this machine can connect. */
export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || /^127\.\d+\.\d+\.\d+$/.test(host);
}
