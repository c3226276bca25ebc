/** `Kv.list` for the client and for sessions. */
import type { Entry, Kv, Page, ScanOptions } from "../api.ts";
import { type Pausing, RatePacer } from "../call/pacing/rate_pacer.ts";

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
    const next = { ...options, cursor: page.cursor };
    page = await (pausing === undefined ? scan(next) : new RatePacer(pausing).run(next, scan));
  }
}
