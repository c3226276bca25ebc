/** Checks a command against the `KeySpace` before it is proposed. Every command of every entrance passes here. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { start } from "../../../core/position.ts";
import { metaId } from "../../../core/topology.ts";
import type { CallOptions } from "../../api.ts";
import { headerBytes, type Keyed, keyedBit, readKey } from "../../machines/command.ts";
import { Reader } from "../../memory/bytes.ts";
import type { Replica } from "../../replica/replica.ts";
import type { Context } from "../context.ts";
import { growthOf } from "./growth.ts";
import { type FullIndex, indexFull } from "./key_space.ts";
import { ready } from "../ready.ts";

interface Proposed {
  /** With `keyedBit` if the bytes have an idempotency key. */
  readonly service: number;
  /** The group that orders it. */
  readonly group: GroupId;
  readonly groups?: readonly GroupId[];
  readonly awaited?: readonly GroupId[];
  readonly bytes: Uint8Array;
}

/** Null if the command may be proposed immediately. Delegates check the groups that this node lacks. */
export function refuseGrowth(
  context: Context,
  command: Proposed & { readonly what: () => string; readonly options: CallOptions | undefined },
  isMultiGroup: boolean,
): Promise<void> | null {
  const { service, group, groups = [group], awaited = groups, what, options } = command;
  const fullAt = (replica: Replica): FullIndex | null => fullFor(context, replica, command, isMultiGroup);
  const short = awaited.flatMap((id) => context.replicas.replicaOf(id, service % keyedBit) ?? [])
    .filter((replica) => fullAt(replica) !== null);
  if (short.length === 0) return null;
  const waiting = waitingOf(options);
  // Another node may have acknowledged the key, or an earlier attempt.
  return Promise.all(short.map((replica) => ready(context, replica, waiting, what))).then(() => {
    const full = short.map(fullAt).find((one) => one !== null);
    if (full) throw indexFull(what(), full);
  });
}

/** Like `refuseGrowth`, for one group's part of another node's command. */
export function refusalOfGrowth(
  context: Context,
  replica: Replica,
  part: Uint8Array,
): Promise<CarillonError | undefined> | null {
  if (!context.keySpace.isShort) return null;
  const what = (): string => "write to several groups";
  const command = { service: part[0]!, group: replica.home, bytes: part.slice(), what, options: undefined };
  return refuseGrowth(context, command, true)?.then(() => undefined, (error: CarillonError) =>
    // Another delegate may be able to catch up.
    "fullNode" in error.facts ? error : undefined) ?? null;
}

/** The options of a write that apply to the waits of its check. */
export function waitingOf(options: CallOptions | undefined): CallOptions {
  return {
    ...options?.signal && { signal: options.signal },
    ...options?.timeoutMs !== undefined && { timeoutMs: options.timeoutMs },
  };
}

/** A retry must get the result of its first attempt. A lookup at the start of time evicts no record. */
export function isRetry({ parking, idempotency }: Replica, keyed: Keyed, group: GroupId): boolean {
  return parking.holderOf(keyed.key) !== undefined || idempotency.find(keyed, { ...start, group }).length > 0;
}

function fullFor(
  context: Context,
  replica: Replica,
  { service: header, group, bytes }: Proposed,
  isMultiGroup: boolean,
): FullIndex | null {
  const { home, parking, applied } = replica;
  // Cluster changes and credentials have limits of their own, and must work on a full node.
  if (home === metaId) return null;
  const reader = new Reader().reset(bytes, headerBytes);
  const keyed = header >= keyedBit ? readKey(reader) : null;
  if (keyed !== null && isRetry(replica, keyed, group)) return null;
  const [service, bodyAt] = [header % keyedBit, reader.at];
  const willPark = (): boolean =>
    isMultiGroup ||
    !parking.isEmpty && parking.conflicts(parking.claimsOf(service, applied, bytes, bodyAt)).size > 0;
  for (const growth of new Set(growthOf(context, home, service, reader, keyed !== null))) {
    const full = context.keySpace.fullIndexOf(home, growth);
    if (full !== null && (growth !== "parked" || willPark())) return full;
  }
  return null;
}
