/**
 * Restores a consumer's replay cursors. A restore deletes no record, so the letters that were written after the backup are still ahead of
 * them. Those of the backup's jobs are discarded, since these jobs have their earlier state again. Those of later jobs stay as they are.
 */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { Found } from "../log/find.ts";
import { plainName } from "../machines/log/command.ts";
import { logName } from "../machines/log/names.ts";
import { timeOfMajor } from "../machines/log/time.ts";
import { clearedKey, isCleared } from "../machines/queue/cleared.ts";
import { rowsPerStep } from "../machines/queue/jobs.ts";
import { deadLetterLogsOf, lettersOf } from "../machines/queue/letters.ts";
import { type TableKind, tableOf, type WholeRow } from "../machines/queue/tables.ts";
import { anyLog } from "./backup.ts";
import { readLetters } from "./dead_letters.ts";
import type { Letter } from "./letter.ts";
import { spanRecordsMax } from "./letter_index.ts";
import type { LetterPage } from "./letter_scan.ts";
import type { LettersStep } from "./restore_steps.ts";

/** Yields the rows to write, in batches. A repetition yields the same cursors. */
export async function* restoredLetters(
  context: Context,
  queue: Found,
  { consumer, savedAt, end }: LettersStep & { readonly end: number },
  saved: readonly WholeRow[],
  options: CallOptions | undefined,
): AsyncGenerator<readonly WholeRow[], void> {
  const { machine } = context.replicas.queue(queue.home);
  const [{ rows }, since] = [machine, machine.consumer(queue.name, consumer)?.since ?? 0];
  const { next: tail } = queue.machine.extent(queue.name);
  const rowOf = (kind: TableKind, key: string, numbers: readonly number[], text = ""): WholeRow => (
    { ...tableOf(anyLog, kind, consumer), key, numbers, text, body: new Uint8Array(0) }
  );
  const cursors = new Map(saved.filter(({ kind }) => kind === "letters").map((row) => [row.key, row]));
  for (const failures of new Set([...cursors.keys(), ...deadLetterLogsOf(rows, queue.name, consumer)])) {
    if (!logName.test(failures)) continue;
    const cursor = cursors.get(failures);
    let [total = 0, round = 0, cleared = 0, next = 0] = cursor?.numbers ?? [];
    // A replay that has read the cursor before the restore must not apply.
    const live = lettersOf(rows, queue.name, consumer, failures);
    round = Math.max(round, live.round + 1);
    const anchor = cursor?.text ?? "";
    const wanted = { log: plainName(queue.name), consumer, failures, next, anchor, limit: spanRecordsMax };
    const stale: WholeRow[] = [];
    for (let from = 0, until: number | null = null; until === null || from < until;) {
      const page: LetterPage | null = await readLetters(context, { ...wanted, from, end: until }, options)
        .catch(ifAway);
      if (page === null) break;
      const later = page.letters.filter((letter) => isAfter(letter, savedAt));
      for (const { offset, position, at, fingerprint } of later) {
        // The job may have been deleted with its log or consumer.
        const isOfLaterJob = offset >= end && offset < tail && position.major >= since;
        const isHandled = at < live.next ||
          isCleared(rows, queue.name, consumer, failures, { at, fingerprint });
        if (isOfLaterJob && !isHandled) continue;
        stale.push(rowOf("cleared", clearedKey(failures, at), [fingerprint]));
      }
      total += later.length;
      if (cursor === undefined && total === later.length) next = later[0]?.at ?? page.next;
      ({ next: from, end: until } = page);
    }
    cleared += stale.length;
    const row = rowOf("letters", failures, [total, round, cleared, next], anchor);
    // A cursor drops the cleared letters that precede it in the restore.
    const all = [{ ...row, body: cursor?.body ?? row.body }, ...stale];
    for (let at = 0; at < all.length; at += rowsPerStep) yield all.slice(at, at + rowsPerStep);
  }
}

/** The position of a restored letter tells nothing. */
function isAfter({ position: { major }, failedAtMs = 0 }: Letter, savedAt: number): boolean {
  return failedAtMs === timeOfMajor(major) ? major > savedAt : failedAtMs > timeOfMajor(savedAt);
}

/** A queue is restored even if the group of its dead letters is lost, or closed until its own restore. */
function ifAway(error: unknown): null {
  if (error instanceof CarillonError && (error.code === "no-quorum" || error.facts["restoring"])) return null;
  throw error;
}
