/** Applies the commands that make jobs wait, cancel them, and trim around them. */
import type { Reader } from "../../memory/bytes.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import type { Offsets } from "../log/outcome.ts";
import { badRequest } from "../machine.ts";
import { readDues, readTiming, type Timing } from "./command.ts";
import { isRecord } from "./kept.ts";
import type { QueueResult, Target } from "./result.ts";
import { consumersOf, type QueuesView } from "./state.ts";
import { offsetOf, readRows, tableOf } from "./tables.ts";

const applied: QueueResult = { kind: "applied" };

export function appendJobs(target: Target, reader: Reader): QueueResult {
  const timing = readTiming(reader);
  if (!reader.ok) return badRequest;
  const result = target.logs.apply(target.position, reader, true);
  if (result?.kind === "unexpected") return result;
  if (result?.kind !== "appended") return badRequest;
  timeJobs(target, result.parts[0]!, timing);
  return result;
}

/** For records that the command has just appended. The first gets the id. */
export function timeJobs(
  { jobs, position: { major: now } }: Target,
  { first, next }: Offsets,
  timing: Timing,
): void {
  const due = Math.min(Math.max(now + timing.micros, timing.due), Number.MAX_SAFE_INTEGER);
  // A log without workers has no takes that would do this.
  jobs.expire(now, 2 * (next - first));
  if (timing.id !== "") jobs.identify(first, timing.id, now);
  for (let offset = first; offset < next && due > now; offset++) {
    jobs.delay(offset, due, timing.due > 0 ? 0 : now);
  }
  if (due > now) jobs.passDelayed({ first, next }, now);
}

export function cancelJob({ jobs, position }: Target, reader: Reader): QueueResult {
  const id = reader.binary(reader.u8());
  return reader.done ? { kind: "deleted", existed: jobs.cancel(id, position.major) } : badRequest;
}

export function delayJobs(
  { state, logs, log, jobs, position: { major: now } }: Target,
  reader: Reader,
): QueueResult {
  const dues = readDues(reader, true);
  if (!reader.done) return badRequest;
  const { first, next } = logs.extent(log);
  if (dues.some(([offset]) => offset >= next)) return { kind: "past-tail", next };
  const consumers = [...consumersOf(state, log)].filter(([name]) =>
    state.rows.size(tableOf(log, "waiting", name)) > 0
  );
  for (const [offset, due] of dues) {
    if (offset < first || due <= now) continue;
    // A delay of legacy/bounded_delays.ts stays where it is.
    if (state.delays.get(log)?.keyOf(offset) !== undefined) state.delays.edit(log)!.set(offset, due);
    else jobs.delay(offset, due, now);
    // A consumer may have reached it without a take.
    for (const [name, consumer] of consumers) {
      if (jobs.waiting(name, consumer, offset)?.lease === 0) {
        jobs.wait(name, offset, { due, lease: 0, tries: 0 }, now);
      }
    }
  }
  return applied;
}

/** Leaves due times that have changed. Restores delays that a command after the leap has dropped as expired. */
export function postponeJobs(
  { state: { rows }, logs, log, jobs, position }: Target,
  reader: Reader,
): QueueResult {
  const [name, micros, dues] = [reader.binary(reader.u8()), reader.u53(), readDues(reader, true)];
  if (!reader.done) return badRequest;
  const table = tableOf(log, name === "" ? "delays" : "waiting", name);
  const { first, next } = logs.extent(log);
  for (const [offset, old] of dues) {
    const due = Math.min(old + micros, Number.MAX_SAFE_INTEGER);
    const row = rows.get(table, orderedKey(offset));
    if (row?.numbers[0] === old) rows.set(table, row.key, row.numbers.with(0, due), row.text);
    else if (row === undefined && name === "" && offset >= first && offset < next && due > position.major) {
      jobs.delay(offset, due, position.major);
    }
  }
  return applied;
}

/** The oldest record of the log that is open, or that some consumer has not reached. Retention never passes it. */
export function oldestActive(state: QueuesView, log: string, first: number): number {
  let oldest = Infinity;
  for (const [, consumer] of consumersOf(state, log)) oldest = Math.min(oldest, consumer.neededFrom(first));
  return oldest;
}

/**
 * Passes a waiting record only if the command carries it. The bound is checked here, because a consumer may have been created or
 * moved since the trim was proposed.
 */
export function trimFinished(
  { state, logs, log, jobs }: Target,
  reader: Reader,
  mayCarry: boolean,
): QueueResult {
  const wanted = reader.u53();
  const carried = mayCarry ? readRows(reader, log) : [];
  if (!reader.done || !carried?.every(({ kind, body }) => kind === "kept" && isRecord(body))) {
    return badRequest;
  }
  if (logs.isDeleted(log)) return { kind: "gone" };
  const bodies = new Map(carried.map(({ key, body }) => [offsetOf(key), body]));
  const { first, next } = logs.extent(log);
  let to = jobs.trimStep(first, Math.min(wanted, next, oldestActive(state, log, first)));
  const spared = new Set<number>();
  for (const [offset] of jobs.waitingBefore(to)) {
    if (!bodies.has(offset)) {
      to = offset;
      break;
    }
    state.rows.set(tableOf(log, "kept"), orderedKey(offset), [], "", bodies.get(offset));
    spared.add(offset);
  }
  jobs.trim(first, to, spared);
  logs.trimTo(log, to);
  return applied;
}

export function dropKept({ logs, log, jobs }: Target, reader: Reader): QueueResult {
  const offset = reader.u53();
  if (!reader.done) return badRequest;
  jobs.trim(0, Math.min(offset, logs.extent(log).first));
  return applied;
}
