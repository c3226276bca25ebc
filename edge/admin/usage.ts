/** Summarizes a node's sample of writes by key prefix and group. */
import { namedKey } from "../../services/memory/text.ts";
import type { PrefixWrites } from "./api.ts";

export interface WriteSample {
  /** The start of the key, as a binary string. */
  readonly key: string;
  /** How many writes the sample stands for. */
  readonly writes: number;
}

/** Up to four segments that end with a separator. The rest of a key usually identifies one entry. */
const leadingSegments = /^(?:[^/:]*[/:]){0,4}/;

/** The most written first. `groupOf` returns null for a key without a group. */
export function byPrefix(
  samples: readonly WriteSample[],
  groupOf: (key: string) => string | null,
): PrefixWrites[] {
  const found = new Map<string, PrefixWrites>();
  for (const { key, writes } of samples) {
    const group = groupOf(key);
    if (group === null) continue;
    const named = namedKey(leadingSegments.exec(key)![0]);
    const prefix = "key" in named ? named.key : "";
    const id = `${group} ${prefix}`;
    const before = found.get(id) ?? { writes: 0, samples: 0 };
    found.set(id, { prefix, group, writes: before.writes + writes, samples: before.samples + 1 });
  }
  return [...found.values()].sort((a, b) => b.writes - a.writes);
}
