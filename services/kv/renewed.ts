/**
 * One group's renewals for a watch (docs/design/services.md#renewals-in-a-watch). They are not ordered changes: each reports the
 * current deadline of an entry that the reader has. So where the log of renewals has a gap, all deadlines are reported instead.
 */
import { mark } from "../../core/mark.ts";
import { before, comparePositions, formatPosition, type Position, start } from "../../core/position.ts";
import type { Renewal } from "../api.ts";
import type { Context } from "../call/context.ts";
import { unixMs } from "../call/time.ts";
import type { KeyRange } from "../machines/keys.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import type { Renewals } from "../machines/kv/renewals.ts";
import { deadlineKind } from "../machines/kv/run.ts";
import { rangeClaim } from "../machines/parking/claims.ts";
import { binaryBytes } from "../memory/bytes.ts";
import { binaryText } from "../memory/text.ts";
import type { Hosted } from "../replica/replicas.ts";

export class RenewedEntries {
  readonly #context: Context;
  readonly #hosted: Hosted<KvMachine>;
  readonly #keys: KeyRange;
  readonly #after: Position;
  /** The log that `#unread` refers to. Null if the next round has to report all deadlines. */
  #log: Renewals | null;
  #unread: number;
  /** The keys that the current round has yet to report. */
  #round: Iterator<string, void> | null = null;
  /** Once the round has ended, all renewals before this position are reported. */
  #covered: Position = start;
  /** Keys whose parked write the reader may have seen at another replica. They are reported once it is decided here. */
  readonly #deferred = new Set<string>();

  constructor(context: Context, hosted: Hosted<KvMachine>, keys: KeyRange, after: Position) {
    this.#context = context;
    this.#hosted = hosted;
    this.#keys = keys;
    this.#after = after;
    const { history } = hosted.machine;
    const { renewals } = history;
    // Keys arrive with their deadlines, but their former group may no longer have them for a reader that is behind.
    const arrival = history.movedInAt(keys.from, keys.to);
    const hasArrived = arrival.major > 0 && arrival.major >= after.major;
    this.#log = hasArrived || comparePositions(renewals.oldest, after) > 0 ? null : renewals;
    this.#unread = renewals.firstAfter(after);
  }

  /** Whether there may be something left to report. */
  get isPending(): boolean {
    const log = this.#hosted.machine.history.renewals;
    if (this.#round !== null || log !== this.#log || this.#unread < log.first) return true;
    while (this.#unread < log.end && this.#keyOf(log, this.#unread) === null) this.#unread++;
    return this.#unread < log.end;
  }

  /** A replica that is behind the reader may still have entries that the reader has seen replaced or deleted. */
  isBehind(passed: Position): boolean {
    return comparePositions(passed, this.#after) < 0;
  }

  /**
   * The reader has all changes up to `emitted`, and its next event is at `next`. Returns null once it has the renewals up to
   * there. Later ones wait, so that they cannot keep a slow reader from its changes. `passed`: how far the group has got.
   */
  take(emitted: Position, next: Position | null, passed: Position): Renewal | null {
    if (this.isBehind(passed)) return null;
    for (const key of this.#deferred) {
      if (this.#isParked(key)) continue;
      this.#deferred.delete(key);
      const renewal = this.#renewalOf(key, emitted);
      if (renewal !== null) return renewal;
    }
    for (;;) {
      const step = this.#round?.next();
      if (step !== undefined && !step.done) {
        const renewal = this.#renewalOf(step.value, emitted);
        if (renewal !== null) return renewal;
        continue;
      }
      this.#round = null;
      if (next !== null && comparePositions(next, this.#covered) < 0) return null;
      const parked = this.#hosted.replica.parking.firstWriter(rangeClaim(this.#keys))?.position;
      this.#covered = parked !== undefined && comparePositions(parked, passed) <= 0 ? before(parked) : passed;
      if (!this.isPending) return null;
      const log = this.#hosted.machine.history.renewals;
      this.#round = log === this.#log ? this.#logged(log, this.#unread, log.end) : this.#all();
      [this.#log, this.#unread] = [log, log.end];
    }
  }

  *#logged(log: Renewals, from: number, end: number): Generator<string, void> {
    const seen = new Set<string>();
    for (let number = from; number < end; number++) {
      if (number < log.first) return yield* this.#all();
      const key = this.#keyOf(log, number);
      if (key === null || seen.has(key)) continue;
      seen.add(key);
      yield key;
    }
  }

  /** Null unless the record renews one of the watched keys. */
  #keyOf(log: Renewals, number: number): string | null {
    const run = log.runOf(number);
    const record = number - run.first;
    return run.kind(record) === deadlineKind && run.isIn(record, this.#keys) ? run.key(record) : null;
  }

  *#all(): Generator<string, void> {
    const { machine } = this.#hosted;
    const { from, to } = this.#keys;
    for (let key = machine.deadlines.firstKey(from, to); key !== null;) {
      MARK: mark?.("watch: reports all deadlines", true, this.#hosted.replica.home);
      yield key;
      key = machine.deadlines.firstKey(`${key}\0`, to);
    }
  }

  #isParked(key: string): boolean {
    const writer = this.#hosted.replica.parking.firstWriter(rangeClaim({ from: key, to: `${key}\0` }));
    return writer !== undefined && comparePositions(writer.position, this.#after) <= 0;
  }

  /** Null unless the reader has the key's current entry. A put that it has yet to get carries the current deadline. */
  #renewalOf(key: string, emitted: Position): Renewal | null {
    const { machine } = this.#hosted;
    const [version, deadline] = [machine.versionOf(key), machine.deadlines.of(key)];
    if (version === null || deadline === null || comparePositions(version, emitted) > 0) return null;
    // The reader gets this key from another group.
    if (machine.moves.isForeign(key)) return null;
    if (machine.history.movedInAt(key, `${key}\0`).major > this.#after.major) return null;
    if (this.#isParked(key)) {
      this.#deferred.add(key);
      return null;
    }
    return {
      kind: "renew",
      key: binaryText(key),
      keyBytes: binaryBytes(key),
      version: formatPosition(version),
      expiresAtMs: unixMs(deadline, this.#context.times()),
    };
  }
}
