/**
 * Converts between etcd's revisions and positions (docs/design/adapters.md). The revision at a position is the value that the
 * counter's entry had there. Before the counter began, as in the history that 0.1.x has stored, it is the timestamp.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { GroupId, Micros } from "../../../../core/ids.ts";
import { before, formatPosition, parsePosition } from "../../../../core/position.ts";
import type { CallOptions, Change, Entry, Version } from "../../../../services/api.ts";
import {
  type Counter,
  counterKey,
  decodeCounter,
  etcdType,
  jumpFrom,
  storedKeys,
} from "../../../../services/machines/kv/etcd_layout.ts";
import type { Session } from "../../../access/session.ts";
import { hasCode } from "../../../util/errors.ts";
import { sleep, type Timers } from "../../../util/timer.ts";
import { keyValueOf, timestampOf } from "./layout.ts";
import type { KeyValue } from "./messages.ts";

/** Gives the revision of each change of a watch that covers `followedKeys`. It must see them all, in order. */
export type RevisionFollower = (change: Change) => number;

/** The counter and the keys of etcd. */
export const followedKeys = { from: counterKey, to: storedKeys.to } as const;

interface Host {
  readonly own: Session;
  readonly clock: Timers;
  home(): GroupId;
}

const searchesKept = 1_024;
const beginRetryMs = 50;
/** A revision this far ahead is no future one, but a timestamp of the cluster that a backup came from. */
const foreignLead = 1e12;

export class Revisions {
  readonly #host: Host;
  /** The latest counter that has been seen, and the last position at which it is known to be current. */
  #latest: { readonly counter: Counter; until: Version } | null = null;
  /** The group in which the counter was found. One that replaces a lost group has none. */
  #countedIn: GroupId = 0;
  #preparing: Promise<void> | null = null;
  readonly #found = new Map<number, Version>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** Whether `prepare` has nothing to do. */
  get isPrepared(): boolean {
    return this.#countedIn === this.#host.home();
  }

  /** The revision to which the counter last jumped, after a restore or a recovery; otherwise at most 1. */
  get jumpedTo(): number {
    const counter = this.#latest?.counter;
    return counter === undefined || counter.first === counter.beganAt ? 0 : counter.first;
  }

  /** Makes the replicas count. Call it before a client gets a revision. */
  prepare(call: { options(): CallOptions }): Promise<void> {
    // The callers have not been admitted yet, so they share one attempt.
    return this.#preparing ??= this.#prepare(call).finally(() => this.#preparing = null);
  }

  async #prepare(call: { options(): CallOptions }): Promise<void> {
    const { service } = this.#host.own;
    while (!this.isPrepared) {
      const home = this.#host.home();
      const found = (): void => void (this.#countedIn = home);
      const { entry, position } = await service.kv.read(counterKey, {
        consistency: "local",
        ...call.options(),
      });
      if (this.#note(entry, position) !== null) return found();
      const begin = { name: "begin", origin: await this.#origin(entry, call.options()) } as const;
      const result = await service.txn().etcd(counterKey, begin).commit(call.options());
      // A parked command holds etcd's keys.
      if (!result.ok) await sleep(this.#host.clock, beginRetryMs);
      else if (await this.#counterAt(result.position, call.options()).catch(nullIfCompacted) !== null) {
        found();
      }
    }
  }

  keyValueOf(entry: Entry, key?: Uint8Array): KeyValue {
    return keyValueOf(entry, this.#latest?.counter ?? null, key);
  }

  /** The store's revision at a position. Throws `compacted`. */
  at(position: Version, options?: CallOptions): number | Promise<number> {
    return this.#cachedAt(position)?.revision ??
      this.#counterAt(position, options).then((counter) => counter?.revision ?? this.#uncounted(position));
  }

  /** For a response that has no keys, and so need not fail if the position has left the history. */
  async atOrAfter(after: Version, options?: CallOptions): Promise<number> {
    const revision = await Promise.resolve(this.at(after, options)).catch(nullIfCompacted);
    if (revision !== null) return revision;
    const { entry, position } = await this.#host.own.service.kv.read(counterKey, options);
    return this.ofCounter(entry, position);
  }

  /** Like `at`, with the counter's entry as it was read there. */
  ofCounter(entry: Entry | null, position: Version): number {
    return this.#note(entry, position)?.revision ?? this.#uncounted(position);
  }

  /** For a watch of any of etcd's keys. Throws `compacted`. */
  ofChange(change: Change): number | Promise<number> {
    return change.kind === "put" ? this.keyValueOf(change.entry).mod_revision : this.at(change.position);
  }

  /** For a watch that starts after this position. Throws `compacted`. */
  async follow(after: Version): Promise<RevisionFollower> {
    let counter = await this.#counterAt(after);
    return (change) => {
      const position = change.kind === "put" ? change.entry.version : change.position;
      if (change.kind === "put" && change.entry.key === counterKey) {
        counter = this.#note(change.entry, position);
      }
      return counter?.revision ?? this.#uncounted(position);
    };
  }

  /**
   * The last position at which the store had this revision; `now` for one that it had not passed there. Throws
   * `compacted`, also for a revision of another history, such as a restored cluster's predecessor.
   */
  async positionOf(revision: number, now: Version, options?: CallOptions): Promise<Version> {
    const counter = await this.#counterAt(now, options);
    const current = counter?.revision ?? this.#uncounted(now);
    if (revision > current + foreignLead && revision <= timestampOf(now)) throw compacted(revision);
    const wanted = Math.max(revision, 1);
    if (wanted >= current) return now;
    if (counter !== null && wanted >= counter.first) {
      return this.#found.get(wanted) ?? await this.#search(wanted, counter, options);
    }
    if (counter !== null && counter.first !== counter.beganAt) throw compacted(revision);
    return await this.#positionOfTimestamp(revision, options);
  }

  /** The `compact_revision` for a watch that got this error: it can start there. Null if that is unknown. */
  async resumeAt({ facts: { oldest } }: CarillonError): Promise<number | null> {
    if (typeof oldest !== "string") return null;
    try {
      const [revision, counter] = [await this.at(oldest), this.#latest?.counter];
      return (counter === undefined || counter.first === counter.beganAt
        ? revision
        : Math.max(revision, counter.first)) + 1;
    } catch (error) {
      if (hasCode(error, "compacted")) return null;
      throw error;
    }
  }

  /** 0 for the timestamp. `copy`: what a restore or an import has left under the counter's key. */
  async #origin(copy: Entry | null, options: CallOptions): Promise<number> {
    // A counter that this node has seen was lost with the group's data.
    const held = Math.max(
      copy && decodeCounter(copy.bytes())?.revision || 0,
      this.#latest?.counter.revision ?? 0,
    );
    if (copy !== null || held > 0) return jumpFrom(held);
    // Keys from the backup of an earlier release have timestamps as creation revisions.
    const { entries } = await this.#host.own.service.kv.scan({
      prefix: storedKeys.from,
      limit: 16,
      ...options,
    });
    return entries.some(({ type }) => type.startsWith(etcdType)) ? 0 : 1;
  }

  #uncounted(position: Version): number {
    if (this.#latest !== null && position > this.#latest.until) {
      const why = "its counter was lost with the group's data, and the next call begins a new one; try again";
      throw new CarillonError("joining", `Cannot tell etcd's revision: ${why}`, { retryable: true });
    }
    return Math.min(timestampOf(position), this.#latest?.counter.origin ?? Infinity);
  }

  #cachedAt(position: Version): Counter | undefined {
    const latest = this.#latest;
    const isKnown = latest !== null && position <= latest.until &&
      timestampOf(position) > latest.counter.writtenAt;
    return isKnown || position === latest?.until ? latest!.counter : undefined;
  }

  async #counterAt(at: Version, options?: CallOptions): Promise<Counter | null> {
    return this.#cachedAt(at) ??
      this.#note(await this.#host.own.service.kv.get(counterKey, { at, ...options }), at);
  }

  /** Null unless the replicas have written the entry. */
  #note(entry: Entry | null, position: Version): Counter | null {
    const counter = entry === null ? null : decodeCounter(entry.bytes());
    const isCounter = counter !== null && counter.writtenAt === timestampOf(entry!.version);
    if (this.#latest === null || position > this.#latest.until) {
      if (isCounter) this.#latest = { counter, until: position };
      else this.#countedIn = 0;
    }
    return isCounter ? counter : null;
  }

  /** Finds the write of the next revision in the counter's history. Interpolation and bisection take turns. */
  async #search(revision: number, current: Counter, options: CallOptions | undefined): Promise<Version> {
    // That write is later than `low`, and no later than `high`.
    let [low, high] = [current.beganAt, current];
    let [last, next] = [current, current.writtenAt - 1];
    for (let probes = 0; high.revision > revision + 1; probes++) {
      if (low + 1 >= high.writtenAt) throw compacted(revision);
      if (!(next > low && next < high.writtenAt)) next = Math.floor(low / 2 + high.writtenAt / 2);
      let found: Counter | null = null;
      try {
        found = await this.#counterAt(beforeTimestamp(next + 1), options);
      } catch (error) {
        if (!hasCode(error, "compacted")) throw error;
        const { oldest } = error.facts;
        if (typeof oldest === "string") next = Math.max(next, timestampOf(oldest));
      }
      if (found !== null && found.revision > revision) high = found;
      else low = next;
      next = found === null || probes % 2 === 1 ? NaN : interpolate(last, found, revision + 1.5);
      last = found ?? last;
    }
    const position = beforeTimestamp(high.writtenAt);
    if (this.#found.size === searchesKept) this.#found.clear();
    this.#found.set(revision, position);
    return position;
  }

  /** Clients also count back from revisions that they have seen, so one just before a command is accepted. */
  async #positionOfTimestamp(revision: number, options: CallOptions | undefined): Promise<Version> {
    const position = beforeTimestamp(revision + 1);
    if (revision <= 1) return position;
    for (const major of [revision, revision + 1]) {
      const after = formatPosition({ major, group: this.#host.home(), minor: 0 });
      try {
        await this.#host.own.service.kv.get(counterKey, { consistency: "session", after, ...options });
        return position;
      } catch (error) {
        if (!hasCode(error, "compacted")) throw error;
      }
    }
    throw compacted(revision);
  }
}

/** A read there shows what the command at `position` has replaced. */
export function justBefore(position: Version): Version {
  return formatPosition(before(parsePosition(position)!));
}

/** No group has the number 0, so this is never mistaken for a position of a lost history. */
function beforeTimestamp(major: Micros): Version {
  return formatPosition({ major, group: 0, minor: 0 });
}

function interpolate(a: Counter, b: Counter, revision: number): Micros {
  return Math.floor(
    b.writtenAt + (revision - b.revision) * (a.writtenAt - b.writtenAt) / (a.revision - b.revision),
  );
}

/** A position may be evicted or announced as lost right after it was reached. The caller then reads the current state. */
export function nullIfCompacted(error: unknown): null {
  if (hasCode(error, "compacted")) return null;
  throw error;
}

function compacted(revision: number): CarillonError {
  return new CarillonError(
    "compacted",
    `Cannot read revision ${revision}: it is not in this store's history`,
  );
}
