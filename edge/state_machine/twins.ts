/**
 * Distinguishes "twins": different commands with the same `exchangeId`. They arise when two credentials send the same
 * command with the same idempotency key at the same time. Normally the timestamp of a command's transaction (its stamp)
 * identifies it. If records have no timestamps, the sender makes the ids unique instead.
 *
 * Values that were stored before 0.5.0 have no stamp, and a command that was restored from a backup has none. For those cases, twins
 * are also numbered. Two partitions have their common commands in the same order, so both give each twin the same
 * number. Only recent commands are counted: a counter of all common commands would need no bound, but two partitions
 * that once counted differently could never exchange again.
 */
import { parsePosition } from "../../core/position.ts";
import type { LogRecord, Version } from "../../services/api.ts";
import { timeOfMajor } from "../../services/machines/log/time.ts";

/**
 * For each other partition: the time of the last common command that can have a twin, and the shortened ids of such
 * commands with that time.
 */
export type Twins = readonly (readonly [partition: string, timeMs: number, ids: string])[];

/** Limits the size of a cursor. All replicas must count alike. */
const rememberedMax = 100;
/** A position's major part below this value is a counter that started at 0, not a timestamp. */
const timestampMin = 30 * 86_400_000_000;

export function isTimestamp(position: Version): boolean {
  return parsePosition(position)!.major >= timestampMin;
}

/**
 * The timestamp of the record's transaction, which is the same in all logs that it appended to. Undefined for a copied
 * record, such as a restored one: it keeps its time but gets a new position, so the two do not match.
 */
export function stampOf({ position, appendedAtMs }: LogRecord): number | undefined {
  const major = parsePosition(position)?.major;
  return major !== undefined && timeOfMajor(major) === appendedAtMs ? major : undefined;
}

/** Only an id that is derived from an idempotency key can recur. */
export function mayHaveTwins(id: string): boolean {
  return /^[0-9a-f]{16}$/.test(id);
}

export function withCommand(twins: Twins, id: string, timeMs: number, others: readonly string[]): Twins {
  // Times never decrease, so commands with another time get no further twin.
  const current = twins.filter(([, atMs]) => atMs === timeMs);
  return [
    ...current.filter(([name]) => !others.includes(name)),
    ...others.map((other) =>
      [other, timeMs, [...idsOf(current, other), short(id)].slice(-rememberedMax).join(" ")] as const
    ),
  ];
}

/** The number of the command that was added last among its twins, from 0. Undefined if its id cannot recur. */
export function twinOf(twins: Twins, id: string, other: string): number | undefined {
  return mayHaveTwins(id) ? idsOf(twins, other).filter((one) => one === short(id)).length - 1 : undefined;
}

/** Whether the command with this `exchangeId` and number has been added. */
export function hasTwin(twins: Twins, of: string, other: string, twin: number): boolean {
  const [id = "", time] = of.split("@");
  return String(twins[0]?.[1]) === time && twin <= (twinOf(twins, id, other) ?? -1);
}

function idsOf(twins: Twins, other: string): string[] {
  return twins.find(([name]) => name === other)?.[2].split(" ") ?? [];
}

/** A collision of shortened ids is harmless, because both partitions count it in the same way. */
function short(id: string): string {
  return id.slice(0, 6);
}
