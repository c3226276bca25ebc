/**
 * The two clocks and the alarms. All alarms share one platform timer, because a host sets a new deadline
 * after every turn, nearly always a later one, and that must not cost a new timer each time.
 */
import { setImmediate } from "node:timers";
import type { Millis, Now } from "../../core/ids.ts";
import { type Clock, wallMicros } from "../runtime.ts";

/** A longer `setTimeout` fires at once instead of late. */
const timeoutMsMax = 2 ** 31 - 1;
/**
 * How far the wall clock may be from the time that the monotonic clock suggests before we follow it.
 * Its own resolution is 1 ms.
 */
const wallSlackMs = 3;
/**
 * A cancelled alarm sets the platform timer to a later time at most this often. Until then it may ring for nobody, which costs a busy process
 * less than a new timer for each turn.
 */
const restMs = 20;

interface Alarm {
  readonly at: Millis;
  /** When it has to ring, if nothing else happens before. */
  readonly latestAt: Millis;
  readonly callback: () => void;
}

export function newClock(): Clock {
  const alarms = new Set<Alarm>();
  let timer: ReturnType<typeof setTimeout> | null = null;
  let armedFor: Millis = Infinity;
  let putOffAt: Millis = -Infinity;
  /** When the first of the alarms is due that wait until something else happens. */
  let waitingFrom: Millis = Infinity;
  let wallOffset = performance.timeOrigin;

  const arm = (at: Millis): void => {
    if (timer !== null) clearTimeout(timer);
    armedFor = at;
    timer = at === Infinity
      ? null
      : setTimeout(ring, Math.min(Math.max(Math.ceil(at - performance.now()), 0), timeoutMsMax));
  };

  /** Timers sometimes fire early, because the platform counts whole milliseconds. Then nothing may be due. */
  const ring = (): void => {
    const now = performance.now();
    // No alarm that is set meanwhile needs a timer of its own, and none that is due needs another ring.
    armedFor = -Infinity;
    waitingFrom = Infinity;
    const due: Alarm[] = [];
    for (const alarm of alarms) if (alarm.at <= now) due.push(alarm);
    // After a pause many alarms are due at once. They ring in the order in which they should have rung.
    due.sort((a, b) => a.at - b.at);
    try {
      for (const alarm of due) if (alarms.delete(alarm)) alarm.callback();
    } finally {
      plan();
    }
  };

  const plan = (): void => {
    let next = Infinity;
    waitingFrom = Infinity;
    for (const { at, latestAt } of alarms) {
      next = Math.min(next, latestAt);
      if (latestAt > at) waitingFrom = Math.min(waitingFrom, at);
    }
    arm(next);
  };

  const putOff = (): void => {
    const now = performance.now();
    if (now - putOffAt <= restMs) return;
    putOffAt = now;
    plan();
  };

  return {
    now(): Now {
      const mono = performance.now();
      const unixMs = Date.now();
      // Whoever asks is awake.
      if (mono >= waitingFrom) {
        waitingFrom = Infinity;
        setImmediate(ring);
      }
      // The monotonic clock fills in the time between two ticks of the wall clock. If somebody sets the
      // wall clock, we follow it.
      if (Math.abs(unixMs - (wallOffset + mono)) > wallSlackMs) wallOffset = unixMs - mono;
      return { mono, wall: wallMicros(wallOffset + mono) };
    },
    wakeAt(at: Millis, callback: () => void, graceMs: Millis = 0): () => void {
      if (at === Infinity) return nothing;
      const alarm: Alarm = { at, latestAt: at + graceMs, callback };
      alarms.add(alarm);
      if (graceMs > 0) waitingFrom = Math.min(waitingFrom, at);
      if (alarm.latestAt < armedFor) arm(alarm.latestAt);
      return () => {
        alarms.delete(alarm);
        if (alarms.size === 0) arm(Infinity);
        else if (alarm.latestAt === armedFor) putOff();
      };
    },
    soon(callback: () => void): void {
      setImmediate(callback);
    },
  };
}

function nothing(): void {}
