/** A reader's place in a history. It gets the changes of its keys in the order of their positions. */
import { before, comparePositions, latest, type Position } from "../../../core/position.ts";
import { contains, type KeyRange, overlap } from "../keys.ts";
import type { Changes, Late } from "./changes.ts";
import type { Changed } from "./cursor_values.ts";
import { type Found, hashOfKey } from "./record_log.ts";
import { mayHaveKeepAlives, type Renewals } from "./renewals.ts";
import { isLate, keepAliveKind, placeholderKind, putKind } from "./run.ts";

export class Cursor implements KeyRange {
  readonly from: string;
  readonly to: string | null;
  /**
   * `waits`: the cursor is caught up, and the next change in its range will move it directly there, skipping the
   * changes in between. Only a cursor with a listener waits.
   */
  state: "alone" | "reads" | "waits" = "alone";
  /** Set by `seek` if the cursor is blocked by a parked command that writes some of its keys. */
  heldAt: Position | null = null;
  /** `History.steps` when the cursor was last known to be caught up. */
  step = 0;
  /** The item of the next change, if it came from the disk. */
  item: Uint8Array | null = null;
  /** The next change, if it is a keep-alive. Its run outlasts an eviction. */
  keepAlive: Found | null = null;
  /** The next change, if it is one of `Changes.purged`. */
  purged: Changed | null = null;
  #changes: Changes;
  /** The number of the next record to examine. */
  #at: number;
  /** Changes up to this position are skipped; null once a later one has been seen. */
  #after: Position | null;
  /** The unread changes of the placeholder at `#at`. */
  #late: Late | null = null;
  /** The index of the next purged key of that placeholder. */
  #purgedAt = 0;
  /** Null unless the range is a single key. */
  readonly #hash: number | null;
  /** The cursor's place among the renewals; null if its range has no keep-alives. */
  readonly #renewed: { log: Renewals; at: number; readonly after: Position } | null;
  /** The position of the last change that was taken, and how many have been taken there. */
  #takenAt: Position | null = null;
  #taken = 0;
  /** How many of these the cursor will meet again, in a history that has replaced its own. */
  #repeats = 0;
  /** The value of the next change has been erased. */
  #isErased = false;

  constructor({ from, to }: KeyRange, after: Position, changes: Changes, renewals: Renewals) {
    this.from = from;
    this.to = to;
    this.#changes = changes;
    this.#after = after;
    this.#at = changes.firstAfter(after);
    this.#hash = to === `${from}\0` ? hashOfKey(from) : null;
    this.#renewed = mayHaveKeepAlives(this) ? { log: renewals, at: renewals.firstAfter(after), after } : null;
  }

  /** The number of the record that `seek` has found, unless that is a keep-alive or purged. */
  get next(): number {
    return this.#late?.from ?? this.#at;
  }

  /** Whether a change that the cursor has not passed may have been evicted, or has been erased. */
  get isLost(): boolean {
    const changes = this.#changes;
    return this.#isErased || this.state !== "waits" && this.#at < changes.first &&
        (this.#after === null || comparePositions(changes.oldest, this.#after) > 0);
  }

  /** Moves a waiting cursor to the newest record. */
  wake(step: number): void {
    if (this.state !== "waits") return;
    this.state = "reads";
    this.#at = this.#changes.end - 1;
    this.step = step;
  }

  /** See `History.seek`. */
  seek(changes: Changes, renewals: Renewals, step: number): Position | null | "lost" {
    if (changes !== this.#changes) this.#continueIn(changes);
    this.heldAt = null;
    if (this.isLost) return "lost";
    let found = this.state === "waits" ? null : this.#seekChange(step);
    for (
      ;
      this.#repeats > 0 && found !== null && comparePositions(found, this.#takenAt!) === 0;
      this.#repeats--
    ) {
      this.#pass();
      found = this.#seekChange(step);
    }
    if (this.#isErased || found !== null && !changes.erased.isEmpty && this.#lacksValue()) {
      this.#isErased = true;
      return "lost";
    }
    if (this.#renewed === null) return found;
    const keepAlive = this.#seekKeepAlive(renewals, found ?? this.heldAt);
    if (keepAlive === null) return found;
    this.heldAt = null;
    return keepAlive;
  }

  /** Moves past the change that `seek` has found at this position. */
  advance(position: Position): void {
    if (this.keepAlive !== null) {
      this.keepAlive = null;
      return;
    }
    this.#taken = this.#takenAt !== null && comparePositions(position, this.#takenAt) === 0
      ? this.#taken + 1
      : 1;
    this.#takenAt = position;
    this.#repeats = 0;
    this.item = null;
    this.#pass();
  }

  #lacksValue(): boolean {
    if (this.purged !== null) return false;
    const run = this.#changes.runOf(this.next);
    const record = this.next - run.first;
    return run.kind(record) === putKind && this.#changes.lacksValue(run, record);
  }

  #pass(): void {
    if (this.purged !== null) [this.purged, this.#purgedAt] = [null, this.#purgedAt + 1];
    else if (this.#late === null) this.#at++;
    else {
      this.#late.from++;
      this.#late.count--;
    }
  }

  #seekChange(step: number): Position | null {
    const changes = this.#changes;
    // The evicted records had nothing for this cursor.
    if (this.#at < changes.first) this.#at = changes.first;
    while (this.#at < changes.end) {
      const run = changes.runOf(this.#at);
      if (this.#hash !== null && !run.hasPlaceholders && !run.mayHave(this.#hash)) {
        this.#at = run.first + run.count;
      }
      for (; this.#at < run.first + run.count; this.#at++) {
        const record = this.#at - run.first;
        if (run.has(record, isLate) || this.#after !== null && !run.isAfter(record, this.#after)) continue;
        this.#after = null;
        if (run.kind(record) !== placeholderKind) {
          if (run.isIn(record, this)) return run.position(record);
          continue;
        }
        const position = this.#seekLate(run.position(record));
        if (position !== null || this.heldAt !== null || this.#isErased) return position;
      }
    }
    this.step = step;
    if (this.state === "reads") this.state = "waits";
    return null;
  }

  /** Returns the placeholder's position, if it has another change in range. Sets `heldAt` if it is still parked. */
  #seekLate(position: Position): Position | null {
    const changes = this.#changes;
    const held = changes.heldAt(position);
    if (held?.placeholder === this.#at) {
      if (held.ranges.some((range) => overlap(range, this))) this.heldAt = position;
      return null;
    }
    const late = this.#late ??= { from: 0, count: 0, ...changes.lates.get(this.#at) };
    for (; late.count > 0; this.#pass()) {
      const run = changes.runOf(late.from);
      if (run.isIn(late.from - run.first, this)) return position;
    }
    if (this.#seekPurged(position)) return position;
    [this.#late, this.#purgedAt] = [null, 0];
    return null;
  }

  /** Whether the placeholder has another purged key in range. The cursor is lost if those are evicted. */
  #seekPurged(position: Position): boolean {
    const page = this.#changes.purged.at(this.#at);
    if (page === undefined || !overlap(page, this)) return false;
    const { keys } = page;
    this.#isErased = keys === null;
    if (keys === null) return false;
    for (let end = keys.length; this.#purgedAt < end && keys[this.#purgedAt]! < this.from;) {
      const middle = (this.#purgedAt + end) >>> 1;
      if (keys[middle]! < this.from) this.#purgedAt = middle + 1;
      else end = middle;
    }
    const key = keys[this.#purgedAt];
    if (key === undefined || !contains(this, key)) return false;
    this.purged = { key, position, content: null };
    return true;
  }

  /** The position of the next keep-alive, if that is before `end`. */
  #seekKeepAlive(log: Renewals, end: Position | null): Position | null {
    if (this.keepAlive !== null) return this.keepAlive.run.position(this.keepAlive.record);
    const renewed = this.#renewed!;
    if (renewed.log !== log) Object.assign(renewed, { log, at: 0 });
    for (renewed.at = Math.max(renewed.at, log.first); renewed.at < log.end; renewed.at++) {
      const run = log.runOf(renewed.at);
      const record = renewed.at - run.first;
      if (
        run.kind(record) !== keepAliveKind || !run.isIn(record, this) || !run.isAfter(record, renewed.after)
      ) {
        continue;
      }
      const position = run.position(record);
      if (end !== null && comparePositions(position, end) >= 0) return null;
      renewed.at++;
      this.keepAlive = { run, record };
      return position;
    }
    return null;
  }

  /** Finds the cursor's place in the history of a restored state. */
  #continueIn(changes: Changes): void {
    const passed = this.#passed();
    const isWithin = passed !== null && this.#takenAt !== null && comparePositions(passed, this.#takenAt) < 0;
    this.#repeats = isWithin ? this.#taken : 0;
    this.#changes = changes;
    this.#after = passed;
    this.#late = this.item = this.purged = null;
    this.#purgedAt = 0;
    // A checkpoint has no record of the keys that `opPurgeEntries` has deleted.
    if (passed !== null && comparePositions(changes.erased.through(this), passed) > 0) this.#isErased = true;
    this.#at = passed === null || comparePositions(changes.oldest, passed) > 0
      ? -1
      : changes.firstAfter(passed);
    if (this.state === "waits") this.state = "reads";
  }

  /** All changes up to this position have been taken or skipped. Null if that is not known. */
  #passed(): Position | null {
    const changes = this.#changes;
    if (this.isLost) return this.#after;
    let passed = changes.last;
    for (let at = Math.max(this.#at, changes.first); at < changes.end && this.state !== "waits"; at++) {
      const run = changes.runOf(at);
      if (run.has(at - run.first, isLate)) continue;
      passed = before(run.position(at - run.first));
      break;
    }
    return latest(passed, this.#after ?? passed);
  }
}
