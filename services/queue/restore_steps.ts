/** The steps that a restore sends to `JobLog.restoreJobs` between its pages. Each is a mark that no page begins with, followed by JSON. */
import { consumerName } from "../machines/log/names.ts";
import { type RestoreMode, restoreModes } from "../machines/queue/restore.ts";
import { utf8OrNull } from "../memory/text.ts";

const markBytes = 4;

/** All may be repeated. `end`: the log's next offset in the backup. */
export type RestoreStep =
  & { readonly end: number }
  & (
    | { readonly kind: "begin"; readonly mode: RestoreMode; readonly known: number }
    | { readonly kind: "place"; readonly consumer: string; readonly keeps: boolean; readonly from: number }
    | LettersStep
  );

/** See restore_letters.ts. */
export interface LettersStep {
  readonly kind: "letters";
  readonly consumer: string;
  /** The timestamp of the backup's position. */
  readonly savedAt: number;
  /** The backup's rows of the table `letters`, as a page in base64. */
  readonly page: string;
}

export function encodeStep(step: RestoreStep): Uint8Array {
  return new TextEncoder().encode(" ".repeat(markBytes) + JSON.stringify(step)).fill(0xff, 0, markBytes);
}

/** Null unless the bytes are a valid step. */
export function readStep(bytes: Uint8Array): RestoreStep | null {
  if (bytes.byteLength <= markBytes || bytes.subarray(0, markBytes).some((byte) => byte !== 0xff)) {
    return null;
  }
  try {
    const step = JSON.parse(utf8OrNull(bytes.subarray(markBytes)) ?? "") as RestoreStep;
    return isValid(step) ? step : null;
  } catch {
    return null;
  }
}

function isValid(step: RestoreStep): boolean {
  const isCount = (number: number): boolean => Number.isSafeInteger(number) && number >= 0;
  if (!isCount(step.end)) return false;
  if (step.kind === "begin") return restoreModes.includes(step.mode) && isCount(step.known);
  if (typeof step.consumer !== "string" || !consumerName.test(step.consumer)) return false;
  if (step.kind === "place") {
    return typeof step.keeps === "boolean" && isCount(step.from) && step.from <= step.end;
  }
  return step.kind === "letters" && isCount(step.savedAt) && typeof step.page === "string";
}
