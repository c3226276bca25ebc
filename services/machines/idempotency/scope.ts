/**
 * The scope of an idempotency record: the keys and logs of its command in this group. A move takes along only the records
 * whose scope it touches (docs/design/services.md).
 *
 * Each replica derives the scope from the command. Hashes of keys would be smaller, but cannot be matched with a range.
 * An index of all scopes would slow every write, so a move skips runs by their summaries instead.
 *
 *   scope: for each part: result u16 · from · to (empty for a single key or log)
 *   name:  bytes shared with the preceding `from` u8 · length of the rest u8 · rest
 *
 * Names are those of claims: "k" and a key, or "l" and a log's stored name.
 */
import { type KeyRange, prefixEnd } from "../keys.ts";
import { RangeSet } from "../sorted_ranges.ts";
import type { IdempotencyRecord } from "./record.ts";

export interface ScopePart {
  readonly from: string;
  /** Exclusive. Null for `from` alone. */
  readonly to: string | null;
  /** The number of the transaction's operation, unless it is a check. */
  readonly result?: number;
}

/** Returns what to keep of a part: itself, a narrower one, or null. */
export type ScopeFilter = (part: ScopePart) => ScopePart | null;

/** Selects the parts that belong to some keys or logs. */
export type DataFilter = ScopeFilter & {
  /** It rejects all other names. */
  readonly names: KeyRange;
};

/** What the names of keys may take in one record, and all names in a summary. */
const scopeBytesMax = 8 << 10;
const summaryBytesMax = 3 << 10;
/** The most that a part takes besides its names. */
const partBytes = 7;

/** A longer name is widened to all that begin like it. */
const nameBytesMax = 255;
const noResult = 0xffff;
const checksMax = 8;

/**
 * Joins many checks into a few ranges, since they would outweigh the rest of the record. The gaps stay where neighbours have
 * the least in common, which is between tenants.
 */
export function withFewChecks(parts: readonly ScopePart[]): readonly ScopePart[] {
  const isCheck = ({ result, to }: ScopePart): boolean => result === undefined && to === null;
  const names = parts.filter(isCheck).map(({ from }) => from).sort();
  if (names.length <= checksMax) return parts;
  const starts = names.map((name, at) => ({ at, shared: sharedBytes(name, names[at - 1] ?? "") }))
    .sort((a, b) => a.shared - b.shared).slice(0, checksMax).map(({ at }) => at).sort((a, b) => a - b);
  return [
    ...starts.map((at, index) => ({
      from: names[at]!,
      to: `${names[(starts[index + 1] ?? names.length) - 1]}\0`,
    })),
    ...parts.filter((part) => !isCheck(part)),
  ];
}

export function encodeScope(parts: readonly ScopePart[]): string {
  const pieces: string[] = [];
  let previous = "";
  for (const part of parts) {
    const { from, to, result = noResult } = widened(part, nameBytesMax);
    pieces.push(
      String.fromCharCode(result & 0xff, result >>> 8),
      encodeName(from, previous),
      encodeName(to ?? "", from),
    );
    previous = from;
  }
  // Unlike a concatenation, this retains none of the pieces.
  return pieces.join("");
}

/** Cuts the part's names to this length, so that it covers at least what it did. */
function widened(part: ScopePart, length: number): ScopePart {
  const last = part.to ?? part.from;
  if (part.from.length <= length && last.length <= length) return part;
  return {
    ...part,
    from: part.from.slice(0, length),
    to: last.length > length ? prefixEnd(last.slice(0, length))! : part.to,
  };
}

/** Cuts the keys of a large scope. Names of logs stay whole, because moves select logs by name. */
export function bounded(scope: string): string {
  if (scope.length <= scopeBytesMax) return scope;
  const parts = decodeScope(scope);
  const keys = parts.filter((part) => !isLog(part));
  const logs = encodeScope(parts.filter(isLog));
  if (scope.length - logs.length <= scopeBytesMax + partBytes * keys.length) return scope;
  return encodeScope(shortened(keys, scopeBytesMax, 0)) + logs;
}

/** Sorts the parts, and cuts them to the greatest length at which their names fit. Each distinct one takes `extraBytes` more. */
function shortened(parts: readonly ScopePart[], bytesMax: number, extraBytes: number): ScopePart[] {
  const sorted = parts.toSorted((a, b) => a.from < b.from ? -1 : a.from > b.from ? 1 : 0);
  // By offset in a name: how the number of names that store this byte changes, and how many parts first differ there.
  const [changes, distinct] = [new Int32Array(nameBytesMax + 2), new Int32Array(nameBytesMax + 2)];
  const count = (name: string, previous: string): number => {
    const shared = sharedBytes(name, previous);
    changes[shared]!++;
    changes[name.length]!--;
    return shared;
  };
  sorted.forEach(({ from, to }, at) => {
    distinct[count(from, sorted[at - 1]?.from ?? "")]!++;
    if (to !== null) count(to, from);
  });
  let length = 0;
  for (let names = 0, bytes = 0; length < nameBytesMax; length++) {
    bytes += (names += changes[length]!) + extraBytes * distinct[length]!;
    if (bytes > bytesMax) break;
  }
  return sorted.map((part) => widened(part, Math.max(length, 1)));
}

function isLog({ from }: ScopePart): boolean {
  return from[0] === "l";
}

function sharedBytes(name: string, previous: string): number {
  let shared = 0;
  while (shared < previous.length && name[shared] === previous[shared]) shared++;
  return shared;
}

function encodeName(name: string, previous: string): string {
  const shared = sharedBytes(name, previous);
  return String.fromCharCode(shared, name.length - shared) + name.slice(shared);
}

function decodeScope(scope: string): ScopePart[] {
  const parts: ScopePart[] = [];
  let [at, from] = [0, ""];
  const name = (): string => {
    const [shared, length] = [scope.charCodeAt(at), scope.charCodeAt(at + 1)];
    return from.slice(0, shared) + scope.slice(at + 2, at += 2 + length);
  };
  while (at < scope.length) {
    const result = scope.charCodeAt(at++) | scope.charCodeAt(at++) << 8;
    from = name();
    parts.push({ from, to: name() || null, result });
  }
  return parts;
}

/** The record without the names and results that the filter rejects; null if nothing is left. One without a scope stays whole. */
export function narrowed<Kept extends IdempotencyRecord>(record: Kept, filter: ScopeFilter): Kept | null {
  if (record.scope === undefined) return record;
  const all = decodeScope(record.scope);
  const parts = all.map(filter).filter((part) => part !== null);
  if (parts.length === 0) return null;
  if (all.every((part, index) => part === parts[index])) return record;
  return { ...record, scope: encodeScope(parts), outcome: outcomeOf(parts, record.outcome) };
}

/** Only the outcome of a transaction, which is JSON, has values. A retry collects the results of all its groups. */
function outcomeOf(parts: readonly ScopePart[], outcome: string): string {
  if (outcome[0] !== "{") return outcome;
  const whole = JSON.parse(outcome) as { done?: readonly { kind: string; number: number; part?: object }[] };
  // A range deletion of a release before 0.2.0 would be counted once for each different outcome that has it.
  if (whole.done === undefined || whole.done.some(({ kind, part }) => kind === "erase" && !part)) {
    return outcome;
  }
  const results = new Set(parts.map(({ result }) => result));
  return JSON.stringify({ ...whole, done: whole.done.filter(({ number }) => results.has(number)) });
}

export function amongKeys(keys: KeyRange): DataFilter {
  const [from, to] = [`k${keys.from}`, keys.to === null ? "l" : `k${keys.to}`];
  const filter: ScopeFilter = (part) => {
    if (part.from >= to || (part.to === null ? part.from < from : part.to <= from)) return null;
    if (part.to === null || part.from >= from && part.to <= to) return part;
    return { ...part, from: part.from > from ? part.from : from, to: part.to < to ? part.to : to };
  };
  return Object.assign(filter, { names: { from, to } });
}

/** `isMeant` gets a stored name. */
export function amongLogs(isMeant: (name: string) => boolean): DataFilter {
  const filter: ScopeFilter = (part) => part.from[0] === "l" && isMeant(part.from.slice(1)) ? part : null;
  return Object.assign(filter, { names: { from: "l", to: "m" } });
}

/** Keeps the parts that `filter` does not cover completely. */
export function except(filter: ScopeFilter): ScopeFilter {
  return (part) => filter(part) === part ? null : part;
}

export function isWithin(scope: string, data: DataFilter): boolean {
  return decodeScope(scope).every((part) => data(part) === part);
}

/** One scope with each name of these once. */
export function namesOf(scopes: readonly string[]): string {
  return encodeScope([
    ...new Map(scopes.flatMap(decodeScope).map(({ from, to }) => [`${from} ${to}`, { from, to }])).values(),
  ]);
}

/** A short scope that covers all of these, so that a move of other data can skip their records. A missing one may be any. */
export function summarized(scopes: readonly (string | undefined)[]): string {
  const parts = scopes.flatMap((scope) =>
    scope === undefined ? [{ from: "k", to: "m" }] : decodeScope(scope)
  );
  const merged = (parts: readonly ScopePart[]): readonly KeyRange[] =>
    new RangeSet(parts.map(({ from, to }) => ({ from, to: to ?? `${from}\0` }))).ranges;
  return encodeScope(merged(shortened(merged(parts), summaryBytesMax, partBytes)));
}

/** False if the scope has no name of the data. */
export function mayHave(scope: string, { names }: DataFilter): boolean {
  return decodeScope(scope).some(({ from, to }) =>
    from < names.to! && (to === null ? from >= names.from : to > names.from)
  );
}
