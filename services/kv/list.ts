/** `Kv.list` for an embedded node, the client and sessions. */
import type { Entry, Kv, Page, ScanOptions } from "../api.ts";
import { type Pausing, RatePacer } from "../call/pacing/rate_pacer.ts";
import { splitCursor } from "./cursor.ts";

/** `pausing`: for a caller that may have a rate. */
export async function* list(
  kv: Pick<Kv, "scan">,
  options: ScanOptions | undefined,
  pausing?: Pausing,
): AsyncGenerator<Entry> {
  const scan = (options: ScanOptions | undefined): Promise<Page> => kv.scan(options);
  for (let page = await scan(options);;) {
    yield* page.entries;
    if (page.cursor === null) return;
    const next = nextPage(options, page.cursor);
    page = await (pausing === undefined ? scan(next) : new RatePacer(pausing).run(next, scan));
  }
}

/** The options for the page after `cursor`. The first page has met the consistency, and asking again would leave its position. */
export function nextPage(options: ScanOptions | undefined, cursor: string): ScanOptions {
  if (options?.live === true || splitCursor(cursor)[1] === undefined) return { ...options, cursor };
  const { consistency: _c, after: _a, maxStalenessMs: _m, strict: _s, ...rest } = options ?? {};
  return { ...rest, cursor };
}
