/**
 * Bounds the first attempt of a write with an idempotency key. It may be ordered long after its sender has resent it through
 * another node, when the record of that resend is evicted (docs/design/services.md#evicted-records).
 *
 * A request without a position cannot be told from a new call. Dating it would cost every new client a round trip, or trust its
 * clock.
 */
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { IdempotentOptions } from "../../api.ts";
import { refusedAt } from "../../machines/idempotency/horizon.ts";
import { holderNumber } from "../../machines/idempotency/tenant.ts";
import type { Replica } from "../../replica/replica.ts";
import type { Context } from "../context.ts";
import { copyWith } from "../effects.ts";
import { Resends, resendsOf, withResends } from "./resends.ts";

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

/** The latest major that the client, or else the call's first node, had seen when the call began. */
export function beganOf(options: object | undefined): number | undefined {
  return (options as Carrier | undefined)?.[beganKey];
}

/** Attaches it to `options` and returns it. It survives an object spread. */
export function withBegan<T extends object>(options: T, began: number): T {
  (options as Carrier)[beganKey] = began;
  return options;
}

/** Whether the call has yet to pass `asFirstAttempt`. Without peers, a resend takes the same way and cannot overtake it. */
export function lacksBound({ peers }: Context, options: IdempotentOptions | undefined): boolean {
  return options?.idempotencyKey !== undefined && beganOf(options) === undefined &&
    resendsOf(options)?.token === undefined && peers.isReady;
}

/** Runs the call with a bound. A refusal may only mean that this node was behind, so it is overcome like that of a resend. */
export function asFirstAttempt<T>(
  context: Context,
  options: IdempotentOptions,
  run: (options: IdempotentOptions) => Promise<T>,
): Promise<T> {
  const { orderer, mono, now } = context;
  const sent = { monoMs: mono(), unixMs: now() / 1_000 };
  const began = isTimed(context) ? orderer.session.latest() : Infinity;
  return run(withBegan(copyWith(options, undefined), began)).catch((error) => {
    if (refusedAt(error) === null) throw error;
    const resends = resendsOf(options) ?? new Resends({ mono, unixMs: () => now() / 1_000 });
    resends.doubt(sent);
    if (!resends.resolves(error)) throw error;
    MARK: mark?.("idempotency: a first attempt continues as a resend");
    return run(withResends(copyWith(options, undefined), resends));
  });
}

/** The `Keyed.since` of a first attempt; undefined for a call without a bound. */
export function firstSince(context: Context, command: Proposed, key: string): number | undefined {
  // A group opens its reserve at the first key of a credential that has a bound. This one refuses nothing.
  return boundOf(context, command, key) ?? (holderNumber(key) === 0 ? undefined : Number.MAX_SAFE_INTEGER);
}

function boundOf(context: Context, command: Proposed, key: string): number | undefined {
  const { service, group, groups = [group], options } = command;
  const began = beganOf(options);
  if (began === undefined) return undefined;
  // Under `rr`, majors count each group's turns, and further commands may have the same.
  const step = Number(isTimed(context));
  let since = isTimed(context) ? began + 1 : Infinity;
  for (const id of groups) {
    const replica = subscriberOf(context, id, service);
    if (replica === undefined) continue;
    const { idempotency, parking, applied } = replica;
    // The resend may have overtaken this attempt on its way here.
    const known = Math.min(idempotency.resentAt(key, id), parking.holderOf(key)?.position.major ?? Infinity);
    since = Math.min(since, applied.major + step, known);
    // It may even precede `began`, if that is from a node without a replica. So half of its record's life is left for the way to that node.
    const evicted = idempotency.resendsEvictedUpTo(id);
    if (evicted >= 0 && 2 * began < evicted + applied.major) since = Math.min(since, evicted);
  }
  return since === Infinity ? undefined : since;
}

/** Dates the first attempts that this node forwards. Under `rr`, it knows the turns of other groups only from their refusals. */
export class ForwardedBounds {
  readonly #context: Context;
  readonly #refusedAt = new Map<string, number>();

  constructor(context: Context) {
    this.#context = context;
  }

  of(groups: readonly GroupId[], options: object): number | undefined {
    const began = beganOf(options);
    if (began === undefined || isTimed(this.#context)) return began;
    return Math.min(began, this.#refusedAt.get(groups.join()) ?? 0);
  }

  failed(groups: readonly GroupId[], error: unknown): void {
    const position = refusedAt(error);
    if (position !== null) this.#refusedAt.set(groups.join(), position.major);
  }
}

function isTimed({ orderer }: Context): boolean {
  return orderer.topology.order.merge === "ts";
}

/** A spanning group has no log replica of its own. */
function subscriberOf({ replicas }: Context, group: GroupId, service: number): Replica | undefined {
  const own = replicas.replicaOf(group, service);
  if (own !== undefined) return own;
  for (const { replica } of replicas.logs.values()) if (replica.groups.includes(group)) return replica;
}
