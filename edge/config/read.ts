/** Parses and validates configuration values. Invalid ones throw CarillonError `config`. */
import { CarillonError } from "../../core/errors.ts";
import { parseDuration } from "../../services/call/duration.ts";
import { didYouMean } from "../suggest.ts";

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** `what` completes "Cannot use …": the setting and the problem. */
export function refuse(what: string, cause?: unknown): never {
  throw new CarillonError("config", `Cannot use ${what}`, { cause });
}

export type Table = Readonly<Record<string, unknown>>;

export function asTable(value: unknown, place: string): Table {
  if (typeof value !== "object" || value === null || Array.isArray(value)) {
    refuse(`${place}: it must be a table`);
  }
  return value as Table;
}

/** Unknown keys are errors: a misspelt setting that is silently ignored is found in production. */
export function onlyKeys(table: Table, known: readonly string[], place: string): void {
  for (const key of Object.keys(table)) {
    if (!known.includes(key)) {
      refuse(
        `${place}: unknown key "${key}"${didYouMean(key, known) || `; valid keys are ${known.join(", ")}`}`,
      );
    }
  }
}

export function asText(value: unknown, place: string): string {
  if (typeof value !== "string" || value === "") {
    refuse(`${place}: it must be a non-empty string, not ${JSON.stringify(value)}`);
  }
  return value;
}

export function asNumber(value: unknown, place: string): number {
  const number = typeof value === "string" && value.trim() !== "" ? Number(value) : value;
  if (typeof number !== "number" || !Number.isFinite(number)) {
    refuse(`${place}: it must be a number, not ${JSON.stringify(value)}`);
  }
  return number;
}

/** A number of milliseconds, or a duration with a unit. */
export function asMillis(value: unknown, place: string): number {
  return (typeof value === "string" ? parseDuration(value, "ms") : null) ?? asNumber(value, place);
}

const mtuBytesMin = 1_200;
const mtuBytesLimit = 65_507;

export function asMtu(bytes: number, place: string): number {
  if (Number.isInteger(bytes) && bytes >= mtuBytesMin && bytes <= mtuBytesLimit) return bytes;
  refuse(
    `${place}: it must be a whole number of bytes from ${mtuBytesMin} to ${mtuBytesLimit}, not ${bytes}`,
  );
}

export function asTexts(value: unknown, place: string): readonly string[] {
  if (!Array.isArray(value)) refuse(`${place}: it must be a list of names, not ${JSON.stringify(value)}`);
  return value.map((item, index) => asText(item, `${place}[${index}]`));
}

export function asChoice(value: unknown, choices: readonly string[], place: string): string {
  if (typeof value === "string" && choices.includes(value)) return value;
  const hint = typeof value === "string" ? didYouMean(value, choices) : "";
  refuse(
    `${place}: it must be ${choices.map((choice) => `"${choice}"`).join(" or ")}, not ${
      JSON.stringify(value)
    }${hint}`,
  );
}

/** `host:port`, `[::1]:port`, `:port` (all interfaces) or a bare port (loopback). */
export function asAddress(value: unknown, place: string): Address {
  const text = typeof value === "number" ? String(value) : asText(value, place);
  const match = /^(?:\[([0-9a-fA-F:.]+)\]|([^:\s\[\]]*)):(\d{1,5})$/.exec(text) ??
    /^()()(\d{1,5})$/.exec(text);
  const port = Number(match?.[3]);
  if (match === null || port > 65_535) refuse(`${place}: it must be host:port, not ${JSON.stringify(value)}`);
  const host = match[1] || match[2] || (text.startsWith(":") ? "::" : "127.0.0.1");
  return { host, port };
}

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
