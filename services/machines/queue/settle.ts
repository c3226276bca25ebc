/** Applies the settlement of jobs. */
import type { Micros } from "../../../core/ids.ts";
import type { Reader } from "../../memory/bytes.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import { plainName } from "../log/command.ts";
import { badRequest } from "../machine.ts";
import { deadLettersOf, type Disposition, opSettle, opSettleV3, readDisposition } from "./command.ts";
import type { Consumer, Open } from "./consumer.ts";
import { triesWithoutCrashes } from "./crashes.ts";
import { endedOtherwise, mayBeEvicted, noteEnding } from "./endings.ts";
import { postponedMark } from "./jobs.ts";
import { countLetter } from "./letters.ts";
import type { DispositionResult, QueueResult, Target } from "./result.ts";
import { consumerKey } from "./state.ts";
import { tableOf } from "./tables.ts";

/** What the dispositions of a command share. */
export interface Settling {
  readonly op: number;
  readonly name: string;
  /** From `ObjectMap.edit`. */
  readonly consumer: Consumer;
  readonly deadLetterLog: string;
}

export function settle(target: Target, reader: Reader, name: string, op: number): QueueResult {
  const deadLetterLog = reader.binary(reader.u8());
  const dispositions: Disposition[] = [];
  for (let left = reader.u16(); left > 0 && reader.ok; left--) {
    const disposition = readDisposition(reader, op);
    if (disposition === null || disposition.kind === "fail" && deadLetterLog === "" && op === opSettle) {
      return badRequest;
    }
    dispositions.push(disposition);
  }
  if (!reader.done) return badRequest;
  if (target.logs.isDeleted(target.log)) return { kind: "gone" };
  const consumer = target.state.consumers.edit(consumerKey(target.log, name));
  const settling = consumer && { op, name, consumer, deadLetterLog };
  const results = dispositions.map((one) =>
    settling === undefined ? "lost" : applyDisposition(target, settling, one)
  );
  return { kind: "settled", results };
}

/**
 * From version 2, a record that was given back cannot be extended or released, and a release also undoes `retried`. From version 3, a job
 * in back-off is no longer open, so it leaves room for others.
 */
export function applyDisposition(
  target: Target,
  { op, name, consumer, deadLetterLog }: Settling,
  disposition: Disposition,
): DispositionResult {
  const { state, logs, log, jobs, position } = target;
  const { offset, lease } = disposition;
  const [now, isV2] = [position.major, op !== opSettle];
  if (lease < consumer.since) return "lost";
  const open = consumer.open.get(offset) ?? jobs.waiting(name, consumer, offset);
  if (open === undefined && endedOtherwise(target, name, disposition)) return "lost";
  if (open === undefined) {
    if (offset >= consumer.next || keepsLease(disposition)) return "lost";
    // Already finished. This may be a retry after a lost response.
    return mayBeEvicted(target, name, disposition) ? "unknown" : "fine";
  }
  if (open.lease !== lease) return "lost";
  let { tries } = open;
  switch (disposition.kind) {
    case "done":
      jobs.end(name, consumer, offset);
      if (op === opSettleV3) noteEnding(target, name, disposition, tries);
      consumer.done++;
      return "fine";
    case "fail":
      if (
        deadLetterLog !== "" && logs.appendAt(position, deadLetterLog, deadLettersOf(disposition)) === null
      ) {
        return "no-dead-letter-log";
      }
      jobs.end(name, consumer, offset);
      consumer.failed++;
      if (op !== opSettleV3) return "fine";
      noteEnding(target, name, disposition, tries);
      if (deadLetterLog !== "") {
        const first = logs.extent(deadLetterLog).next - deadLettersOf(disposition).length;
        countLetter(target, name, plainName(deadLetterLog), first);
      }
      return "fine";
    case "release":
    case "postpone":
      if (isV2 && open.isBack) return "fine";
      if (isV2 && tries > 1 && consumer.retried > 0) consumer.retried--;
      if (!open.isBack) tries--;
      break;
    case "extend":
    case "start":
      if (isV2 && open.isBack) return "lost";
      break;
    case "retry":
      if (disposition.reason === undefined || jobs.isGone(offset)) break;
      state.rows.set(tableOf(log, "reasons", name), orderedKey(offset), [], "", disposition.reason);
      break;
  }
  const due = now + ("micros" in disposition ? disposition.micros : 0);
  const isBack = !keepsLease(disposition);
  if (open.crashes && (disposition.kind === "retry" || disposition.kind === "postpone")) {
    tries = triesWithoutCrashes({ ...open, tries });
  }
  if (op === opSettleV3 && isBack && due > now || !consumer.open.has(offset)) {
    consumer.delete(offset);
    const mark = disposition.kind === "postpone" ? postponedMark : "";
    if (!jobs.isGone(offset)) jobs.wait(name, offset, { lease, due, tries }, now, mark);
  } else {
    const settled = { lease, due, tries, isBack, settledAt: now };
    consumer.set(offset, open.crashes ? { ...crashesAfter(open, disposition, now), ...settled } : settled);
  }
  return "fine";
}

function keepsLease({ kind }: Disposition): boolean {
  return kind === "extend" || kind === "start";
}

/** A handler that has ended without a crash clears the suspicion. */
function crashesAfter(open: Open, { kind }: Disposition, now: Micros): Partial<Open> {
  const { crashes = 0, startedAt = now } = open;
  if (kind === "extend") return open;
  if (kind === "start") return { crashes, startedAt };
  return kind === "release" ? { crashes } : {};
}
