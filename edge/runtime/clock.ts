/**
 * The monotonic clock, the wall clock and alarms. All alarms share one platform timer: a host sets a new
 * deadline after every tick, nearly always a later one, which must not cost a new timer each time.
 */
import { setImmediate } from "node:timers";
import type { Millis, Now } from "../../core/ids.ts";
import { type Clock, wallMicros } from "../runtime.ts";
import { later, type Timers } from "../util/timer.ts";

/** A longer `setTimeout` overflows and fires immediately. */
const timeoutMsMax = 2 ** 31 - 1;
/**
 * How far the wall clock may drift from the monotonic estimate before the estimate is corrected. Its
 * resolution is 1 ms.
 */
const wallSlackMs = 3;
/**
 * Cancelled alarms postpone the platform timer at most this many times in this period: enough for the deadlines of
 * one request. After that it may fire spuriously, which costs a busy process less than a new timer per tick.
 */
const postponementsMax = 4;
const periodMs = 20;

interface Alarm {
  readonly at: Millis;
  /** When it must fire, if nothing wakes the process earlier. */
  readonly latestAt: Millis;
  readonly callback: () => void;
}

export function newClock(): Clock & Timers {
  const alarms = new Set<Alarm>();
  let timer: ReturnType<typeof setTimeout> | null = null;
  let armedFor: Millis = Infinity;
  let periodEndsAt: Millis = -Infinity;
  let postponements = 0;
  /** When the first alarm with a grace period becomes due. */
  let waitingFrom: Millis = Infinity;
  let wallOffset = performance.timeOrigin;

  const arm = (at: Millis): void => {
    if (timer !== null) clearTimeout(timer);
    armedFor = at;
    timer = at === Infinity
      ? null
      : setTimeout(ring, Math.min(Math.max(Math.ceil(at - performance.now()), 0), timeoutMsMax));
  };

  /** Timers sometimes fire early, because the platform counts whole milliseconds. Nothing may be due then. */
  const ring = (): void => {
    const now = performance.now();
    // Alarms set meanwhile need no timer of their own, and due ones need no second pass.
    armedFor = -Infinity;
    waitingFrom = Infinity;
    const due: Alarm[] = [];
    for (const alarm of alarms) if (alarm.at <= now) due.push(alarm);
    // After a stall many alarms are due together. They fire in deadline order.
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

  const postpone = (): void => {
    const now = performance.now();
    if (now > periodEndsAt) {
      periodEndsAt = now + periodMs;
      postponements = 0;
    }
    if (++postponements <= postponementsMax) plan();
  };

  return {
    now(): Now {
      const mono = performance.now();
      const unixMs = Date.now();
      // The process is awake anyway, so alarms in their grace period can fire.
      if (mono >= waitingFrom) {
        waitingFrom = Infinity;
        setImmediate(ring);
      }
      // The monotonic clock interpolates between ticks of the wall clock. A step of the wall clock is
      // followed.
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
        else if (alarm.latestAt === armedFor) postpone();
      };
    },
    mono: () => performance.now(),
    unixMs: () => Date.now(),
    // Requests set thousands of timers, which the platform keeps more cheaply than the set of alarms.
    after: later,
    soon(callback: () => void): void {
      setImmediate(callback);
    },
  };
}

function nothing(): void {}
