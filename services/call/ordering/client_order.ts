/**
 * Orders a write after a position that its client has seen at another node, whose clock may be ahead
 * (docs/design/calls.md). The node waits until its own time has reached the position. Adopting the timestamp instead would
 * let any client move the cluster's clock.
 */
import type { CarillonError } from "../../../core/errors.ts";
import type { Micros, Millis } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { groupById, hasGroup } from "../../../core/topology.ts";
import { foreignAheadMs, orderWaitMsMax } from "../../limits.ts";
import type { Context } from "../context.ts";

interface Waiter {
  readonly position: Position;
  /** When the clock will have reached it, and when the write stops waiting. */
  dueAt: Millis;
  readonly until: Millis;
  readonly resolve: () => void;
  readonly reject: (error: CarillonError) => void;
}

export class ClientOrder {
  readonly #context: Pick<Context, "orderer" | "after" | "mono">;
  /** In the order of arrival, which the writes keep. */
  #waiters: Waiter[] = [];
  /** The least timestamp for which one of them waits. */
  #least = Infinity;
  #cancelTimer = (): void => {};

  constructor(context: Pick<Context, "orderer" | "after" | "mono">) {
    this.#context = context;
  }

  /**
   * This node's later commands follow the position, once the promise has resolved if there is one. That rejects with
   * `behind`. It waits for at most half of the write's timeout, so that its client has time to try another node.
   */
  follow(position: Position, timeoutMs: () => Millis = () => Infinity): Promise<void> | undefined {
    const { orderer, mono } = this.#context;
    // Under `rr`, positions count each group's commands, and no clock orders two groups.
    if (orderer.topology.order.merge !== "ts") return;
    // A client's position only grows, so those that wait for later ones are not its earlier writes.
    if (position.major < this.#least && this.#tryToFollow(position) === 0) return;
    const until = mono() + Math.min(orderWaitMsMax, timeoutMs() / 2);
    return new Promise((resolve, reject) => {
      this.#waiters.push({ position, dueAt: -Infinity, until, resolve, reject });
      this.#poll();
    });
  }

  /** Like `follow`, but ignores a token of another history, because its session could otherwise never write again. */
  followSession(token: Position, timeoutMs?: () => Millis): Promise<void> | undefined {
    return this.#aheadMicros(token) > foreignAheadMs * 1_000 ? undefined : this.follow(token, timeoutMs);
  }

  #poll(): void {
    const { orderer, after, mono } = this.#context;
    const now = mono();
    for (const waiter of this.#waiters) {
      if (waiter.dueAt <= now) waiter.dueAt = now + Math.ceil(this.#tryToFollow(waiter.position) / 1_000);
    }
    // Not in the same pass, or a write could overtake an earlier one that is due a moment later.
    const followed = orderer.session.latest();
    let nextAt = this.#least = Infinity;
    this.#waiters = this.#waiters.filter(({ position, dueAt, until, resolve, reject }) => {
      if (position.major <= followed) resolve();
      else if (dueAt > until) reject(behind(position, Math.ceil(dueAt - now)));
      else {
        nextAt = Math.min(nextAt, dueAt);
        this.#least = Math.min(this.#least, position.major);
        return true;
      }
      return false;
    });
    this.#cancelTimer();
    if (nextAt === Infinity) return;
    MARK: mark?.("order: a write waits for its client's position");
    this.#cancelTimer = after(Math.ceil(nextAt - now), () => this.#poll());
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

function behind(position: Position, aheadMs: Millis): CarillonError {
  const after = formatPosition(position);
  const advice = aheadMs > foreignAheadMs
    ? "send it without that position if the cluster has been restored or recreated since"
    : "try again, or use another node";
  return errorFrom("behind", {
    action: `order this write after ${after}`,
    text: `that is ${aheadMs} ms ahead of this node's clock`,
    remark: `; nothing was written, so ${advice}`,
  }, { retryable: true, retryAfterMs: Math.min(aheadMs, orderWaitMsMax), facts: { after, aheadMs } });
}
