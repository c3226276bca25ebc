/**
 * Reads the backups that nodes of 0.5.0 wrote for older clients. They have no `J` blocks. Each page of jobs is in the `letters` of
 * an extra `C` block whose `next` is a sentence, and the last such block of a log is only a marker.
 */
import { fromBase64, toBase64 } from "../../../../services/memory/text.ts";
import type { BackedUpConsumer, JobPage } from "../../../../services/queue/backup.ts";

const noSeek = "restore this file with carillon 0.5.0 or later";
/** The name and the content of the marker. A restore by an older command line created a temporary consumer with this name. */
export const witness = "jobs-that-need-carillon-0.4.0-or-later";

export interface Carrier extends Omit<BackedUpConsumer, "next"> {
  readonly next: typeof noSeek;
  readonly letters: string;
  /** That of the page. */
  readonly consumer?: string;
}

export function isCarrier(content: BackedUpConsumer | Carrier): content is Carrier {
  return content.next === noSeek;
}

/** Null for the last block of a log. */
export function pageIn({ consumer, letters }: Carrier): JobPage | null {
  if (letters === toBase64(new TextEncoder().encode(witness))) return null;
  return { ...consumer !== undefined && { consumer }, bytes: fromBase64(letters)! };
}
