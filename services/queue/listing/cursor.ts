/** Where a listing of jobs continues. */
import { CarillonError } from "../../../core/errors.ts";
import type { Micros } from "../../../core/ids.ts";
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

/** `begun`: the time of the listing's first page. */
export function formatCursor({ consumer, part, rank = [0, 0], dead = "" }: Cursor, begun: Micros): string {
  return toBase64Url(new TextEncoder().encode(`${consumer} ${part} ${rank[0]} ${rank[1]} ${begun} ${dead}`));
}

/** Throws `bad-request`. */
export function parseCursor(cursor: string | undefined, parts: number): Cursor & { readonly begun?: Micros } {
  if (cursor === undefined) return { consumer: "", part: 0 };
  const bytes = typeof cursor === "string" ? fromBase64(cursor) : null;
  const [, consumer, part, time, offset, begun, dead] =
    /^(\S+) (\d) (\d{1,16}) (\d{1,15}) (\d{1,16}) (.*)$/s.exec(bytes && utf8OrNull(bytes) || "") ?? [];
  if (consumer !== undefined && Number(part) < parts && Number.isSafeInteger(Number(time))) {
    return {
      consumer,
      part: Number(part),
      rank: [Number(time), Number(offset)],
      dead: dead || undefined,
      begun: Number(begun),
    };
  }
  throw new CarillonError(
    "bad-request",
    "Cannot use this cursor: it is not from a listing of jobs. Pass that of the previous page, or none",
    { facts: { parameter: "cursor" } },
  );
}
