/** Reads the messages of a trimmed part of the order from the replicas that retain them, merged by position. */
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { comparePositions, formatPosition, latest, type Position } from "../../core/position.ts";
import { errorFrom } from "../../core/reasons.ts";
import type { Context } from "../call/context.ts";
import { boundary } from "../call/peers/positions.ts";
import type { Message } from "../machines/multicast/command.ts";
import type { Retained, RetainedMessages } from "../machines/multicast/retained.ts";
import type { Trimmed } from "../stream/merged.ts";
import type { ReplicaWait } from "./replica_wait.ts";

export interface Recalled {
  readonly position: Position;
  readonly message: Message;
}

export class Recall {
  /** Every message of the trimmed part has been taken. */
  isDone = false;
  readonly #context: Context;
  readonly #trimmed: Trimmed;
  readonly #wait: ReplicaWait;
  /** The groups whose replica has yet to pass the trimmed part. */
  readonly #behind: GroupId[];
  #after: Position;
  /** The disk read of the next message. */
  #read: "pending" | Recalled | { readonly error: unknown } | null = null;

  constructor(context: Context, trimmed: Trimmed, wait: ReplicaWait) {
    this.#context = context;
    this.#trimmed = trimmed;
    this.#wait = wait;
    this.#behind = [...trimmed.groups];
    this.#after = trimmed.after;
  }

  /** The group whose replica it waits for, if any. */
  get awaited(): GroupId | undefined {
    return this.#behind.at(-1);
  }

  /** Returns null at the end, or else calls `wake` when it may continue. Throws `compacted` if the next message is evicted. */
  take(wake: () => void): Recalled | null {
    const read = this.#read;
    if (read === "pending") return null;
    this.#read = null;
    if (read !== null) {
      if ("error" in read) throw read.error;
      return this.#pass(read);
    }
    if (!this.#havePassed(wake)) return null;
    const { groups, upTo } = this.#trimmed;
    const hosted = groups.map((group) => this.#context.replicas.messages(group));
    this.#checkEvicted(hosted.map(({ machine }) => machine.retained));
    let next: { readonly retained: RetainedMessages; readonly first: Retained } | undefined;
    for (const { machine: { retained } } of hosted) {
      const first = retained.firstAfter(this.#after);
      if (first !== undefined && comparePositions(first.position, next?.first.position ?? upTo) <= 0) {
        next = { retained, first };
      }
    }
    // An undecided message to several groups may yet be retained before it.
    if (hosted.some(({ replica }) => this.#wait.forDecision(replica, next?.first.position ?? upTo, wake))) {
      return null;
    }
    this.isDone = next === undefined;
    return next === undefined ? null : this.#load(next.retained, next.first, wake);
  }

  #havePassed(wake: () => void): boolean {
    const { upTo } = this.#trimmed;
    for (let group = this.awaited; group !== undefined; group = this.awaited) {
      const { replica } = this.#context.replicas.messages(group);
      if (comparePositions(replica.applied, upTo) >= 0) this.#behind.pop();
      else {
        this.#wait.forPosition(replica, upTo, () => {
          if (this.awaited === group) this.#behind.pop();
          wake();
        });
        return false;
      }
    }
    return true;
  }

  #checkEvicted(all: readonly RetainedMessages[]): void {
    const evictedUpTo = all.map((retained) => retained.evictedUpTo).reduce(latest);
    const { upTo, skip } = this.#trimmed;
    // The journal has everything after `upTo`.
    const oldest = comparePositions(evictedUpTo, upTo) < 0 ? evictedUpTo : upTo;
    if (comparePositions(oldest, this.#after) <= 0) return;
    if (!all.some((retained) => retained.mayLack(this.#after, upTo))) return;
    if (!skip(oldest)) throw evicted(this.#context, oldest);
    this.#after = oldest;
  }

  #load(retained: RetainedMessages, first: Retained, wake: () => void): Recalled | null {
    const { position } = first;
    const message = retained.read(first);
    if (!(message instanceof Promise)) return this.#pass({ position, message });
    MARK: mark?.("deliveries: a retained message is read from disk", true, position.group);
    this.#read = "pending";
    message.then((message) => this.#read = { position, message }, (error: unknown) => {
      // After an eviction or a restore, the next call finds out what is left.
      this.#read = retained.firstAfter(this.#after) === first ? { error } : null;
    }).then(wake).catch((error) => this.#context.orderer.report(error));
    return null;
  }

  /** A message to several groups has one position in all of them, so this passes its copies too. */
  #pass(recalled: Recalled): Recalled {
    this.#after = recalled.position;
    return recalled;
  }
}

function evicted(context: Context, upTo: Position): CarillonError {
  const oldest = boundary(context, formatPosition(upTo));
  return errorFrom("compacted", {
    kind: "messages-evicted",
    action: "continue these deliveries",
    text: `messages up to ${oldest} are no longer retained, so some may have been missed`,
    remark: '; continue after that position, or from "start"',
  }, { facts: { oldest } });
}
