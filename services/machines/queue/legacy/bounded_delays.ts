/**
 * Applies the queue ops 10, 11 and 13, with which releases before 0.4.0 stored delays. Op 13 still postpones those, and leases.
 * Such delays are written whole into each checkpoint, so a log has at most `delayedMax`.
 */
import type { Micros } from "../../../../core/ids.ts";
import type { Reader } from "../../../memory/bytes.ts";
import { badRequest } from "../../machine.ts";
import { type Due, readDues } from "../command.ts";
import { delayedMax } from "../consumer.ts";
import { OffsetHeap } from "../heap.ts";
import type { QueueResult, Target } from "../result.ts";
import { consumerKey, type QueueState } from "../state.ts";

export function appendDelayed({ state, logs, log, position }: Target, reader: Reader): QueueResult {
  const due = position.major + reader.u53();
  const count = reader.u16();
  if (!reader.ok) return badRequest;
  if ((delaysAfter(state, log, position.major)?.size ?? 0) + count > delayedMax) {
    return { kind: "too-many-delays" };
  }
  const result = logs.apply(position, reader, true);
  if (result?.kind === "gone" || result?.kind === "unexpected") return result;
  if (result?.kind !== "appended") return badRequest;
  const { first, next } = result.parts[0]!;
  addDelays(state, position.major, log, Array.from({ length: next - first }, (_, at) => [first + at, due]));
  return result;
}

export function delay({ state, logs, log, position: { major: now } }: Target, reader: Reader): QueueResult {
  const wanted = readDues(reader, true);
  if (!reader.done) return badRequest;
  if (logs.isDeleted(log)) return { kind: "gone" };
  const { first, next } = logs.extent(log);
  if (wanted.some(([offset]) => offset >= next)) return { kind: "past-tail", next };
  const dues = wanted.filter(([offset, due]) => offset >= first && due > now);
  const delays = delaysAfter(state, log, now);
  const added = dues.filter(([offset]) => delays?.keyOf(offset) === undefined).length;
  if ((delays?.size ?? 0) + added > delayedMax) return { kind: "too-many-delays" };
  if (dues.length > 0) addDelays(state, now, log, dues);
  return { kind: "applied" };
}

/** Also for leases. Leaves due times that have changed. Restores delays that a command after the leap has dropped as expired. */
export function postpone(
  { state, logs, log, position: { major: now } }: Target,
  reader: Reader,
  name: string,
): QueueResult {
  const micros = reader.u53();
  const dues = readDues(reader, true);
  if (!reader.done) return badRequest;
  if (logs.isDeleted(log)) return { kind: "gone" };
  const consumer = state.consumers.edit(consumerKey(log, name));
  for (const [offset, old] of dues) {
    const due = Math.min(old + micros, Number.MAX_SAFE_INTEGER);
    const open = consumer?.open.get(offset);
    if (open?.due === old) consumer!.set(offset, { ...open, due });
    if (name !== "" || due <= now) continue;
    const delays = state.delays.get(log);
    const current = delays?.keyOf(offset);
    if (current === undefined ? (delays?.size ?? 0) < delayedMax : current === old) {
      addDelays(state, now, log, [[offset, due]]);
    }
  }
  return { kind: "applied" };
}

function addDelays(state: QueueState, now: Micros, log: string, dues: readonly Due[]): void {
  const delays = state.delays.edit(log) ?? state.delays.add(log, new OffsetHeap());
  for (const [offset, due] of dues) delays.set(offset, due);
  state.lastLease = now;
}

/** Drops a log's expired delays, and returns the others. */
export function delaysAfter(state: QueueState, log: string, now: Micros): OffsetHeap | undefined {
  const delays = state.delays.edit(log);
  if (delays === undefined) return undefined;
  while (delays.topKey <= now) delays.delete(delays.top!);
  if (delays.size === 0) state.delays.delete(log);
  return delays;
}
