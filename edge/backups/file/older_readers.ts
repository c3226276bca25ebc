/**
 * The form of a backup for clients up to 0.4.0, whose requests look alike. 0.3.0 refuses a `J` block, so each page of jobs is in the
 * `letters` of an extra `C` block, which 0.4.0 restores. Older releases ignore that field, and must not report success:
 *
 *  - The `next` of these blocks is a sentence. Older nodes refuse that seek, and current ones ignore it (routes/older_restores.ts).
 *  - The last block belongs to `witness`. Only its page makes a node create that consumer, and every restore verifies its consumers.
 */
import { restoreConsumer } from "../../../services/machines/log/names.ts";
import { fromBase64, toBase64 } from "../../../services/memory/text.ts";
import type { BackedUpConsumer, JobPage } from "../../../services/queue/backup.ts";

export const noSeek = "restore this file with carillon 0.5.0 or later";
/** An older restore that misses this consumer prints its name. */
export const witness = "jobs-that-need-carillon-0.4.0-or-later";
export const witnessPage: Uint8Array = new TextEncoder().encode(witness);

export interface Carrier extends Omit<BackedUpConsumer, "next"> {
  readonly next: typeof noSeek;
  readonly letters: string;
  /** That of the page. */
  readonly consumer?: string;
}

/** 0.4.0 skips the page of a consumer that it keeps, so a page of the log goes with a real consumer too. */
export async function* carriersOf(
  pages: AsyncIterable<JobPage>,
  consumers: readonly BackedUpConsumer[],
): AsyncGenerator<Carrier> {
  const carrier = (name: string, bytes: Uint8Array): Carrier => (
    { name, next: noSeek, unfinished: [], letters: toBase64(bytes) }
  );
  const first = consumers.find(({ name }) => name !== restoreConsumer)?.name ?? witness;
  for await (const { consumer, bytes } of pages) {
    yield { ...carrier(consumer ?? first, bytes), ...consumer !== undefined && { consumer } };
  }
  yield carrier(witness, witnessPage);
}

export function isCarrier(content: BackedUpConsumer | Carrier): content is Carrier {
  return content.next === noSeek;
}

/** Null for the last block of a log. */
export function pageIn({ consumer, letters }: Carrier): JobPage | null {
  if (letters === toBase64(witnessPage)) return null;
  return { ...consumer !== undefined && { consumer }, bytes: fromBase64(letters)! };
}
