/**
 * Remembers how recent jobs ended, where the attempts could disagree: those that were dead-lettered, or finished by a later
 * attempt. For any other job, a settlement that finds it finished is a repeat, unless its ending may have been evicted.
 */
import { orderedKey } from "../../memory/packed_map.ts";
import type { Disposition } from "./command.ts";
import type { Target } from "./result.ts";
import { tableOf } from "./tables.ts";

/** For each consumer. Those beyond `endingsMin` are forgotten after `keptMicros`. */
export const endingsMax = 10_000;
const endingsMin = 100;
const keptMicros = 3_600_000_000;

/** For a job that this disposition has ended. */
export function noteEnding(
  { state: { rows }, log, position: { major: now } }: Target,
  name: string,
  { kind, offset, lease }: Disposition,
  tries: number,
): void {
  const table = tableOf(log, "endings", name);
  const isPlain = kind === "done" && tries <= 1;
  if (isPlain && rows.size(table) === 0) return;
  // A replay or a seek counts the attempts anew.
  if (!isPlain || rows.get(table, orderedKey(offset)) !== undefined) {
    rows.set(table, orderedKey(offset), [now + keptMicros, now, lease, Number(kind === "fail")]);
  }
  for (let left = 2; left > 0 && rows.size(table) > endingsMin; left--) {
    const [oldest] = rows.byDue(table);
    if (oldest!.numbers[0]! > now && rows.size(table) <= endingsMax) return;
    rows.delete(table, oldest!.key);
  }
}

/** Whether a finished job is known to have ended otherwise than this disposition assumes. */
export function endedOtherwise(
  { state: { rows }, log }: Target,
  name: string,
  { kind, offset, lease }: Disposition,
): boolean {
  const numbers = rows.get(tableOf(log, "endings", name), orderedKey(offset))?.numbers;
  return numbers !== undefined && (numbers[2] !== lease || (numbers[3] === 1) !== (kind === "fail"));
}

/** A job ends after its leases have begun, and the oldest endings are evicted first. So the oldest that is left is the horizon. */
export function mayBeEvicted(
  { state: { rows }, log, position: { major: now } }: Target,
  name: string,
  { offset, lease }: Disposition,
): boolean {
  const table = tableOf(log, "endings", name);
  if (rows.size(table) < (lease + keptMicros <= now ? endingsMin : endingsMax)) return false;
  const [oldest] = rows.byDue(table);
  return lease <= oldest!.numbers[1]! && rows.get(table, orderedKey(offset)) === undefined;
}
