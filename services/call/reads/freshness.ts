/**
 * Reads that need no quorum because the replica is recent enough for them: those with `maxStalenessMs` or `session`
 * (docs/design/reads.md). Each falls back to a quorum read, which satisfies any bound and any session.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, Now } from "../../../core/ids.ts";
import { comparePositions, latest, parsePosition, type Position, start } from "../../../core/position.ts";
import type { ReadOptions } from "../../api.ts";
import { everything } from "../../replica/marks.ts";
import type { Replica } from "../../replica/replica.ts";
import { checkDuration } from "../arguments/duration.ts";
import { parseAfter } from "../arguments/parse.ts";

/** How much slower than real time this node's clock may run. */
const drift = 0.1;
/** Tighter bounds are served by the quorum reads of their callers alone. */
const refreshMsMin = 25;
/** Looser bounds are refreshed like this one. Its timer keeps a replica in memory, even after that has been dropped. */
const refreshedBoundMsMax = 60_000;
/** Refreshing ends this long after the last read that needed it, or after two bounds. */
const demandMs = 10_000;
/** Reads under a lease update the age at most this often. */
const sampleMs = 100;

/** What a read requires of a replica. */
export interface Wanted {
  /** Infinity if the read has no bound. */
  readonly boundMs: Millis;
  /** `start` if it has no session. */
  readonly after: Position;
}

type Relaxed = ReadOptions & ({ readonly maxStalenessMs: number } | { readonly session: string });

/** Whether a read with these options may be served without a quorum. An explicit `linearizable` never is. */
export function isRelaxed(options: ReadOptions | undefined): options is Relaxed {
  return options !== undefined && (options.maxStalenessMs !== undefined || options.session !== undefined) &&
    options.consistency !== "linearizable";
}

/** For options that are relaxed. Throws `bad-request` or `bad-position`. */
export function parseWanted({ consistency, maxStalenessMs, session, after }: ReadOptions): Wanted {
  if (consistency !== undefined) {
    throw new CarillonError(
      "bad-request",
      `Cannot combine ${maxStalenessMs === undefined ? "a session token" : "a maximum staleness"} with ` +
        'consistency "local" or "session", or with a position: leave one of them out',
    );
  }
  // Without the session, the read would be linearizable, and so reflect `after`.
  const also = typeof after === "string" ? parsePosition(after) : null;
  return {
    boundMs: maxStalenessMs === undefined ? Infinity : checkDuration(maxStalenessMs, "maxStalenessMs"),
    after: session === undefined ? start : latest(parseAfter(session), also ?? start),
  };
}

interface Known {
  /** When the last completed quorum read began. The writes acknowledged by then are at or before `confirmed`. */
  began: Now | null;
  confirmed: Position;
  /** When a lease was last used in place of a quorum read. */
  sampledAt: Millis;
  /** The replica has every command up to here, even if its last one is earlier. */
  passed: Position;
  /** The tightest bound that is in demand, and until when. */
  boundMs: Millis;
  wantedUntil: Millis;
  /** Cancels the timer or the quorum read of the next refresh. Null if there is none. */
  cancel: (() => void) | null;
  isAsking: boolean;
}

export class Freshness {
  readonly #now: () => Now;
  readonly #after: (ms: number, callback: () => void) => () => void;
  readonly #known = new WeakMap<Replica, Known>();
  readonly #refreshing = new Set<Known>();
  /** Closed, or without a clock. */
  #isOff: boolean;

  constructor(now: (() => Now) | undefined, after: (ms: number, callback: () => void) => () => void) {
    this.#isOff = now === undefined;
    this.#now = now ?? (() => ({ mono: 0, wall: 0 }));
    this.#after = after;
  }

  /** Whether the replica has all writes that were acknowledged more than `boundMs` ago. Keeps it so for a while. */
  isRecent(replica: Replica, boundMs: Millis): boolean {
    if (boundMs === Infinity) return true;
    if (this.#isOff) return false;
    const [known, now] = [this.#of(replica), this.#now()];
    const wantedMs = Math.min(boundMs, refreshedBoundMsMax);
    if (wantedMs >= refreshMsMin && (wantedMs <= known.boundMs || now.mono >= known.wantedUntil)) {
      const isTighter = wantedMs < known.boundMs;
      known.boundMs = wantedMs;
      known.wantedUntil = now.mono + Math.max(demandMs, 2 * wantedMs);
      if (known.cancel === null || isTighter && !known.isAsking) this.#schedule(replica, known);
    }
    return ageMs(known, now) < boundMs;
  }

  /** The replica has all writes that were acknowledged longer ago than this. */
  ageMs(replica: Replica): Millis {
    return ageMs(this.#of(replica), this.#now());
  }

  hasPassed(replica: Replica, position: Position): boolean {
    return comparePositions(replica.applied, position) >= 0 ||
      comparePositions(this.#of(replica).passed, position) >= 0;
  }

  /** Calls back once the replica has passed the position, which contacts no quorum. Returns a cancel function. */
  onPassed(replica: Replica, position: Position, callback: () => void): () => void {
    return replica.confirm([], () => {
      const known = this.#of(replica);
      known.passed = latest(known.passed, position);
      callback();
    }, position);
  }

  /** A quorum read, which is remembered. Returns a cancel function. */
  confirm(replica: Replica, callback: () => void): () => void {
    // Not when it ends: the acceptors may have responded long before that, and accepted more since.
    const began = this.#now();
    return replica.confirm(replica.groups, () => {
      this.#remember(replica, began);
      callback();
    });
  }

  /** Call after a read under a lease. The holder has received every acknowledged write, so that proves as much as a quorum. */
  onLeasedRead(replica: Replica): void {
    const [known, began] = [this.#of(replica), this.#now()];
    if (began.mono < known.sampledAt + sampleMs) return;
    known.sampledAt = began.mono;
    const marked = replica.underLease(() => [everything]);
    if (marked === null) this.#remember(replica, began);
    else if (marked !== "no-lease") replica.confirm([], () => this.#remember(replica, began), marked);
  }

  /** The position up to which a read has to wait for parked writers, once `ready` has let it pass. */
  neededBy(replica: Replica, { boundMs, after }: Wanted): Position {
    if (comparePositions(after, replica.applied) >= 0) return replica.applied;
    if (boundMs === Infinity) return after;
    if (this.#isOff) return replica.applied;
    const known = this.#of(replica);
    return ageMs(known, this.#now()) < boundMs ? latest(known.confirmed, after) : replica.applied;
  }

  close(): void {
    this.#isOff = true;
    for (const known of this.#refreshing) known.cancel?.();
  }

  /** Three refreshes for each bound keep reads local while a quorum read takes less than 45 % of the bound. */
  #schedule(replica: Replica, known: Known): void {
    if (this.#isOff) return;
    known.cancel?.();
    known.isAsking = false;
    this.#refreshing.add(known);
    const everyMs = Math.max(refreshMsMin, known.boundMs / 3);
    const dueInMs = (): Millis => everyMs - ageMs(known, this.#now());
    // The read that finds the replica too old asks a quorum itself.
    const waitMs = ageMs(known, this.#now()) >= known.boundMs ? everyMs : dueInMs();
    known.cancel = this.#after(Math.max(0, waitMs), () => {
      if (this.#now().mono >= known.wantedUntil) {
        known.cancel = null;
        this.#refreshing.delete(known);
        return;
      }
      known.isAsking = true;
      const cancelRead = this.confirm(replica, () => this.#schedule(replica, known));
      // Without a quorum, or once the replica has been dropped, the read would wait for ever.
      const cancelTimer = this.#after(demandMs, () => this.#schedule(replica, known));
      known.cancel = () => {
        cancelRead();
        cancelTimer();
      };
    });
  }

  /** The replica has just applied all writes that were acknowledged before `began`. */
  #remember(replica: Replica, began: Now): void {
    const known = this.#of(replica);
    if (known.began !== null && known.began.mono > began.mono) return;
    known.began = began;
    known.confirmed = replica.applied;
  }

  #of(replica: Replica): Known {
    let known = this.#known.get(replica);
    if (known === undefined) {
      known = {
        began: null,
        confirmed: start,
        sampledAt: -Infinity,
        passed: start,
        boundMs: Infinity,
        wantedUntil: -Infinity,
        cancel: null,
        isAsking: false,
      };
      this.#known.set(replica, known);
    }
    return known;
  }
}

/** An upper bound. The monotonic clock of a suspended machine may stop, and the wall clock may be set back. */
function ageMs({ began }: Known, now: Now): Millis {
  if (began === null) return Infinity;
  return Math.max(now.mono - began.mono, (now.wall - began.wall) / 1_000) / (1 - drift);
}
