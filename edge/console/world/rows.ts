/** The rows of the timeline: one per command at low rates, otherwise one per bucket. */
import type { Command } from "../api/order.ts";
import { type Bucket, commandsOf } from "./timeline.ts";

export interface Row {
  readonly id: string;
  readonly at: Date | null;
  /** What each region has delivered of it, by region. */
  readonly parts: ReadonlyMap<string, readonly Command[]>;
}

/** About two seconds. If that many buckets hold at most `commandsMax` commands, each command gets its own row. */
const bucketsCounted = 8;
const commandsMax = 8;

/** The newest first. */
export function rowsOf(buckets: readonly Bucket[], rowsMax: number): Row[] {
  const rows: Row[] = [];
  for (let index = 0; index < buckets.length && rows.length < rowsMax; index++) {
    const bucket = buckets[index]!;
    const commands = [...bucket.parts].map(([region, part]) => [region, commandsOf(part)] as const);
    if (isBusy(buckets, index)) {
      rows.push({ id: String(bucket.number), at: bucket.at, parts: new Map(commands) });
      continue;
    }
    const positions = new Set(commands.flatMap(([, own]) => own.map(({ position }) => position)));
    for (const position of [...positions].sort().reverse()) {
      const parts = commands.map(([region, own]) =>
        [region, own.filter((command) => command.position === position)] as const
      );
      rows.push({ id: position, at: bucket.at, parts: new Map(parts.filter(([, own]) => own.length > 0)) });
    }
  }
  return rows;
}

function isBusy(buckets: readonly Bucket[], index: number): boolean {
  const { number } = buckets[index]!;
  let count = 0;
  for (const bucket of buckets.slice(index, index + bucketsCounted)) {
    if (bucket.at !== null && bucket.number <= number - bucketsCounted) break;
    count += Math.max(...[...bucket.parts.values()].map(({ size }) => size));
  }
  return count > commandsMax;
}
