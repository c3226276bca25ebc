/** Finds the largest matches of a pattern in one replica, in bounded steps and bounded memory. Prefixes are binary strings. */
import type { GroupId } from "../../../core/ids.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { type Amounts, keysPerStep, measureUsage } from "../../call/quotas/measure.ts";
import { nextTick } from "../../call/pacing/stepwise.ts";
import { prefixEnd } from "../../machines/keys.ts";
import { plainName } from "../../machines/log/command.ts";
import { headOf } from "../../operations/tenants.ts";
import { checkWanted, listedLogs } from "./survey.ts";

export interface Measured extends Amounts {
  readonly prefix: string;
}

export interface Measuring {
  readonly group: GroupId;
  readonly withLogs: boolean;
}

export interface Ranking {
  readonly by: keyof Amounts;
  readonly limit: number;
}

/** Finding a prefix or measuring a log costs about as much as adding up this many keys. */
const lookupWeight = 16;

export function topOf<T extends Measured>(all: readonly T[], { by, limit }: Ranking): T[] {
  return all.toSorted((a, b) => b[by] - a[by] || (a.prefix < b.prefix ? -1 : 1)).slice(0, limit);
}

export async function largestIn(
  context: Context,
  asked: Measuring & Ranking & { readonly pattern: string },
  options: CallOptions,
): Promise<Measured[]> {
  let top: Measured[] = [];
  await measureEach(context, asked, matchesIn(context, asked, asked.pattern), options, (one) => {
    // A copy that a move has left behind matches, but counts nothing.
    if (one.keys + one.logs > 0 && top.push(one) >= 4 * asked.limit) top = topOf(top, asked);
  });
  return topOf(top, asked);
}

/** A null among the prefixes stands for a name that was passed over, which also takes time. */
export async function measureEach(
  context: Context,
  { group, withLogs }: Measuring,
  prefixes: Iterable<string | null>,
  options: CallOptions,
  onMeasured: (one: Measured) => void,
): Promise<void> {
  const pause = pausing(context, options);
  let work = 0;
  for (const prefix of prefixes) {
    if (prefix !== null) {
      const amounts = await measureUsage(context, group, prefix, withLogs, pause);
      work += amounts.keys + lookupWeight * (1 + amounts.logs);
      onMeasured({ prefix, ...amounts });
    }
    if ((work += 2) < keysPerStep) continue;
    work = 0;
    await pause();
  }
}

/** The pause between two steps. It ends a walk whose caller has left, which admission control no longer counts. */
export function pausing(context: Context, options: CallOptions): () => Promise<void> {
  return () => nextTick(context).then(() => checkWanted(context, options, () => "measure these keys"));
}

/** Yields each match once. The state may change between two items. */
function* matchesIn(
  context: Context,
  { group, withLogs }: Measuring,
  pattern: string,
): Generator<string | null, void> {
  const [head, segments] = [headOf(pattern), pattern.split("/").slice(0, -1)];
  const to = prefixEnd(head);
  // It seeks past each match, and reads ever larger pages while nothing matches.
  for (let from = head, limit = 1; to === null || from < to;) {
    const page = context.replicas.kv(group).machine.sizes({ from, to }, limit);
    if (page.length === 0) break;
    [from, limit] = [`${page.at(-1)![0]}\0`, Math.min(2 * limit, 1_024)];
    for (const [key] of page) {
      const match = matchOf(segments, key);
      yield match;
      if (match === null) continue;
      [from, limit] = [prefixEnd(match)!, 1];
      break;
    }
  }
  let last: string | null = null;
  for (const { name, home } of withLogs ? listedLogs(context, head) : []) {
    const match = home === group ? matchOf(segments, plainName(name)) : null;
    const isNew = match !== null && match !== last &&
      context.replicas.kv(group).machine.count({ from: match, to: prefixEnd(match) }) === 0;
    last = match ?? last;
    yield isNew ? match : null;
  }
}

function matchOf(segments: readonly string[], name: string): string | null {
  let at = 0;
  for (const segment of segments) {
    const end = name.indexOf("/", at);
    if (end < 0 || segment !== "*" && segment !== name.slice(at, end)) return null;
    at = end + 1;
  }
  return name.slice(0, at);
}
