/**
 * A busy client sends its writes for several groups to a follower (docs/design/calls.md). Two nodes keep no order between
 * them. So a write takes that detour only if no pending call shares its data, and later calls that do wait for its end.
 */
import { contains } from "../../services/machines/keys.ts";
import type { Operation, Subject } from "./call.ts";
import type { Pending } from "./pending.ts";

/** The node of a client with fewer calls has little to gain. */
const callsMin = 32;
/** After a call has had to wait, so many take no detour. A client whose calls depend on each other loses more than it gains. */
const pausedCalls = 10_000;

/** A follower that is silent for this long is stuck, or has ordered the write by now. */
const silentMs = 1_000;

export class Detours {
  readonly #all = new Claims();
  /** Of the writes that are on a detour or wait. A read holds up nothing, as at a node. */
  readonly #ahead = new Claims();
  readonly #detoured = new Set<Pending>();
  /** Oldest first. */
  readonly #waiting = new Set<Pending>();
  readonly #resume: (call: Pending) => void;
  #isReviewDue = false;
  #paused = 0;

  /** `resume` is called for each call that need wait no longer. */
  constructor(resume: (call: Pending) => void) {
    this.#resume = resume;
  }

  mustWait(operation: Operation<unknown>): boolean {
    return operation.isUrgent !== true &&
      (this.#ahead.overlaps(operation) || this.#ahead.messages > 0 && isMessage(operation));
  }

  allows(operation: Operation<unknown>): boolean {
    return operation.mayDetour === true && this.#paused === 0 && this.#all.calls.size >= callsMin &&
      !this.#all.overlaps(operation);
  }

  /** Counts a call until `leave`. */
  enter(call: Pending, isDetour: boolean, mustWait: boolean): void {
    this.#all.add(call);
    this.#paused = mustWait ? pausedCalls : Math.max(0, this.#paused - 1);
    if (isDetour || mustWait && call.operation.writes) this.#ahead.add(call);
    if (isDetour) this.#detoured.add(call);
    if (mustWait) this.#waiting.add(call);
  }

  leave(call: Pending): void {
    this.#all.delete(call);
    this.#waiting.delete(call);
    this.#release(call);
  }

  /** Stops waiting for a silent follower. Returns when to call again. */
  poll(now: number): number {
    for (const call of this.#detoured) {
      if (call.node === null || now - Math.max(call.sentAt, call.node.heardAt) < silentMs) continue;
      this.#paused = pausedCalls;
      this.#release(call);
    }
    return this.#detoured.size === 0 ? Infinity : now + silentMs / 4;
  }

  #release(call: Pending): void {
    this.#detoured.delete(call);
    if (!this.#ahead.delete(call) || this.#waiting.size === 0 || this.#isReviewDue) return;
    // One response ends many calls.
    this.#isReviewDue = true;
    queueMicrotask(() => this.#review());
  }

  #review(): void {
    this.#isReviewDue = false;
    for (const call of this.#waiting) this.#ahead.delete(call);
    for (const call of this.#waiting) {
      if (!this.mustWait(call.operation)) {
        this.#waiting.delete(call);
        this.#resume(call);
      } else if (call.operation.writes) this.#ahead.add(call);
    }
  }
}

function isMessage({ hasMessage, item }: Operation<unknown>): boolean {
  return hasMessage ?? item?.["multicast"] !== undefined;
}

/** The keys, ranges and logs of some calls. A key and a log with one name count as the same. */
class Claims {
  readonly calls = new Set<Pending>();
  messages = 0;
  readonly #names = new Map<string, number>();
  readonly #ranges = new Set<Subject>();

  add(call: Pending): void {
    this.calls.add(call);
    this.#count(call.operation, 1);
    if (isMessage(call.operation)) this.messages++;
  }

  delete(call: Pending): boolean {
    if (!this.calls.delete(call)) return false;
    this.#count(call.operation, -1);
    if (isMessage(call.operation)) this.messages--;
    return true;
  }

  overlaps({ key, log, end, others }: Subject): boolean {
    if (this.calls.size === 0) return false;
    if (others?.some((other) => this.overlaps(other))) return true;
    const name = key ?? log;
    if (name === undefined) return false;
    const own = { from: name, to: end === undefined ? `${name}\0` : end };
    for (const { key: from, end: to } of this.#ranges) {
      if (contains(own, from!) || contains({ from: from!, to: to! }, name)) return true;
    }
    if (end === undefined) return this.#names.has(name);
    for (const one of this.#names.keys()) if (contains(own, one)) return true;
    return false;
  }

  #count(subject: Subject, by: 1 | -1): void {
    const { key, log, end, others } = subject;
    if (others !== undefined) { for (const other of others) this.#count(other, by); }
    if (end !== undefined) return void (by > 0 ? this.#ranges.add(subject) : this.#ranges.delete(subject));
    const name = key ?? log;
    if (name === undefined) return;
    const count = (this.#names.get(name) ?? 0) + by;
    if (count === 0) this.#names.delete(name);
    else this.#names.set(name, count);
  }
}
