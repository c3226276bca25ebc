/**
 * Bounds the first attempt of a write with an idempotency key. It may be ordered long after its sender has resent it through
 * another node, when the record of that resend is evicted (docs/design/services.md#evicted-records).
 */
import type { GroupId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import type { IdempotentOptions } from "../api.ts";
import { isDelayed } from "../machines/idempotency/horizon.ts";
import type { Replica } from "../replica/replica.ts";
import type { Context } from "./context.ts";
import { copyWith, effectsOf } from "./effects.ts";
import { Resends, resendsOf, sentNow, withResends } from "./resends.ts";

const beganKey: unique symbol = Symbol("began");

interface Carrier {
  [beganKey]?: number;
}

interface Proposed {
  readonly service: number;
  readonly group: GroupId;
  readonly groups?: readonly GroupId[];
  readonly options: IdempotentOptions | undefined;
}

/** The latest timestamp that the call's first node had seen when the call began. */
export function beganOf(options: object | undefined): number | undefined {
  return (options as Carrier | undefined)?.[beganKey];
}

/** Attaches it to `options` and returns it. It survives an object spread. */
export function withBegan<T extends object>(options: T, began: number): T {
  (options as Carrier)[beganKey] = began;
  return options;
}

/** Whether the call has yet to pass `asFirstAttempt`. */
export function lacksBound({ upgraded }: Context, options: IdempotentOptions | undefined): boolean {
  return options?.idempotencyKey !== undefined && beganOf(options) === undefined &&
    resendsOf(options)?.token === undefined && upgraded.reached(6);
}

/** Runs the call with a bound. A refusal may only mean that this node was behind, so the call then continues as a resend. */
export function asFirstAttempt<T>(
  { orderer, mono, now }: Context,
  options: IdempotentOptions,
  run: (options: IdempotentOptions) => Promise<T>,
): Promise<T> {
  const clocks = { mono, unixMs: () => now() / 1_000 };
  const sent = sentNow(clocks);
  const copy = (): IdempotentOptions => copyWith(options, effectsOf(options));
  return run(withBegan(copy(), orderer.session.latest())).catch((error) => {
    if (!isDelayed(error)) throw error;
    MARK: mark?.("idempotency: a first attempt continues as a resend");
    const resends = resendsOf(options) ?? new Resends(clocks);
    resends.doubt(sent);
    return run(withResends(copy(), resends));
  });
}

/** The `Keyed.since` of a first attempt; undefined for a call without a bound. */
export function firstSince(context: Context, command: Proposed, key: string): number | undefined {
  const { service, group, groups = [group], options } = command;
  const began = beganOf(options);
  if (began === undefined || !context.upgraded.reached(6)) return undefined;
  // Under `rr`, majors count each group's turns, and further commands may have the same.
  const isTimed = context.orderer.topology.order.merge === "ts";
  let major = isTimed ? began : Infinity;
  for (const id of groups) {
    const replica = subscriberOf(context, id, service);
    if (replica === undefined) continue;
    // The resend may have overtaken this attempt on its way here.
    if (replica.idempotency.hasResent(key, id) || replica.parking.holderOf(key) !== undefined) return 0;
    major = Math.min(major, replica.applied.major);
  }
  return major === Infinity ? undefined : major + Number(isTimed);
}

/** A spanning group has no log replica of its own. */
function subscriberOf({ replicas }: Context, group: GroupId, service: number): Replica | undefined {
  const own = replicas.replicaOf(group, service);
  if (own !== undefined) return own;
  for (const { replica } of replicas.logs.values()) if (replica.groups.includes(group)) return replica;
}
