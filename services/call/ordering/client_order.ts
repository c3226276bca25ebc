/**
 * Orders a write after a position that its client has seen at another node, whose clock may be ahead
 * (docs/design/calls.md). The node waits until its own time has reached the position. Adopting the timestamp instead would
 * let any client move the cluster's clock. Only the groups can tell that a position is not from this cluster's history.
 */
import type { CarillonError } from "../../../core/errors.ts";
import type { Micros, Millis, Stamp } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { groupById, hasGroup } from "../../../core/topology.ts";
import { orderWaitMsMax } from "../../limits.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../context.ts";
import { withEnd } from "../deadline.ts";
import { barrier } from "./barrier.ts";

/** A nearer position is not worth a command in every group, since the clock will soon reach it. */
const farMs: Millis = 10_000;
const foreignMax = 10_000;

interface Waiter {
  readonly position: Position;
  readonly isSession: boolean;
  /** When the clock will have reached it, and when the write stops waiting. */
  dueAt: Millis;
  readonly until: Millis;
  readonly resolve: () => void;
  readonly reject: (error: CarillonError) => void;
}

export class ClientOrder {
  readonly #context: Context;
  /** In the order of arrival, which the writes keep. */
  #waiters: Waiter[] = [];
  /** The least timestamp for which one of them waits. */
  #least = Infinity;
  #cancelTimer = (): void => {};
  /** Timestamps that no group of this cluster had reached when a client presented them. */
  readonly #foreign = new Set<Stamp>();
  #isChecking = false;

  constructor(context: Context) {
    this.#context = context;
  }

  /**
   * This node's later commands follow the position, once the promise has resolved if there is one. That rejects with
   * `behind`. It waits for at most half of the write's timeout, so that its client has time to try another node.
   */
  follow(
    position: Position,
    timeoutMs: () => Millis = () => Infinity,
    isSession = false,
  ): Promise<void> | undefined {
    const { orderer, mono } = this.#context;
    // Under `rr`, positions count each group's commands, and no clock orders two groups.
    if (orderer.topology.order.merge !== "ts") return;
    // A client's position only grows, so those that wait for later ones are not its earlier writes.
    if (position.major < this.#least && this.#tryToFollow(position) === 0) return;
    const until = mono() + Math.min(orderWaitMsMax, timeoutMs() / 2);
    return new Promise((resolve, reject) => {
      this.#waiters.push({ position, isSession, dueAt: -Infinity, until, resolve, reject });
      this.#poll();
    });
  }

  /** Like `follow`, but ignores a token of another history, because its session could otherwise never write again. */
  followSession(token: Position, timeoutMs?: () => Millis): Promise<void> | undefined {
    return this.follow(token, timeoutMs, true);
  }

  /** For a write that is about to wait here, so that the wait counts towards its timeout. */
  withEnd(options: CallOptions | undefined): CallOptions | undefined {
    return withEnd(this.#context, options);
  }

  #poll(): void {
    const { orderer, after, mono } = this.#context;
    const now = mono();
    for (const waiter of this.#waiters) {
      if (waiter.dueAt > now && waiter.dueAt <= waiter.until) continue;
      waiter.dueAt = now + Math.ceil(this.#tryToFollow(waiter.position) / 1_000);
    }
    // Not in the same pass, or a write could overtake an earlier one that is due a moment later.
    const followed = orderer.session.latest();
    let nextAt = this.#least = Infinity;
    const far: Stamp[] = [];
    this.#waiters = this.#waiters.filter(({ position, isSession, dueAt, until, resolve, reject }) => {
      const isForeign = this.#foreign.has(position.major);
      const isFar = dueAt > now + farMs;
      if (position.major <= followed || isForeign && isSession) resolve();
      else if (isForeign || (isFar ? now >= until : dueAt > until)) {
        reject(behind(position, Math.ceil(dueAt - now), isForeign));
      } else {
        if (isFar) far.push(position.major);
        nextAt = Math.min(nextAt, dueAt, until);
        this.#least = Math.min(this.#least, position.major);
        return true;
      }
      return false;
    });
    this.#cancelTimer();
    if (nextAt === Infinity) return;
    MARK: mark?.("order: a write waits for its client's position");
    this.#cancelTimer = after(Math.ceil(nextAt - now), () => this.#poll());
    if (far.length > 0 && !this.#isChecking) void this.#check(far);
  }

  /**
   * After a barrier, this node has followed every timestamp that the cluster had issued before it. Distance alone proves
   * nothing: a region that has restarted while it was cut off is behind by its downtime.
   */
  async #check(stamps: readonly Stamp[]): Promise<void> {
    const { orderer, peers } = this.#context;
    if (!peers.isReady && !orderer.topology.groups.every(({ id }) => peers.has(id))) return;
    this.#isChecking = true;
    const hasPassed = await barrier(this.#context).then(() => true, () => false);
    this.#isChecking = false;
    if (!hasPassed) return;
    if (this.#foreign.size > foreignMax) this.#foreign.clear();
    for (const stamp of stamps) if (stamp > orderer.session.latest()) this.#foreign.add(stamp);
    this.#poll();
  }

  /** Returns how far the position is still ahead. */
  #tryToFollow(position: Position): Micros {
    const ahead = this.#aheadMicros(position);
    if (ahead === 0) this.#context.orderer.session.follow(position.major);
    return ahead;
  }

  #aheadMicros({ major, group }: Position): Micros {
    const { session, topology, multiGroup, timekeeping } = this.#context.orderer;
    if (major <= session.latest()) return 0;
    // The lead is added to the steady time. A client could raise the hybrid clock by it again and again.
    const lead = hasGroup(topology, group) ? groupById(topology, group).leadMicros : 0;
    return Math.max(0, major - Math.max(multiGroup.clock().stamp, timekeeping.now() + lead));
  }
}

function behind(position: Position, aheadMs: Millis, foreign: boolean): CarillonError {
  const after = formatPosition(position);
  const advice = foreign
    ? "send it without that position, which is not from this cluster's history"
    : "try again, or use another node";
  return errorFrom("behind", {
    action: `order this write after ${after}`,
    text: `that is ${aheadMs} ms ahead of this node's clock`,
    remark: `; nothing was written, so ${advice}`,
  }, {
    retryable: true,
    retryAfterMs: Math.min(aheadMs, orderWaitMsMax),
    facts: { after, aheadMs, foreign },
  });
}
