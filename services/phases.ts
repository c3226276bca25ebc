/**
 * Measures what a request waits for. An adapter passes a `PhaseTimer` in the options of the request's calls, and every wait
 * in `Requests` reports to it. Calls without one, such as those of the library, read no clock.
 *
 * Times from other nodes arrive as durations, so no two clocks are compared. A tracing library would allocate spans for
 * every request, and need a collector before it explained anything.
 */
import type { GroupId, Millis } from "../core/ids.ts";
import { metaId } from "../core/topology.ts";

/** docs/operating/slow-requests.md defines them. */
export const phases = ["admission", "forwarding", "consensus", "conflict", "storage"] as const;
export type Phase = typeof phases[number];
export type PhaseTimes = { readonly [Name in Phase]?: Millis };

const noGroups: readonly GroupId[] = [];

/** The phases of one request. They never overlap, so their sum is at most its duration. */
export class PhaseTimer implements PhaseTimes {
  admission = 0;
  forwarding = 0;
  consensus = 0;
  conflict = 0;
  storage = 0;
  /** Null until the request's first call on data. */
  kind: "read" | "write" | null = null;
  /** The groups that it has written to, or else those that it has read. */
  groups: readonly GroupId[] = noGroups;
  /** The request's room in admission control. */
  admitted: { setAside(isAside: boolean): boolean } | undefined;
  /** For a batch, which has a limit of its own: the request has left that room, or has returned. */
  onAside: ((isAside: boolean) => void) | undefined;
  readonly startedMs: Millis;
  readonly #clock: { mono(): Millis };
  #hasWritten = false;
  #openWaits = 0;
  /** The time up to which the open waits have been counted. */
  #countedMs: Millis = 0;
  /** Nothing has waited since the admission ended, at `#countedMs`. */
  #isJustAdmitted = false;

  constructor(clock: { mono(): Millis }, startedMs: Millis = clock.mono()) {
    this.#clock = clock;
    this.startedMs = startedMs;
  }

  /** A call on data begins. The first one ends the admission. */
  onCall(isWrite: boolean): void {
    this.#isJustAdmitted = this.kind === null && this.#openWaits === 0;
    if (this.#isJustAdmitted) {
      this.#countedMs = this.#clock.mono();
      this.admission = this.#countedMs - this.startedMs;
    }
    if (this.kind !== "write") this.kind = isWrite ? "write" : "read";
  }

  onRead(group: GroupId): void {
    if (!this.#hasWritten) this.#addGroup(group);
  }

  onWrite(group: GroupId): void {
    if (!this.#hasWritten) this.groups = noGroups;
    this.#hasWritten = true;
    this.#addGroup(group);
  }

  /** The request needs no room until a command for several groups has ended. */
  stepAside(ordered: Promise<unknown>): void {
    const { admitted, onAside } = this;
    if (admitted?.setAside(true) !== true) return;
    onAside?.(true);
    const back = (): void => {
      admitted.setAside(false);
      onAside?.(false);
    };
    ordered.then(back, back);
  }

  /** A wait that belongs to no phase, such as a long poll. */
  skipWait(): void {
    this.#isJustAdmitted = false;
  }

  /** Returns the time, for `endWait`. The first wait begins where the admission has ended, which saves a clock read. */
  beginWait(): Millis {
    const nowMs = this.#isJustAdmitted ? this.#countedMs : this.#clock.mono();
    this.#isJustAdmitted = false;
    if (this.#openWaits++ === 0) this.#countedMs = nowMs;
    return nowMs;
  }

  /**
   * Of concurrent waits, each gets the time since the previous one ended. `within`: parts of this wait that were another
   * phase, as measured elsewhere. `tickMs`: the time of the tick that ends the wait, if one does.
   */
  endWait(phase: Phase, beganMs: Millis, within: PhaseTimes | null, tickMs: Millis | null = null): void {
    const nowMs = Math.max(tickMs ?? this.#clock.mono(), beganMs, this.#countedMs);
    let leftMs = nowMs - this.#countedMs;
    this.#countedMs = nowMs;
    this.#openWaits--;
    if (within !== null && leftMs > 0) {
      const share = Math.min(1, leftMs / (nowMs - beganMs));
      for (const inner of phases) {
        const ms = Math.min(leftMs, share * (within[inner] ?? 0));
        this[inner] += ms;
        leftMs -= ms;
      }
    }
    this[phase] += leftMs;
  }

  /** The phases that have taken time, to a hundredth of a millisecond. */
  times(): PhaseTimes {
    const times: { [Name in Phase]?: Millis } = {};
    for (const phase of phases) if (this[phase] >= 0.005) times[phase] = roundedMs(this[phase]);
    return times;
  }

  /** The configuration group only serves look-ups, such as that of a log's name. */
  #addGroup(group: GroupId): void {
    if (this.groups === noGroups) this.groups = group === metaId ? noGroups : [group];
    else if (group !== metaId && !this.groups.includes(group)) this.groups = [...this.groups, group];
  }
}

export function roundedMs(ms: Millis): Millis {
  return Math.round(ms * 100) / 100;
}

const key: unique symbol = Symbol("timer");

interface Carrier {
  [key]?: PhaseTimer;
}

/** Attaches the timer to `options` and returns them. It survives an object spread. */
export function withTimer<T extends object>(options: T, timer: PhaseTimer | undefined): T {
  if (timer !== undefined) (options as Carrier)[key] = timer;
  return options;
}

export function timerOf(options: object | null | undefined): PhaseTimer | undefined {
  return (options as Carrier | null | undefined)?.[key];
}
