/**
 * Merges the events of several groups by position. An event is emitted once every other group has passed its position. A
 * group that has nothing to send is asked to report that, so idle streams cause no traffic.
 */
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, formatPosition, latest, type Position } from "../../core/position.ts";
import type { Renewal, Version } from "../api.ts";

/** One group's events in the order of their positions, from a replica on this node or on another. */
export interface GroupSource<E> {
  readonly group: GroupId;
  /** It reports why it waits. */
  readonly isStalled: boolean;
  /** The position of the next event; null if there is none yet. All events of one position arrive together. */
  readonly head: Position | null;
  /** All events up to this position have arrived. */
  readonly passed: Position;
  /** The position of the last command that the group is known to have. */
  readonly furthest: Position;
  /** It has passed every write that completed before the stream began, and has told `Merger.catchUp` where. */
  readonly hasCaughtUp: boolean;
  /** Whether `take` may be called. If not, the source loads the next event, and then wakes the reader. */
  isReady?(): boolean;
  take(): E;
  /** For a watch: the next renewal that has to precede the merger's next event. */
  takeRenewal?(merger: Merger<E>): Renewal | null;
  /** Wakes the reader once it has passed the position. Does nothing while an earlier request is pending. */
  ask(position: Position): void;
  /** The merger waits for a group, so a source that buffers may fetch more. */
  readAhead?(): void;
  stop(): void;
}

export interface CaughtUp {
  readonly kind: "caught-up";
  readonly position: Version;
}

export class Merger<E> {
  readonly sources: GroupSource<E>[] = [];
  /** The next event has the same position as the last. */
  continues = false;
  /** The last `take` had to wait for a group. */
  isBlocked = false;
  #emitted: Position;
  /** The position of the next `caught-up`. Later requests collect in `#wanted`, so that they cannot postpone it. */
  #due: Position | null = null;
  #wanted: Position | null;

  /**
   * The first `caught-up` is at `after` or later, and waits until all sources have caught up. With `until`, it is exactly
   * there.
   */
  constructor(after: Position, until: Position | null = null) {
    this.#emitted = this.#wanted = after;
    this.#due = until;
  }

  /** The position of the last event or `caught-up`. */
  get emitted(): Position {
    return this.#emitted;
  }

  /** The position of the next event or `caught-up`; null if none is known. */
  get next(): Position | null {
    return this.#first()?.head ?? this.#due;
  }

  /** Like `next`, but it includes a `caught-up` that is not yet due. */
  get upcoming(): Position | null {
    return this.next ?? this.#wanted;
  }

  /** The first source that has not passed the next position. */
  get awaited(): GroupSource<E> | undefined {
    const { next } = this;
    return this.sources.find(({ head, passed }) =>
      next !== null && head === null && comparePositions(passed, next) < 0
    );
  }

  get isIdle(): boolean {
    return this.#wanted === null && this.next === null;
  }

  get furthest(): Position {
    return this.sources.reduce((last, { furthest }) => latest(last, furthest), this.#due ?? this.#emitted);
  }

  /** Schedules a `caught-up` at this position or later. */
  catchUp(position: Position): void {
    this.#wanted = latest(this.#wanted ?? position, position);
  }

  take(): E | CaughtUp | null {
    // A reader that resumed from a `caught-up` between the events of one position would miss some.
    if (this.#wanted !== null && this.#due === null && !this.continues) {
      if (this.sources.every(({ hasCaughtUp }) => hasCaughtUp)) {
        [this.#due, this.#wanted] = [this.#wanted, null];
      }
    }
    const first = this.#first();
    const position = first?.head ?? this.#due;
    this.isBlocked = position !== null && !this.continues && !this.#allPassed(position);
    if (this.isBlocked) { for (const source of this.sources) source.readAhead?.(); }
    if (position === null || this.isBlocked || first?.isReady?.() === false) return null;
    this.#emitted = latest(this.#emitted, position);
    if (first === null) {
      this.#due = null;
      return { kind: "caught-up", position: formatPosition(this.#emitted) };
    }
    const event = first.take();
    const following = this.#first();
    this.continues = following !== null && comparePositions(following.head!, position) === 0;
    return event;
  }

  stop(): void {
    for (const source of this.sources) source.stop();
  }

  /** The source of the next event. Null if there is none, or `caught-up` comes first. */
  #first(): GroupSource<E> | null {
    let first: GroupSource<E> | null = null;
    for (const source of this.sources) {
      if (source.head !== null && (first === null || comparePositions(source.head, first.head!) < 0)) {
        first = source;
      }
    }
    return first !== null && this.#due !== null && comparePositions(first.head!, this.#due) > 0
      ? null
      : first;
  }

  /** One request covers everything known so far, so a busy group costs an idle one a request for each round trip. */
  #allPassed(position: Position): boolean {
    let all = true;
    for (const source of this.sources) {
      // A source with a pending event has passed everything before it.
      if (source.head !== null || comparePositions(source.passed, position) >= 0) continue;
      all = false;
      source.ask(latest(position, this.furthest));
    }
    return all;
  }
}
