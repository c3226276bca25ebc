/**
 * Routes a key that ends with the position of its own write (docs/design/placement.md#generated-keys). The current time
 * predicts that position. If a boundary cuts the prefix, the command carries its group's bounds, and the machine refuses
 * a key outside them.
 *
 * The machine cannot check that alone: it knows which keys have left it, but not which it never had.
 *
 * A generated key can change groups without a move. If `inbox/` is split at the key of noon, an attempt at 11:59 and its retry at
 * 12:01 go to different groups. So an `add` with an idempotency key first asks the earlier group. Ordering the retry there would
 * send its value to that region. Such boundaries cannot be forbidden, since the tenant `fra/t/42/` already cuts `add("fra/t/")`.
 */
import type { GroupId, Micros } from "../../core/ids.ts";
import { formatPosition, latest, type Position, start } from "../../core/position.ts";
import type { CallOptions, IdempotentOptions } from "../api.ts";
import { executed } from "../call/reads/blocked.ts";
import type { Context } from "../call/context.ts";
import { parseScopedKey } from "../call/idempotency/idempotency.ts";
import type { Partitions } from "../call/partitions.ts";
import { passed } from "../call/ready.ts";
import { resendsOf } from "../call/idempotency/resends.ts";
import { withSince } from "../call/idempotency/resent_since.ts";
import type { AddAttempt } from "../call/anywhere.ts";
import { idempotencyLimits } from "../machines/idempotency/table.ts";
import { type KeyRange, within } from "../machines/keys.ts";
import { rangeClaim } from "../machines/parking/claims.ts";
import { addedRange } from "../machines/txn/ranges.ts";
import { rangeAround } from "./shares.ts";

export interface Adding {
  /** The prefix, as a binary string. */
  readonly key: string;
  readonly suffix?: string;
}

export interface AddRoute {
  readonly group: GroupId;
  /** The keys that the group may generate. Absent if it owns all of them. */
  readonly bounds?: KeyRange;
}

/** How far an unmarked call looks back. It may be a first attempt, which should not need another group for long. */
const unmarkedMicros: Micros = 600_000_000;

export const findingAttempt = (): string => "look for an earlier attempt to add this key";

/** The owner of the key that a command at the position generates. Throws `no-partition`. */
export function routeAdd(
  context: Context,
  partitions: Partitions,
  { key: prefix, suffix = "" }: Adding,
  position: Position = predicted(context),
): AddRoute {
  const key = prefix + formatPosition(position) + suffix;
  const group = partitions.groupOf(key);
  const all = addedRange(prefix);
  const bounds = within(all, rangeAround(context, group, key));
  return bounds.from === all.from && bounds.to === all.to ? { group } : { group, bounds };
}

/**
 * The position of an attempt with the same idempotency key, in a group whose part of the prefix the time has left.
 * A resend looks back as long as records last. Returns null without a promise if there is no such group.
 */
export function earlierAttempt(
  context: Context,
  partitions: Partitions,
  adding: Adding,
  options: IdempotentOptions | undefined,
): Promise<Position | undefined> | null {
  if (options?.idempotencyKey === undefined) return null;
  const now = predicted(context);
  const { group, bounds } = routeAdd(context, partitions, adding, now);
  if (bounds === undefined) return null;
  const keyAt = (position: Position): string => adding.key + formatPosition(position);
  const { ageMax } = idempotencyLimits(context.orderer.topology.order, Infinity);
  const lookBackMicros = resendsOf(options)?.token === undefined ? unmarkedMicros : ageMax;
  const from = keyAt({ ...start, major: Math.max(0, now.major - lookBackMicros) });
  if (bounds.from <= from) return null;
  // A move after the boundary's time has brought the idempotency records of its source along.
  const arrivals = context.replicas.kvs.get(group)?.machine.history.arrivals.after(start, [bounds]) ?? [];
  const copied = new Set(arrivals.filter(({ at }) => keyAt(at) >= bounds.from).map(({ source }) => source));
  const parts = partitions.within(from, bounds.from, false).filter(({ group }) => !copied.has(group));
  if (parts.length === 0) return null;
  return attemptsIn(context, parts, options, now).then((positions) =>
    positions.find((one) => one !== null && keyAt(one) >= from) ?? undefined
  );
}

/** For each part, the position at which its group has applied a command with the call's idempotency key. */
export function attemptsIn(
  context: Context,
  parts: readonly (KeyRange & { readonly group: GroupId })[],
  options: IdempotentOptions | undefined,
  upTo: Position = predicted(context),
): Promise<(Position | null)[]> {
  if (options?.idempotencyKey === undefined) return Promise.resolve([]);
  const key = parseScopedKey(options.idempotencyKey);
  const { signal, timeoutMs } = options;
  const limits = { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
  return Promise.all(parts.map(({ group, ...range }) =>
    withSince(
      context,
      { group, options },
      key,
      (since) => context.anywhere.addAttempt({ group, range, key, upTo, since }, limits),
    )
  ));
}

/** Runs at a replica of the group. Once that has passed `upTo`, it refuses an attempt that is still on its way. */
export async function addAttemptIn(
  context: Context,
  { group, range, key, upTo, since }: AddAttempt,
  options: CallOptions,
): Promise<Position | null> {
  const { replica, machine } = context.replicas.kv(group);
  await passed(context, replica, upTo, options, findingAttempt);
  await executed(context, replica, rangeClaim(range), upTo, options, findingAttempt);
  const { idempotency, applied } = replica;
  // A later position would evict records, which only commands may do.
  const position = idempotency.ofHome.find(key, start)?.position ?? machine.adopted.positionOf(key);
  if (position !== undefined) return position;
  const refusal = idempotency.refusal({ key, since }, { ...latest(applied, upTo), group });
  if (refusal !== null) throw refusal;
  return null;
}

/** Timestamps may be ahead of the clock, and the merge `rr` has none. */
function predicted({ orderer, replicas, now }: Context): Position {
  let position = orderer.topology.order.merge === "ts" ? { ...start, major: Math.floor(now()) } : start;
  for (const { replica } of replicas.kvs.values()) position = latest(position, replica.applied);
  return position;
}
