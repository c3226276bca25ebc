/** Summarizes a node's sample of keys by range and by prefix. */
import { firstIndex } from "../../core/key_ranges.ts";
import type { RangeSize } from "../../services/dispatch/gather/sizes.ts";
import { binaryText, namedKey } from "../../services/memory/text.ts";
import type { PrefixUsage, PrefixWrites, UsageReport } from "./api.ts";

export interface KeySample {
  /** The start of the key, as a binary string. For a range, its first key. */
  readonly key: string;
  /** A `delete` is any write that stores nothing. The key of an `append` is the name of a log. */
  readonly kind: "read" | "write" | "delete" | "conflict" | "append";
  /** How many the sample stands for. */
  readonly count: number;
}

type Counts = Record<"reads" | "writes" | "conflicts", number>;

const fields = { read: "reads", write: "writes", delete: "writes", conflict: "conflicts" } as const;
/** Up to four segments that end with a separator. The rest of a key usually identifies one entry. */
const leadingSegments = /^(?:[^/:]*[/:]){0,4}/;
/** By reads and writes, and as many again by conflicts. */
const prefixesMax = 100;

/** `ranges` are in the order of their keys. */
export function usageOf(
  samples: readonly KeySample[],
  ranges: readonly RangeSize[],
): Omit<UsageReport, "node"> {
  const ofRanges = ranges.map((): Counts => ({ reads: 0, writes: 0, conflicts: 0 }));
  const ofPrefixes = new Map<string, Counts & { readonly groups: Set<string> }>();
  for (const { key, kind, count } of samples) {
    const at = firstIndex(ranges, ({ from }) => from > key) - 1;
    const range = ranges[at];
    if (kind === "append" || range === undefined || range.to !== null && key >= range.to) continue;
    ofRanges[at]![fields[kind]] += count;
    for (const prefix of prefixesOf(key)) {
      const counts = ofPrefixes.get(prefix) ?? { reads: 0, writes: 0, conflicts: 0, groups: new Set() };
      ofPrefixes.set(prefix, counts);
      counts[fields[kind]] += count;
      counts.groups.add(range.group);
    }
  }
  const all = Array.from(ofPrefixes).flatMap(([binary, counts]): PrefixUsage[] => {
    const named = namedKey(binary);
    return "key" in named
      ? [{ prefix: named.key, groups: [...counts.groups].sort(), ...rounded(counts) }]
      : [];
  }).sort((a, b) => b.reads + b.writes - a.reads - a.writes);
  const contended = all.filter(({ conflicts }) => conflicts > 0).sort((a, b) => b.conflicts - a.conflicts);
  return {
    ranges: ranges.map(({ from, to, group, size }, at) => ({
      from: binaryText(from),
      to: to === null ? null : binaryText(to),
      group,
      keys: size?.keys ?? null,
      bytes: size?.bytes ?? null,
      ...rounded(ofRanges[at]!),
    })),
    prefixes: [...new Set([...all.slice(0, prefixesMax), ...contended.slice(0, prefixesMax)])],
  };
}

/**
 * The most written first. Deletions are left out, since they say little about where keys belong. `groupOf` returns null
 * for a key without a group.
 */
export function byPrefix(
  samples: readonly KeySample[],
  groupOf: (key: string) => string | null,
): PrefixWrites[] {
  const found = new Map<string, PrefixWrites>();
  for (const { key, kind, count } of samples) {
    const group = kind === "write" ? groupOf(key) : null;
    if (group === null) continue;
    const named = namedKey(leadingSegments.exec(key)![0]);
    const prefix = "key" in named ? named.key : "";
    const id = `${group} ${prefix}`;
    const before = found.get(id) ?? { writes: 0, samples: 0 };
    found.set(id, { prefix, group, writes: before.writes + count, samples: before.samples + 1 });
  }
  return Array.from(found.values(), (one) => ({ ...one, writes: Math.round(one.writes) }))
    .sort((a, b) => b.writes - a.writes);
}

/** The key up to each of its leading separators, and the whole key. */
function prefixesOf(key: string): string[] {
  const head = leadingSegments.exec(key)![0];
  const prefixes = Array.from(head.matchAll(/[/:]/g), ({ index }) => key.slice(0, index + 1));
  return key === head ? prefixes : [...prefixes, key];
}

function rounded({ reads, writes, conflicts }: Counts): Counts {
  return { reads: Math.round(reads), writes: Math.round(writes), conflicts: Math.round(conflicts) };
}
