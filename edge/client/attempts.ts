/**
 * Decides whether a call is retried, where and when. A read is retried after any network failure. A write is retried
 * only if it was certainly not applied, or if it has an idempotency key.
 */
import type { CarillonError } from "../../core/errors.ts";
import { withOutcome } from "../../services/call/effects.ts";
import { isOverQuota } from "../../services/call/pacing/rate_pacer.ts";
import { Resends, resendsOf, type Sent } from "../../services/call/idempotency/resends.ts";
import { backoffMs, policies } from "../../services/call/retry.ts";
import { isRefusedStream, neverSent, NoResponse } from "../requests/failure.ts";
import { randomFraction } from "../util/timer.ts";
import type { CallSettings } from "./call.ts";
import type { Node, Nodes } from "./nodes.ts";
import { isTooEarly } from "./seen.ts";
import type { Throttle } from "./throttle.ts";

/** How often a request is sent again after a refused stream, and a read after its last connection has broken. */
const resendsMax = 8;
const rereadsMax = 2;
/** A node of 0.5.0 cannot tell whether a position is foreign, so this distance has to decide. */
const uncheckedAheadMs = 10_000;

/** Where an error comes from. `cluster`: the node has reported it, but may have it from another node. */
export type Source = "connection" | "node" | "cluster";

/** The attempts of one call, whether they are requests or items of batches. */
export class Attempts {
  /** Where the next or current attempt goes. */
  node: Node;
  /** Whether an earlier attempt may have been applied. A later failure must then not report `none`. */
  mayHaveApplied = false;
  /** Null without an idempotency key. */
  readonly resends: Resends | null;
  readonly #nodes: Nodes;
  readonly #throttle: Throttle;
  readonly #endsAt: number;
  #order: readonly Node[] | null = null;
  #tried = 0;
  #refusedRound = -1;
  #resends = 0;
  #hasForgotten = false;
  /** The client's position, if only nodes of 0.5.0 have refused it, as far ahead. Null once a later release has. */
  #unchecked: unknown;
  /** The last error that a node reported. It is more informative than a later connection failure. */
  #reported: CarillonError | null = null;
  #ofOtherCluster: CarillonError | undefined;

  constructor(nodes: Nodes, throttle: Throttle, first: Node, settings: CallSettings, endsAt: number) {
    this.#nodes = nodes;
    this.#throttle = throttle;
    this.node = first;
    const isKeyed = settings.idempotencyKey !== undefined;
    this.resends = isKeyed ? resendsOf(settings) ?? new Resends(nodes.platform.clock) : null;
    this.#endsAt = endsAt;
  }

  /**
   * Returns how long to pause before the next attempt, or else the call's error. Every node is tried once. Retries
   * continue until the timeout only to resolve an unknown outcome, or to wait for a node's load or clock.
   */
  failed(error: CarillonError, source: Source, sent: Sent): number | CarillonError {
    const { resends } = this;
    if (error.outcome === "applied") this.#nodes.seen.add(error.facts["position"]);
    // The position of a client that has been idle for long is too old to date its first attempt.
    if (error.outcome !== "none" && !resends?.token) resends?.doubt(sent);
    if (resends?.resolves(error)) return 0;
    if (error.outcome !== "none") resends?.doubt(sent);
    const sentAt = sent.monoMs;
    if (isRefusedStream(error.cause) && this.#resends++ < resendsMax) return 0;
    if (isTooEarly(error) && !this.#hasForgotten) {
      const { foreign, after, aheadMs } = error.facts;
      if (foreign === true) return this.#startOver(after);
      if (foreign === false) this.#unchecked = null;
      else if (this.#unchecked !== null && aheadMs as number > uncheckedAheadMs) this.#unchecked = after;
    }
    if (error instanceof NoResponse) this.#nodes.timedOut(this.node, sentAt, error.ms);
    else {
      if (source !== "connection") this.#reported = error;
      else if (this.#nodes.isForeign(this.node)) this.#reported ??= this.#ofOtherCluster = error;
      if (isAboutNode(error, source)) this.#nodes.leave(this.node);
    }
    const isRetryable = error.retryable || error.code === "closed";
    const isDoubtful = this.resends !== null && error.outcome === "unknown";
    if (!isRetryable || error.outcome !== "none" && !isDoubtful) return this.#final(error);
    this.mayHaveApplied ||= isDoubtful;
    // A credential's quota says nothing about the node, and its caller has to see it.
    const isOverload = error.code === "overloaded" && error.facts["credential"] === undefined;
    const { platform } = this.#nodes;
    // The replicas of a saturated group refuse together, so one round of the nodes counts as one refusal.
    const round = Math.floor(this.#tried / this.#nodes.all.length);
    if (isOverload && round !== this.#refusedRound) {
      this.#refusedRound = round;
      if (!this.#throttle.refused(sentAt, platform.clock.mono())) return this.#final(error);
    }
    const order = this.#order ??= this.#nodes.from(this.node);
    this.node = order[++this.#tried % order.length]!;
    if (this.#tried < order.length) return 0;
    if (this.#unchecked && !this.#hasForgotten) return this.#startOver(this.#unchecked);
    const waits = isOverload
      ? this.#throttle.isEnabled
      : isTooEarly(error) || this.#nodes.waitsForRate && isOverQuota(error);
    if (waits && error.retryAfterMs !== undefined) {
      // With jitter, so that the refused calls do not all return together.
      const waitMs = error.retryAfterMs * (1 + randomFraction(platform) / 2);
      if (platform.clock.mono() + waitMs < this.#endsAt) return waitMs;
    }
    const isBroken = isFromProxy(error) ||
      source === "connection" && error.code === "unreachable" && !neverSent(error.cause);
    const rereads = isBroken && this.#tried < order.length + rereadsMax;
    if (!this.mayHaveApplied && !rereads) return this.#reported ?? error;
    return backoffMs(policies.call, this.#tried - order.length, platform.entropy());
  }

  succeeded(): void {
    this.node.failingSince = Infinity;
    const first = this.#order?.[0] ?? this.node;
    if (first !== this.node) this.#nodes.servedElsewhere(first);
  }

  /** The error of a call that this client has ended with `error`. */
  ended(error: CarillonError, sent?: Sent): CarillonError {
    if (sent !== undefined && error.outcome !== "none") this.resends?.doubt(sent);
    if (error.code === "timeout" && this.#reported === this.#ofOtherCluster) {
      return error.outcome === "none" ? this.#reported : withOutcome(this.#reported, "unknown");
    }
    return error.outcome === "none" && error.code === "timeout" ? this.#reported ?? error : error;
  }

  /** Repeats the write without a position that is from before a restore. */
  #startOver(position: unknown): number {
    this.#nodes.seen.forget(position);
    this.#hasForgotten = true;
    this.#reported = null;
    this.node = this.#order?.[this.#tried = 0] ?? this.node;
    return 0;
  }

  #final(error: CarillonError): CarillonError {
    return this.mayHaveApplied ? withOutcome(error, "unknown") : error;
  }
}

/** Any other error may be about the call's data, such as a lost region, and says nothing about the next call. */
function isAboutNode(error: CarillonError, source: Source): boolean {
  return source === "connection" ||
    source === "node" && (error.code === "draining" || error.code === "closed" || isFromProxy(error));
}

function isFromProxy({ code, retryable, facts }: CarillonError): boolean {
  return code === "internal" && retryable && facts["status"] !== undefined;
}
