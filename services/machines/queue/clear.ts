/**
 * Replays or discards one dead letter, wherever it is ahead of the cursor:
 *
 *   clear: 37 · as op 36 of letters.ts up to the count of jobs, which is 0 or 1, with the cursor that was read · total 7 bytes ·
 *            the letter's offset and fingerprint 7 bytes each · the job
 */
import type { Reader } from "../../memory/bytes.ts";
import { logName } from "../log/names.ts";
import { badRequest } from "../machine.ts";
import { isCleared, type LetterId, setCleared } from "./cleared.ts";
import { opClearLetter } from "./command.ts";
import {
  encodeLettersOp,
  giveJobs,
  type Letters,
  lettersOf,
  readJobs,
  readReplayHead,
  type ReplayedJob,
  storeLetters,
} from "./letters.ts";
import type { QueueResult, Target } from "./result.ts";
import { consumerKey } from "./state.ts";

/** Without a job, the letter is discarded. */
export function encodeClear(
  log: string,
  name: string,
  failures: string,
  before: Letters,
  { at, fingerprint }: LetterId,
  job: ReplayedJob | null,
): Uint8Array {
  const numbers = [before.total, at, fingerprint];
  return encodeLettersOp(opClearLetter, log, { name, failures, cursor: before }, numbers, job ? [job] : []);
}

/** `late` if the letter is cleared, the cursor may have passed it, or the consumer is gone. */
export function clearLetter(target: Target, reader: Reader): QueueResult {
  const { state: { rows, consumers }, log } = target;
  const { name, failures, cursor, count } = readReplayHead(reader);
  const [total, letter] = [reader.u53(), { at: reader.u53(), fingerprint: reader.u53() }];
  const jobs = readJobs(reader, count, true);
  if (jobs === null || count > 1 || !logName.test(failures)) return badRequest;
  const now = lettersOf(rows, log, name, failures);
  // Other clears raise the round too, and need not conflict with this one. Only a new letter can bring a cursor back to where it was.
  const hasStayed = now.next === cursor.next && now.anchor === cursor.anchor &&
    (now.round === cursor.round || now.total === total);
  if (!hasStayed || consumers.get(consumerKey(log, name)) === undefined) return { kind: "late" };
  if (isCleared(rows, log, name, failures, letter)) return { kind: "late" };
  giveJobs(target, name, jobs);
  setCleared(rows, log, name, failures, letter);
  const cleared = Math.min(now.total, now.cleared + 1);
  storeLetters(target, name, failures, { ...now, round: now.round + 1, cleared });
  return { kind: "applied" };
}
