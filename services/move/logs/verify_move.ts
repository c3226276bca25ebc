/**
 * Compares a batch of moving logs in its source and its target, by count and hash (docs/design/placement.md). Records never change, so
 * most are compared while the logs are in use.
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Context } from "../../call/context.ts";
import { checkNotCancelled, MoveMismatch, overtaken, pause } from "../../call/ordering/move_steps.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { ready } from "../../call/ready.ts";
import { plainName } from "../../machines/log/command.ts";
import type { MovingLog, Step } from "../../machines/log/move_command.ts";
import type { Extent } from "../../machines/log/outcome.ts";
import { Hash } from "../../memory/hash.ts";

const recordsPerPage = 1_000;
/** Bytes that are hashed between two pauses, and for one call. */
const stepBytes = 256 << 10;
const callBytes = 16 << 20;
/** What a record costs in addition to its payload. */
const recordBytes = 100;
const what = (): string => "verify moved logs";

/** Consecutive records of a log. */
interface Page extends Extent {
  readonly name: string;
}

/** All of a log but the content of its records. */
interface Rest extends Extent {
  readonly retention: string;
  readonly queue: string;
}

interface Attempt extends Pick<Step, "number" | "epoch"> {
  readonly source: GroupId;
  readonly target: GroupId;
}

interface Question extends Pick<Attempt, "number" | "epoch"> {
  readonly group: GroupId;
  readonly names: readonly string[];
  readonly pages: readonly Page[];
  readonly wantsRest: boolean;
}

/** Returns a hash for each page, which is null if the page is not all there. Returns null once the group has no copies. */
const digestCall = peerCall(
  "move-log-digest",
  async (context, { group, number, epoch, names, pages, wantsRest }: Question, options) => {
    await ready(context, context.replicas.log(group).replica, options, what);
    const hasher = new Hasher(context, group);
    const hashes: (string | null)[] = [];
    for (const page of pages) {
      const hashed = await hasher.page(page, Infinity);
      hashes.push(hashed?.next === page.next ? hashed.hash : null);
    }
    const rest = wantsRest ? await hasher.rest(names) : [];
    // This throws a retryable error if the node has given up its replica meanwhile.
    const { machine } = context.replicas.log(group);
    const batch = context.replicas.logMoves.get(group)!.machine.state.batches.get(number);
    // A later driver has dropped the copies to begin again.
    if (batch?.stage === "incoming" && batch.epoch > epoch) throw overtaken(what());
    return names.every((name) => machine.isElsewhere(name)) ? { hashes, rest } : null;
  },
);

export class LogVerifier {
  /** The first difference that was found. */
  mismatch: MoveMismatch | null = null;
  /** Records are compared only once, so such a difference would not be found again. */
  hasBadRecords = false;
  readonly #context: Context;
  readonly #attempt: Attempt;
  readonly #names: readonly string[];
  readonly #signal: AbortSignal;
  /** For each log, the offset up to which its records have been compared. */
  readonly #compared = new Map<string, number>();

  constructor(
    context: Context,
    attempt: Attempt,
    names: readonly string[],
    signal: AbortSignal,
  ) {
    this.#context = context;
    this.#attempt = attempt;
    this.#names = names;
    this.#signal = signal;
  }

  /**
   * Compares the records that have been `copied` so far; after the hand-over, `all` of the logs. Returns the number of calls
   * that it took.
   */
  async compare(copied: readonly Extent[] | "all"): Promise<number> {
    const [context, names, { source, target, number, epoch }] = [this.#context, this.#names, this.#attempt];
    const isFinal = copied === "all";
    for (let calls = 1;; calls++) {
      checkNotCancelled(this.#signal, what());
      const hasher = new Hasher(context, source);
      const pages = await this.#nextPages(hasher, copied);
      const isLast = hasher.bytes < callBytes;
      if (pages.length === 0 && !isFinal) return calls - 1;
      const question = { group: target, number, epoch, names, pages, wantsRest: isFinal && isLast };
      const [copy, rest] = await Promise.all([
        context.peers.call(digestCall, [target], question, { what }),
        question.wantsRest ? hasher.rest(names) : [],
      ]);
      // Another node has completed the move.
      if (copy === null) return calls;
      rest.forEach((original, at) => this.mismatch ??= difference(names[at]!, original, copy.rest[at]!));
      for (const [at, { name, first, next, hash }] of pages.entries()) {
        // Another node has copied a trim that this one has yet to see.
        if (copy.hashes[at] === null && !isFinal) throw overtaken(what());
        if (copy.hashes[at] === hash) continue;
        this.hasBadRecords = true;
        this.mismatch ??= new MoveMismatch(`records ${first} to ${next - 1} ${ofLog(name)}`);
      }
      if (isLast || this.mismatch !== null) return calls;
    }
  }

  async #nextPages(hasher: Hasher, copied: readonly Extent[] | "all"): Promise<readonly HashedPage[]> {
    const { machine } = this.#context.replicas.log(this.#attempt.source);
    const pages: HashedPage[] = [];
    for (const [at, name] of this.#names.entries()) {
      while (hasher.bytes < callBytes) {
        const kept = machine.extent(name);
        const first = Math.max(kept.first, this.#compared.get(name) ?? 0);
        const next = Math.min(
          kept.next,
          first + recordsPerPage,
          copied === "all" ? Infinity : copied[at]!.next,
        );
        if (first >= next) break;
        const page = (await hasher.page({ name, first, next }, stepBytes))!;
        pages.push(page);
        this.#compared.set(name, page.next);
      }
    }
    return pages;
  }
}

const arrivedCall = peerCall(
  "move-log-arrived",
  async (context, { group, logs }: { group: GroupId; logs: readonly MovingLog[] }, options) => {
    const { replica } = context.replicas.log(group);
    const { machine } = context.replicas.logMoves.get(group)!;
    const hasArrived = ({ name, moves }: MovingLog): boolean => machine.hasReached(name, moves + 1);
    if (!logs.every(hasArrived)) await ready(context, replica, options, what);
    return logs.map(hasArrived);
  },
);

/** The logs that the target has not taken over. After `own`, there are some only if a recovery has set either group back. */
export async function notArrived(
  context: Context,
  group: GroupId,
  logs: readonly MovingLog[],
): Promise<readonly MovingLog[]> {
  const arrived = await context.peers.call(arrivedCall, [group], { group, logs }, { what });
  return logs.filter((_, at) => !arrived[at]);
}

function difference(name: string, original: Rest, copy: Rest): MoveMismatch | null {
  if (original.first !== copy.first || original.next !== copy.next) {
    return new MoveMismatch(`records ${ofLog(name)}`, original.next - original.first, copy.next - copy.first);
  }
  if (original.queue !== copy.queue) return new MoveMismatch(`consumers and delays ${ofLog(name)}`);
  return original.retention === copy.retention ? null : new MoveMismatch(`retention limits ${ofLog(name)}`);
}

function ofLog(name: string): string {
  return `of log "${plainName(name)}"`;
}

type HashedPage = Page & { readonly hash: string };

/** Hashes the logs of this node's replica of a group, with pauses. */
class Hasher {
  bytes = 0;
  #pausedAt = 0;
  readonly #context: Context;
  readonly #group: GroupId;

  constructor(context: Context, group: GroupId) {
    this.#context = context;
    this.#group = group;
  }

  /** The result may end before the page does. Null if the log lacks the first record. */
  async page({ name, first, next }: Page, bytesMax: number): Promise<HashedPage | null> {
    const { machine } = this.#context.replicas.log(this.#group);
    const kept = machine.extent(name);
    if (first < kept.first || first >= kept.next) return null;
    const records = await machine.read(name, first, next - first, bytesMax);
    const hash = new Hash();
    for (const { position: { major, group, minor }, appendedAtMs = 0, type, bytes } of records) {
      hash.number(major).number(group).number(minor).number(appendedAtMs).text(type).bytes(bytes);
      this.bytes += recordBytes + bytes.byteLength;
    }
    await this.#pauseIfDue();
    return { name, first, next: first + records.length, hash: hash.digest() };
  }

  async rest(names: readonly string[]): Promise<readonly Rest[]> {
    const { replicas } = this.#context;
    const all: Rest[] = [];
    for (const name of names) {
      const queue = new Hash();
      for (const item of replicas.queue(this.#group).machine.items(name)) {
        queue.bytes(item);
        this.bytes += item.byteLength;
        await this.#pauseIfDue();
      }
      const retention = JSON.stringify(replicas.retentions.get(this.#group)!.machine.all.get(name)) ?? "";
      all.push({ ...replicas.log(this.#group).machine.extent(name), retention, queue: queue.digest() });
    }
    return all;
  }

  async #pauseIfDue(): Promise<void> {
    if (this.bytes - this.#pausedAt < stepBytes) return;
    this.#pausedAt = this.bytes;
    await pause(this.#context);
  }
}
