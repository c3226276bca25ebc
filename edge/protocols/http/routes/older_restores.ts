/** What `backup restore` of earlier releases needs from a node. */
import { CarillonError } from "../../../../core/errors.ts";
import type { CallOptions, Consumer, From, JobsRestored, Kv, Sought } from "../../../../services/api.ts";
import { restoreConsumer } from "../../../../services/machines/log/names.ts";
import type { ServedLog } from "../../../../services/operations/log.ts";
import { noSeek, witness, witnessPage } from "../../../backups/file/older_readers.ts";
import { rangesMaxHeader } from "../../../cluster/document/range_lists.ts";
import type { Parse, Parsed } from "../api/operation.ts";
import { parsed } from "../api/parameters.ts";

/**
 * 0.3.0 moves ranges into closed groups without the option `restores`. It asks for a response without ranges. Other programs do that
 * too, so only a range without keys passes for its move.
 */
export async function mayBeOlderRestore(
  kv: Pick<Kv, "scan">,
  given: Readonly<Record<string, unknown>>,
): Promise<boolean> {
  const { prefix, from = "", to } = given as { prefix?: string; from?: string; to?: string };
  if (given[rangesMaxHeader] !== 0 || prefix !== undefined) return false;
  try {
    return (await kv.scan({ start: from, ...to !== undefined && { end: to }, limit: 1 })).entries.length ===
      0;
  } catch (error) {
    if (error instanceof CarillonError) return false;
    throw error;
  }
}

/** This and the following functions serve the restore of a file in the form of older_readers.ts. */
export function orNoSeek(from: Parsed<From>): Parsed<From | typeof noSeek> {
  const parse: Parse<From> = from.parse;
  return parsed<From | typeof noSeek>(
    from,
    (text, ...rest) => text === noSeek ? noSeek : parse(text, ...rest),
  );
}

export async function skipSeek(log: ServedLog, options: CallOptions): Promise<Sought> {
  const { next, position } = await log.info(options);
  return { next, position };
}

export async function restorePage(
  log: ServedLog,
  page: Uint8Array,
  options: CallOptions,
): Promise<JobsRestored> {
  if (page.byteLength !== witnessPage.byteLength || page.some((byte, at) => byte !== witnessPage[at])) {
    return await log.restoreJobs(page, options);
  }
  return { missing: 0, position: (await log.consumer(witness).seek("tail-0", options)).position };
}

/** A restore forgets its own consumer last. The witness would otherwise block retention for ever. */
export async function forgetWitness(log: ServedLog, { name }: Consumer, options: CallOptions): Promise<void> {
  if (name === restoreConsumer) await log.consumer(witness).forget(options);
}
