/**
 * Reads one key at a position before its arrival in its group. The first change after the position has the entry that it
 * replaced. If no former owner made one, the entry is the one that arrived.
 */
import { comparePositions, type Position } from "../../core/position.ts";
import { hasGroup, nextGroupOf } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { KeySpan, Replaced, Replacement } from "../call/anywhere.ts";
import { executed } from "../call/reads/blocked.ts";
import type { Context } from "../call/context.ts";
import { polled } from "../call/pacing/polled.ts";
import { passed } from "../call/ready.ts";
import type { Arrival } from "../machines/kv/arrivals.ts";
import { compactedError } from "../machines/kv/historical_entries.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import { keyClaim } from "../machines/parking/claims.ts";
import type { Hosted } from "../replica/replicas.ts";
import { readAt } from "./at.ts";

interface Lookup {
  readonly key: string;
  readonly after: Position;
}

export const readingBeforeMove = (): string => "read this key before its move";

/** Like `readAt`. Renewals between the position and the move are not undone. */
export function readAcrossMoves(
  context: Context,
  hosted: Hosted<KvMachine>,
  at: Position | null,
  key: string,
  { signal, timeoutMs }: CallOptions = {},
): Stored | Promise<Stored | null> | null {
  const arrival = at === null ? undefined : firstArrival(hosted.machine, { key, after: at });
  if (at === null || arrival === undefined) return readAt(hosted, at, key);
  const options = { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
  return replacedBefore(context, arrival, { key, after: at }, options).then(async (replaced) => {
    const entry =
      await (replaced ? replaced.entry : readAcrossMoves(context, hosted, arrival.at, key, options));
    // A keep-alive gives an entry a new version without a change in the history.
    if (entry !== null && comparePositions(entry.version, at) > 0) throw compactedError(at, arrival.at, true);
    return entry;
  });
}

/** The key's first change after the position, in whichever group. Null if there is none. */
export async function firstChange(
  context: Context,
  machine: KvMachine,
  lookup: Lookup,
  options: CallOptions,
): Promise<Replacement | null> {
  const arrival = firstArrival(machine, lookup);
  if (arrival === undefined) {
    const oldest = machine.history.retainedAfter({ from: lookup.key, to: `${lookup.key}\0` });
    if (comparePositions(oldest, lookup.after) > 0) throw compactedError(lookup.after, oldest);
    return firstChangeIn(machine, lookup.key, lookup.after);
  }
  const replaced = await replacedBefore(context, arrival, lookup, options);
  if (replaced !== null) return replaced.change ?? null;
  return await firstChange(context, machine, { ...lookup, after: arrival.at }, options);
}

/** A replica may be ahead of this node's configuration. A former owner that is missing from it would pass for a removed one. */
export async function untilSourcesKnown(
  context: Context,
  arrivals: readonly Arrival[],
  what: () => string,
  options: CallOptions,
): Promise<void> {
  const newest = arrivals.reduce((id, { source }) => Math.max(id, source ?? 0), 0);
  const isKnown = (): boolean => newest < nextGroupOf(context.orderer.topology);
  if (!isKnown()) await polled(context, what, options, isKnown);
}

function firstChangeIn({ history }: KvMachine, key: string, after: Position): Replacement | null {
  const found = history.changes.find(key, after);
  return found &&
    { position: found.run.position(found.record), deadline: found.run.previousDeadline(found.record) };
}

function firstArrival({ moves, history }: KvMachine, { key, after }: Lookup): Arrival | undefined {
  return moves.isEmpty ? undefined : history.arrivals.after(after, [{ from: key, to: `${key}\0` }])[0];
}

async function replacedBefore(
  context: Context,
  arrival: Arrival,
  lookup: Lookup,
  options: CallOptions,
): Promise<Replaced> {
  const { source: group, at: until } = arrival;
  await untilSourcesKnown(context, [arrival], readingBeforeMove, options);
  if (group === null || !hasGroup(context.orderer.topology, group)) {
    throw compactedError(lookup.after, until, true);
  }
  return await context.anywhere.replaced({ ...lookup, group, until }, options);
}

/** Runs at a replica of the former group, which may itself have received the key from another. */
export async function replacedIn(context: Context, span: KeySpan, options: CallOptions): Promise<Replaced> {
  const { group, key, after, until } = span;
  const { replica, machine } = context.replicas.kv(group);
  await passed(context, replica, until, options, readingBeforeMove);
  await executed(context, replica, keyClaim(key), until, options, readingBeforeMove);
  const arrival = firstArrival(machine, span);
  if (arrival !== undefined && comparePositions(arrival.at, until) < 0) {
    const earlier = await replacedBefore(context, arrival, { key, after }, options);
    return earlier ?? await replacedIn(context, { ...span, after: arrival.at }, options);
  }
  const change = firstChangeIn(machine, key, after);
  const entry = await machine.replaced(key, after, until);
  if (entry === undefined) return null;
  return { entry, change };
}
