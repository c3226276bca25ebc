/** Decides which recorded seeds count towards a quota, and which seeds have to run. */
import { isUnfinished, type Result } from "./workers.ts";

export interface Wanted {
  readonly from: number;
  readonly seeds: number;
  /** Every recorded seed counts, and not only the range that begins at `from`. */
  readonly countsAll?: boolean;
}

export interface Draw {
  readonly recorded: readonly Result[];
  /** Earlier crashes and hangs. Their seeds are among the missing ones. */
  readonly unfinished: readonly Result[];
  readonly missing: readonly number[];
}

export function drawSeeds({ from, seeds, countsAll = false }: Wanted, onRecord: readonly Result[]): Draw {
  const counted = onRecord.filter(({ task: { seed } }) => countsAll || from <= seed && seed < from + seeds);
  const unfinished = counted.filter(isUnfinished);
  const known = new Set(counted.map(({ task }) => task.seed));
  const fresh: number[] = [];
  for (let seed = from; known.size + fresh.length < seeds; seed++) if (!known.has(seed)) fresh.push(seed);
  return {
    recorded: counted.filter((result) => !isUnfinished(result)),
    unfinished,
    missing: [...unfinished.map(({ task }) => task.seed), ...fresh],
  };
}
