/** Reads from the result log which commands are completed, and under which version. */
import { type Context, persistently } from "./context.ts";
import type { Evidence } from "./evidence.ts";
import { isNatural } from "./notes.ts";
import { parseObject } from "./records.ts";

export interface Outcome extends Evidence {
  /** Absent unless the record is a command. */
  readonly id: unknown;
  readonly version: number;
  readonly isSkipped: boolean;
}

export function parseOutcome(text: string): Outcome {
  const { id, version, error } = parseObject(text);
  return { id, version: isNatural(version) ? version : 0, isSkipped: error === "skipped" };
}

export interface Completed {
  readonly offset: number;
  /** The version that completed the command. Null if retention has deleted its result. */
  readonly version: number | null;
}

const pageRecords = 16;

/** The last completed command with an offset from `from` up to, but excluding, `next`. */
export async function lastCompleted(context: Context, from: number, next: number): Promise<Completed | null> {
  for (let end = next, limit = 1; end > from; limit = pageRecords) {
    const first = Math.max(from, end - limit);
    const terms = { from: first, limit: end - first, bytes: 16 << 20, clamp: true };
    const page = await persistently(
      context,
      (options) => context.logs.results.read({ ...options, ...terms }),
    );
    for (const record of page.records.filter(({ offset }) => offset < end).reverse()) {
      const { id, version, isSkipped } = parseOutcome(record.text());
      if (id !== undefined && !isSkipped) return { offset: record.offset, version };
    }
    const oldest = page.next - page.records.length;
    if (oldest > first) return { offset: Math.min(oldest, end) - 1, version: null };
    end = first;
  }
  return null;
}
