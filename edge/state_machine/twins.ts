/**
 * Tells apart commands with one `exchangeId`, which two credentials can create with one idempotency key. Their positions do that.
 * Where commands have no times, the sender makes their ids unique instead.
 *
 * Libraries before 0.5.0 only number twins, and a restored command has lost its position. Two partitions have their common commands
 * in the same order, so both give each twin the same number.
 */
import { parsePosition } from "../../core/position.ts";
import type { LogRecord, Version } from "../../services/api.ts";
import { timeOfMajor } from "../../services/machines/log/time.ts";

/** For each other partition, the time of the last common command that may get a twin, and short hashes of those with that time. */
export type Twins = readonly (readonly [partition: string, timeMs: number, ids: string])[];

/** Bounds a cursor. Libraries before 0.5.0 count with the same bound. */
const rememberedMax = 100;
/** Smaller majors are counted from 0. */
const timestampMin = 30 * 86_400_000_000;

export function isTimestamp(position: Version): boolean {
  return parsePosition(position)!.major >= timestampMin;
}

/** The timestamp of the record's transaction, which is the same in all its logs. A copy has none, since it has kept only its time. */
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

/** The number of the command that was added last. */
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

/** Both partitions count a collision alike, so it is harmless. */
function short(id: string): string {
  return id.slice(0, 6);
}
