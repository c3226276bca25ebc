/** Counts and reads the dead letters of one consumer. Their log may be in another group, and may be shared with other queues. */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { type PeerCall, peerCall } from "../call/peers/operations.ts";
import { followingRedirects } from "../call/peers/redirects.ts";
import { find, findToRead, hasArrived, knownLog, withoutConsistency } from "../log/find.ts";
import { type Homed, plainName } from "../machines/log/command.ts";
import type { Extent } from "../machines/log/outcome.ts";
import { countCleared } from "../machines/queue/cleared.ts";
import { deadLetterLogsOf, lettersOf } from "../machines/queue/letters.ts";
import type { Letter } from "./letter.ts";
import { spanRecordsMax } from "./letter_index.ts";
import { type Candidates, type LetterPage, LetterScan, type WantedLetters } from "./letter_scan.ts";

/** Those that are neither replayed nor discarded, but no more than their logs are known to hold. */
export function deadLetterCount(
  context: Context,
  { name: log, home }: Pick<Homed, "name" | "home">,
  consumer: string,
): number {
  const { rows } = context.replicas.queue(home).machine;
  let count = 0;
  for (const failures of deadLetterLogsOf(rows, log, consumer)) {
    const { total, cleared, next } = lettersOf(rows, log, consumer, failures);
    const listed = knownLog(context, failures);
    if (listed === undefined && knownLog(context, plainName(log)) !== undefined) continue;
    const extent = listed && extentOf(context, listed);
    let held = extent ? extent.next - extent.first : Infinity;
    if (extent && extent.first > next) {
      held -= countCleared(rows, log, consumer, failures, [extent.first, extent.next]);
    }
    count += Math.min(Math.max(0, total - cleared), held);
  }
  return count;
}

/** Undefined if this node cannot tell. */
function extentOf(context: Context, log: Homed): Extent | undefined {
  const machine = context.replicas.logs.get(log.home)?.machine;
  if (machine === undefined || machine.isElsewhere(log.name) || !hasArrived(context, log)) return undefined;
  return machine.extent(log.name);
}

/** Null if the dead-letter log does not exist. */
export function readLetters(
  context: Context,
  wanted: WantedLetters,
  options: CallOptions | undefined,
): Promise<LetterPage | null> {
  return callAtLog(context, pageCall, { ...wanted, version: 2 }, options);
}

/** The wanted letters, the newest first. */
export async function* findLetters(
  context: Context,
  sought: Omit<WantedLetters, "limit" | "from" | "end">,
  options: CallOptions | undefined,
): AsyncGenerator<Letter, void> {
  const wanted = { ...sought, limit: spanRecordsMax };
  const ranges: Candidates["ranges"][number][] = [];
  for (let from = 0, end: number | null = null; end === null || from < end;) {
    const found: Candidates | null = await callAtLog(
      context,
      candidatesCall,
      { ...wanted, from, end },
      options,
    );
    if (found === null) return;
    for (const range of found.ranges) ranges.push(range);
    ({ next: from, end } = found);
  }
  for (let [from, end] of ranges.reverse()) {
    const letters: Letter[] = [];
    while (from < end) {
      const page = await readLetters(context, { ...wanted, from, end }, options);
      if (page === null) return;
      letters.push(...page.letters);
      ({ next: from, end } = page);
    }
    yield* letters.reverse();
  }
}

async function callAtLog<Args extends WantedLetters, Result>(
  context: Context,
  call: PeerCall<Args, Result>,
  wanted: Args,
  given: CallOptions | undefined,
): Promise<Result | null> {
  const [what, options] = [reading(wanted), withoutConsistency(given)];
  try {
    return await followingRedirects(context, what, options, async () => {
      const { home } = await find(context, wanted.failures, options);
      return await context.peers.call(call, [home], wanted, { what, options });
    });
  } catch (error) {
    if (error instanceof CarillonError && error.code === "not-found") return null;
    throw error;
  }
}

const candidatesCall: PeerCall<WantedLetters, Candidates> = peerCall(
  "queue.search",
  (context, wanted, options) => scanning(context, wanted, options, (scan) => scan.candidates()),
);

/** Without `version`, 0.5.0 responds in another form. */
const pageCall: PeerCall<WantedLetters & { readonly version: 2 }, LetterPage> = peerCall(
  "queue.letters",
  (context, wanted, options) => scanning(context, wanted, options, (scan) => scan.page()),
);

async function scanning<T>(
  context: Context,
  wanted: WantedLetters,
  options: CallOptions,
  read: (scan: LetterScan) => Promise<T>,
): Promise<T> {
  for (;;) {
    const scan = new LetterScan(
      context,
      await findToRead(context, wanted.failures, options, reading(wanted)),
      wanted,
    );
    const [result] = await Promise.allSettled([read(scan)]);
    if (!scan.isValid) continue;
    if (result.status === "rejected") throw result.reason;
    return result.value;
  }
}

function reading({ failures }: WantedLetters): () => string {
  return () => `read the dead letters in log "${failures}"`;
}
