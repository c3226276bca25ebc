/** Parses the records of a dead-letter log. `failureOf` writes them, but anyone with the right `append` may have. */
import { comparePositions, type Position } from "../../core/position.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { isTime, timeOfMajor } from "../machines/log/time.ts";
import { Hash } from "../memory/hash.ts";
import { fromBase64, utf8OrNull } from "../memory/text.ts";
import { isId } from "./times.ts";

/** The JSON of a letter. */
export type LetterFields =
  & { readonly log: string; readonly consumer: string; readonly offset: number }
  & Readonly<Record<string, unknown>>;

/** It travels between nodes. */
export interface Letter {
  /** Its offset in the dead-letter log. */
  readonly at: number;
  /** The cursor after it; see `Cursor`. */
  readonly next: number;
  readonly anchor: string;
  /** Tells it from any other letter that has had this offset. A restore preserves it. */
  readonly fingerprint: number;
  readonly position: Position;
  /** The stored time of the letter. */
  readonly failedAtMs?: number | undefined;
  /** This and the rest describe the job. */
  readonly offset: number;
  /** Null if the record was trimmed or corrupt when the job failed. */
  readonly content: { readonly type: string; readonly bytes: Uint8Array } | null;
  /** Absent in the letters of releases before 0.5.0, like the names. */
  readonly appendedAtMs?: number;
  readonly appendedId?: string;
  readonly schedule?: string;
  readonly tries: number;
  readonly reason: string;
}

/** Null if the record is no letter. */
export function fieldsOf({ bytes }: StoredRecord): LetterFields | null {
  const text = utf8OrNull(bytes);
  // An exception costs more than a parse.
  if (!text?.includes("{")) return null;
  try {
    const fields = JSON.parse(text) as LetterFields;
    const { log, consumer, offset } = fields;
    const isOffset = Number.isSafeInteger(offset) && offset >= 0;
    return isOffset && typeof log === "string" && typeof consumer === "string" ? fields : null;
  } catch {
    return null;
  }
}

/**
 * One command appends a letter and its original. A restore may part them, but keeps their times. Any other record belongs to
 * another writer of the log, and the letter's author may have no right to read it.
 */
export function isOriginalOf(letter: StoredRecord, { position, appendedAtMs }: StoredRecord): boolean {
  return comparePositions(letter.position, position) === 0 ||
    appendedAtMs === letter.appendedAtMs && appendedAtMs !== timeOfMajor(position.major);
}

/** `original`: the next record, if the letter says that it follows. */
export function letterOf(record: StoredRecord, fields: LetterFields, original?: StoredRecord): Letter {
  const { offset, type, tries, reason, appendedAtMs, appendedId, schedule } = fields;
  const bytes = original?.bytes ?? bytesIn(fields);
  const hasContent = bytes !== null && typeof type === "string" && /^[^\u0100-\uffff]{0,255}$/.test(type);
  const hash = new Hash().bytes(record.bytes);
  return {
    at: record.offset,
    next: (original ?? record).offset + 1,
    anchor: original === undefined ? hash.digest() : anchorOf(original),
    fingerprint: hash.number(record.appendedAtMs ?? 0).integer(),
    position: record.position,
    ...record.appendedAtMs !== undefined && { failedAtMs: record.appendedAtMs },
    offset,
    content: hasContent ? { type, bytes } : null,
    ...isTime(appendedAtMs) && { appendedAtMs },
    ...isId(appendedId) ? { appendedId } : isId(schedule) && { schedule },
    tries: Number.isSafeInteger(tries) && tries as number >= 0 ? tries as number : 0,
    reason: typeof reason === "string" ? reason : "",
  };
}

export function anchorOf({ bytes }: Pick<StoredRecord, "bytes">): string {
  return new Hash().bytes(bytes).digest();
}

function bytesIn({ text, base64 }: LetterFields): Uint8Array | null {
  if (typeof text === "string") return new TextEncoder().encode(text);
  return typeof base64 === "string" ? fromBase64(base64) : null;
}
