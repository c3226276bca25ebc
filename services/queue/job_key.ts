/**
 * The key of a job (docs/design/services.md#job-keys): its offset, a hash of its consumer, and a hash of all that identifies it. Receivers
 * store keys, so this function never changes. It uses only what moves, backups and replays preserve.
 */
import { CarillonError } from "../../core/errors.ts";
import { Hash } from "../memory/hash.ts";

/** `appendedAtMs` is the stored time, without the correction of `dated`. */
export interface KeyedRecord {
  readonly offset: number;
  readonly appendedAtMs?: number | undefined;
  readonly bytes: Uint8Array;
}

/** `log`: the name as users see it. */
export function jobKeys(log: string, consumer: string): (record: KeyedRecord) => string {
  const owner = ownerOf(log, consumer);
  return ({ offset, appendedAtMs = 0, bytes }) =>
    `${offset}-${owner}${
      new Hash().text(log).text(consumer).number(offset).number(appendedAtMs).bytes(bytes).digest()
    }`;
}

/** The part that all keys of a consumer share. With it, a lookup need not read the jobs of other consumers. */
export function ownerOf(log: string, consumer: string): string {
  return new Hash().text(log).text(consumer).digest().slice(8);
}

/** Throws `bad-request`. */
export function parseJobKey(key: string): { readonly offset: number; readonly owner: string } {
  const [, offset, owner] = typeof key === "string" && /^(\d{1,15})-([0-9a-f]{8})[0-9a-f]{16}$/.exec(key) ||
    [];
  if (offset !== undefined) return { offset: Number(offset), owner: owner! };
  const hint = /^\d+-[0-9a-z]+-\d+$/.test(String(key))
    ? "that is the id of one attempt"
    : "a key looks like 7-5d2c90ab41f07c3e88b1a6d4";
  throw new CarillonError(
    "bad-request",
    `Cannot use ${JSON.stringify(key)} as a job key: ${hint}. List the log's jobs to see their keys`,
  );
}
