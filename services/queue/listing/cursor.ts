/** Where a listing of jobs continues. */
import { CarillonError } from "../../../core/errors.ts";
import { fromBase64, toBase64Url, utf8OrNull } from "../../memory/text.ts";
import type { Rank } from "./live_jobs.ts";

export interface Cursor {
  readonly consumer: string;
  /** The index of a section. The dead letters come last. */
  readonly part: number;
  readonly rank?: Rank | undefined;
  /** See `listDead`. */
  readonly dead?: string | undefined;
}

export function formatCursor({ consumer, part, rank = [0, 0], dead = "" }: Cursor): string {
  return toBase64Url(new TextEncoder().encode(`${consumer} ${part} ${rank[0]} ${rank[1]} ${dead}`));
}

/** Throws `bad-request`. */
export function parseCursor(cursor: string | undefined, parts: number): Cursor {
  if (cursor === undefined) return { consumer: "", part: 0 };
  const bytes = typeof cursor === "string" ? fromBase64(cursor) : null;
  const [, consumer, part, time, offset, dead] =
    /^(\S+) (\d) (\d{1,16}) (\d{1,15}) (.*)$/s.exec(bytes && utf8OrNull(bytes) || "") ?? [];
  if (consumer !== undefined && Number(part) < parts && Number.isSafeInteger(Number(time))) {
    return {
      consumer,
      part: Number(part),
      rank: [Number(time), Number(offset)],
      dead: dead || undefined,
    };
  }
  throw new CarillonError(
    "bad-request",
    "Cannot use this cursor: it is not from a listing of jobs. Pass that of the previous page, or none",
    { facts: { parameter: "cursor" } },
  );
}
