/**
 * The model of one job of one consumer. All calls on it must be linearizable: each takes effect, or sees the job, at one moment between
 * its call and its response. Times are those of positions, in Unix milliseconds, so no clock has to be right.
 */
import type { Micros, Millis } from "../../../core/ids.ts";
import type { Leap } from "../../../core/timekeeper.ts";
import type { JobInfo, JobState } from "../../../services/api.ts";
import { timeOfMajor } from "../../../services/machines/log/time.ts";

/** A time that is only known to lie between two others. */
export type Span = readonly [least: number, most: number];

export interface Modelled {
  readonly phase: "absent" | "queued" | "leased" | "dead" | "ended";
  readonly tries: number;
  /** The timestamp of the latest delivery. */
  readonly lease: Micros;
  /** The end of its delay, back-off or lease. Null if it has been due since its last change. */
  readonly due: Span | null;
  readonly lastError: string | undefined;
  /** When that change took effect, in the simulator's time. */
  readonly changedAt: Millis;
}

/** Returns the states that can follow. There are none if the response is impossible in this state. */
export type Step = (job: Modelled) => readonly Modelled[];

export interface JobEvent {
  readonly what: string;
  readonly calledAt: Millis;
  /** Infinity if it has no response. It may then take effect at any later time, or never. */
  readonly answeredAt: Millis;
  readonly step: Step;
  /** Its step never changes the job. */
  readonly isRead?: boolean;
}

export type Change = "run" | "replay" | "cancel";
export type Fate = "done" | "retry" | "postpone" | "release" | "extend" | "fail";

const absent: Modelled = {
  phase: "absent",
  tries: 0,
  lease: 0,
  due: null,
  lastError: undefined,
  changedAt: 0,
};
const ended: Modelled = { ...absent, phase: "ended" };
const queued: Modelled = { ...absent, phase: "queued" };

export function appended(at: Span, delayMs: number): Step {
  return ({ phase }) => phase === "absent" ? [{ ...queued, due: after(at, delayMs) }] : [];
}

export function delivered(lease: Micros, tries: number, leaseMs: number): Step {
  const at = exactly(lease);
  return (job) =>
    statesOf(job, at).includes("waiting") && tries === job.tries + 1
      ? [{ ...job, phase: "leased", lease, tries, due: after(at, leaseMs) }]
      : [];
}

export interface Settling {
  readonly fate: Fate;
  readonly lease: Micros;
  /** Of the back-off or the new lease. */
  readonly ms?: number;
  readonly reason?: string;
}

/** `isLost` is undefined without a response. */
export function settled({ fate, lease, ms = 0, reason }: Settling, at: Span, isLost?: boolean): Step {
  return (job) => {
    if (job.phase !== "leased" || job.lease !== lease) {
      // Only a job that has ended takes a settlement for a repeat.
      return isLost === false && isLive(job) ? [] : [job];
    }
    if (isLost) return [];
    if (fate === "done") return [ended];
    if (fate === "fail") return [{ ...job, phase: "dead", due: null, lastError: reason }];
    if (fate === "extend") return [{ ...job, due: after(at, ms) }];
    const back: Modelled = { ...job, phase: "queued", due: after(at, ms) };
    return [fate === "retry" ? { ...back, lastError: reason } : { ...back, tries: job.tries - 1 }];
  };
}

export function allows(change: Change, state: JobState | undefined): boolean {
  if (change === "cancel") return state !== undefined && state !== "running";
  return change === "replay" ? state === "dead" : state === "delayed" || state === "backing-off";
}

/** A call of `runJob`, `replayJob` or `cancelJob` that has changed the job. */
export function changed(change: Change, at: Span): Step {
  return (job) => {
    if (!statesOf(job, at).some((state) => allows(change, state))) return [];
    return [change === "cancel" ? ended : change === "replay" ? queued : { ...job, due: null }];
  };
}

/** A node's time has leapt. If it coordinates the group, it extends what is still running by the skipped time. */
export function leapt({ from, to }: Pick<Leap, "from" | "to">): Step {
  return (job) =>
    job.due === null || job.due[1] < timeOfMajor(from)
      ? [job]
      : [{ ...job, due: [job.due[0], job.due[1] + Math.ceil((to - from) / 1_000)] }];
}

/** A replay of all dead letters. */
export const replayed: Step = (job) => [job.phase === "dead" ? queued : job];

/** A cancellation by id, which spares dead jobs. Its response is for all consumers together. */
export function dropped(at: Span, mayDrop: boolean): Step {
  return (job) =>
    statesOf(job, at).flatMap((state) =>
      state === "dead" || !allows("cancel", state) ? [job] : mayDrop ? [ended] : []
    );
}

/** `state` is undefined if the call has not found the job. */
export function found(state: JobState | undefined, at: Span): Step {
  return (job) => statesOf(job, at).includes(state) ? [job] : [];
}

/** `shift`: by how much the nodes may correct a timestamp that they report. */
export function listed(info: JobInfo, at: Span, shift: Span): Step {
  const { state, tries, dueAtMs, startedAtMs, lastError } = info;
  const isIn = (ms: number | undefined, [least, most]: Span): boolean =>
    ms !== undefined && least - shift[1] - 1 <= ms && ms <= most - shift[0] + 1;
  const hasTimes = ({ due, lease }: Modelled): boolean => {
    if (state === "dead") return dueAtMs === undefined && isIn(info.failedAtMs, [0, at[1]]);
    if (state === "running") return dueAtMs === undefined && isIn(startedAtMs, exactly(lease));
    return isIn(dueAtMs, state === "waiting" ? [0, at[1]] : due!);
  };
  return (job) =>
    found(state, at)(job).filter(() => tries === job.tries && lastError === job.lastError && hasTimes(job));
}

/** A whole listing since `calledAt` lacks the job. That is wrong if it has been in one of the listed states all the time. */
export function missed(wanted: JobState | undefined, calledAt: Millis, at: Span): Step {
  return (job) => {
    const [state, other] = statesOf(job, at);
    // A listing of all states also has a job whose lease or back-off ends meanwhile.
    const isSteady = other === undefined || wanted === undefined && state !== "delayed";
    const isCertain = isSteady && job.changedAt < calledAt;
    return isCertain && state !== undefined && state === (wanted ?? state) ? [] : [job];
  };
}

/** One way in which the events up to some moment may have happened. */
interface Course {
  readonly job: Modelled;
  /** The indices of the events that have been called, but have not taken effect. */
  readonly open: readonly number[];
}

/** Null if the events are linearizable. Each takes effect as late as it can (Lowe's just-in-time linearization). */
export function findJobViolation(events: readonly JobEvent[]): string | null {
  const moments = events.flatMap(({ calledAt, answeredAt }, index) => [
    { at: calledAt, index, isCall: true },
    ...answeredAt < Infinity ? [{ at: answeredAt, index, isCall: false }] : [],
  ]).sort((a, b) => a.at - b.at || +b.isCall - +a.isCall);
  let courses: readonly Course[] = [{ job: absent, open: [] }];
  for (const { at, index, isCall } of moments) {
    const next = isCall
      ? courses.map(({ job, open }) => withReads(events, { job, open: [...open, index] }))
      : completing(events, courses, index, at);
    if (next.length === 0) {
      const told = events.filter((one) => !one.isRead && one.calledAt <= at).sort((a, b) =>
        a.calledAt - b.calledAt
      );
      return `${describe(events[index]!)} is impossible for ${JSON.stringify(courses[0]!.job)}, after ${
        told.map(describe).join("; ")
      }`;
    }
    courses = next;
  }
  return null;
}

/** The courses in which the event `index` has taken effect by now, perhaps after others. */
function completing(
  events: readonly JobEvent[],
  courses: readonly Course[],
  index: number,
  now: Millis,
): readonly Course[] {
  const all = new Map(courses.map((course) => [JSON.stringify(course), course]));
  // This also visits the entries that it adds.
  for (const { job, open } of all.values()) {
    for (const one of open.includes(index) ? open : []) {
      const { step, answeredAt } = events[one]!;
      for (const next of step(job)) {
        if (next === job && answeredAt === Infinity) continue;
        const course = withReads(events, {
          job: next === job ? job : { ...next, changedAt: now },
          open: open.filter((other) => other !== one),
        });
        all.set(JSON.stringify(course), course);
      }
    }
  }
  return [...all.values()].filter(({ open }) => !open.includes(index));
}

/** A read that fits now need not wait, since it changes nothing. */
function withReads(events: readonly JobEvent[], { job, open }: Course): Course {
  return { job, open: open.filter((one) => !events[one]!.isRead || events[one]!.step(job).length === 0) };
}

/** The states that the job can have in this time. `undefined` stands for none. */
function statesOf(job: Modelled, [least, most]: Span): readonly (JobState | undefined)[] {
  const { phase, due, tries } = job;
  if (!isLive(job)) return [phase === "dead" ? "dead" : undefined];
  if (due === null || due[1] < least) return ["waiting"];
  const early = phase === "leased" ? "running" : tries > 0 ? "backing-off" : "delayed";
  return due[0] > most ? [early] : [early, "waiting"];
}

function isLive({ phase }: Modelled): boolean {
  return phase === "queued" || phase === "leased";
}

function exactly(stamp: Micros): Span {
  return [timeOfMajor(stamp), timeOfMajor(stamp)];
}

function after([least, most]: Span, ms: number): Span | null {
  return ms === 0 ? null : [least + ms, most + ms];
}

function describe({ what, calledAt, answeredAt }: JobEvent): string {
  return `${what} (${calledAt.toFixed(1)} to ${answeredAt.toFixed(1)})`;
}
