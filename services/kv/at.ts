/** Snapshot reads: validates the option `at`, and picks the state that a replica reads from. */
import { CarillonError } from "../../core/errors.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import type { KvReadOptions } from "../api.ts";
import { parseAfter } from "../call/arguments/parse.ts";
import type { Hosted } from "../replica/replicas.ts";
import type { KeyRange } from "../machines/keys.ts";
import type { KvMachine, KvPage, KvRange } from "../machines/kv/machine.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import type { HistoricalEntries } from "../machines/kv/historical_entries.ts";
import type { Trace } from "./moved_past.ts";
import type { OwnedKeys } from "./owned_keys.ts";

export interface Snapshot {
  readonly position: Position;
  /** It shows several groups, or a write that was parked at its position. */
  readonly needsCheck: boolean;
}

/** A position that the replica has passed. The trace must cover all later arrivals of the keys: see `needsTrace`. */
export interface Past {
  readonly at: Position;
  readonly trace: Trace | null;
}

/** Returns null for a read of the current state. as_of.ts has resolved a time. Throws `bad-position` or `bad-request`. */
export function parseAt(options: KvReadOptions | undefined): Position | null {
  if (options?.at === undefined) return null;
  if (options.consistency === undefined) return parseAfter(options.at);
  throw new CarillonError(
    "bad-request",
    `Cannot read at a position with consistency ${
      JSON.stringify(options.consistency)
    }: the position determines what is ` +
      "read; leave one of them out",
  );
}

/** Returns options that make `ready` wait for the position. */
export function waitingFor<O extends KvReadOptions>(
  options: O | undefined,
  at: Position | null,
): O | undefined {
  return at === null ? options : { ...options!, consistency: "session", after: options!.at! };
}

/**
 * `at`: null for the current state, or a position that the replica has passed. Throws `compacted` or
 * `behind`.
 */
export function readAt(
  hosted: Hosted<KvMachine>,
  at: Position | null,
  key: string,
): Stored | Promise<Stored> | null {
  const past = at === null ? null : pastOf(hosted, at, { from: key, to: `${key}\0` });
  return past === null ? hosted.machine.read(key) : past.get(key);
}

/** `range`: within the bounds of `owned`. The page may have entries from their gaps. */
export function scanAt(
  hosted: Hosted<KvMachine>,
  owned: OwnedKeys,
  past: Past | null,
  range: KvRange,
): KvPage | Promise<KvPage> {
  return (past && pastOfOwned(hosted, owned, past, range))?.scan(range) ?? hosted.machine.scan(range);
}

export function countAt(hosted: Hosted<KvMachine>, owned: OwnedKeys, past: Past | null): number {
  const { machine } = hosted;
  const entries = past && pastOfOwned(hosted, owned, past, owned.bounds);
  // Commands that changed no key have often been applied since, and the index alone is much faster.
  return entries === null || past!.trace === null && comparePositions(machine.history.newest, past!.at) <= 0
    ? owned.ranges.reduce((sum, range) => sum + machine.count(range), 0)
    : entries.count(owned.ranges);
}

/** Returns null if the current state is the requested one. */
function pastOf(
  { replica, machine }: Hosted<KvMachine>,
  at: Position,
  range: KeyRange,
): HistoricalEntries | null {
  if (!machine.moves.isEmpty && machine.moves.areComing(range)) throw stillComing();
  return comparePositions(replica.applied, at) > 0 ? machine.at(at, range) : null;
}

function pastOfOwned(
  { replica, machine }: Hosted<KvMachine>,
  owned: OwnedKeys,
  { at, trace }: Past,
  range: KeyRange,
): HistoricalEntries | null {
  if (owned.areComingIn(machine)) throw stillComing();
  return comparePositions(replica.applied, at) > 0 ? machine.partAt(at, range, trace?.since ?? at) : null;
}

function stillComing(): CarillonError {
  return new CarillonError(
    "behind",
    "Cannot read these keys: this node is still getting them from another group; try again",
    { retryable: true },
  );
}
