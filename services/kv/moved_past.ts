/**
 * Reads a range at a position before some of its keys arrived in their group (docs/design/store.md#history-after-a-move).
 * Moves keep versions. So each entry of that time is either still in the owner's index, or was replaced exactly once, in
 * the history of one group. The parts of the owner and of the former owners therefore add up without overlap.
 */
import type { Position } from "../../core/position.ts";
import type { CallOptions } from "../api.ts";
import type { FormerEntries, FormerPart, FormerRead } from "../call/anywhere.ts";
import { executed } from "../call/reads/blocked.ts";
import type { Context } from "../call/context.ts";
import { passed } from "../call/ready.ts";
import type { KeyRange } from "../machines/keys.ts";
import type { Arrival } from "../machines/kv/arrivals.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import { rangeClaim } from "../machines/parking/claims.ts";
import { RangeSet } from "../machines/sorted_ranges.ts";
import { formatCursor } from "./cursor.ts";
import { bytesOf } from "./merged_page.ts";
import { isAmong, type OwnedKeys } from "./owned_keys.ts";

export interface Trace {
  /** Without the owner, which reads all its own changes. */
  readonly former: readonly FormerPart[];
  /** The owner has changed none of the keys up to this position, so it needs no earlier history. */
  readonly since: Position;
  /** Not only the last one's position, since a parked arrival is executed after later ones. */
  readonly arrivals: ReadonlySet<Arrival>;
}

export const readingBeforeMoves = (): string => "read these keys before their move";

/** Whether some of the keys have arrived after the position, and the trace does not cover that. */
export function needsTrace(machine: KvMachine, owned: OwnedKeys, at: Position, trace: Trace | null): boolean {
  return owned.arrivalsIn(machine, at).some((arrival) => !trace?.arrivals.has(arrival));
}

/** Null if no key has arrived after the position. Throws `compacted`. */
export async function traceMoves(
  context: Context,
  owned: OwnedKeys,
  at: Position,
  options: CallOptions | undefined,
): Promise<Trace | null> {
  const arrivals = owned.arrivalsIn(context.replicas.kv(owned.group).machine, at);
  if (arrivals.length === 0) return null;
  const moved = arrivals.flatMap((arrival) =>
    owned.within(arrival).map((range) => ({ ...arrival, ...range }))
  );
  const parts = await context.anywhere.formerParts(moved, at, limitsOf(options));
  const former = parts.filter(({ group }) => group !== owned.group);
  const arrived = new RangeSet(moved);
  const isNew = former.length === parts.length && owned.ranges.every((range) => arrived.covers(range));
  return { former, since: isNew ? arrivals[0]!.at : at, arrivals: new Set(arrivals) };
}

/** What each former owner has replaced since the position: a page, or without `scan` the count. */
export function readFormer(
  context: Context,
  { former }: Trace,
  asked: Pick<FormerRead, "at" | "scan">,
  options: CallOptions | undefined,
): Promise<FormerEntries[]> {
  return Promise.all(
    former.map((part) => context.anywhere.formerEntries({ ...part, ...asked }, limitsOf(options))),
  );
}

/** Runs at a replica of a former owner. */
export async function formerEntriesIn(
  context: Context,
  { group, ranges, until, at, scan }: FormerRead,
  options: CallOptions,
): Promise<FormerEntries> {
  const { replica, machine } = context.replicas.kv(group);
  const bounds = { from: ranges[0]!.from, to: ranges.at(-1)!.to };
  await passed(context, replica, until, options, readingBeforeMoves);
  await executed(context, replica, rangeClaim(bounds), until, options, readingBeforeMoves);
  const past = (): ReturnType<KvMachine["formerly"]> =>
    machine.formerly(at, ranges, { until, has: (key) => isAmong(ranges, key) });
  const { firstWrite } = machine.history;
  if (scan === undefined) return { entries: [], cursor: null, count: past().count(ranges), firstWrite };
  const entries: Stored[] = [];
  let { bytes } = scan;
  for (let rest: KeyRange | null = bounds; rest !== null;) {
    if (entries.length === scan.limit || bytes <= 0) {
      return { entries, cursor: formatCursor(scan.reverse, entries.at(-1)!.key), count: 0, firstWrite };
    }
    const page = await past().scan({ ...scan, ...rest, limit: scan.limit - entries.length, bytes });
    for (const entry of page.entries) bytes -= bytesOf(entry);
    entries.push(...page.entries);
    rest = page.rest ?? null;
  }
  return { entries, cursor: null, count: 0, firstWrite };
}

function limitsOf({ signal, timeoutMs }: CallOptions = {}): CallOptions {
  return { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
}
