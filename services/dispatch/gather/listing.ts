/** Reads all pages of a scan at the first one's position, which their cursors carry (docs/design/reads.md). */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import { reworded } from "../../../core/reasons.ts";
import type { Page, ScanOptions, Version } from "../../api.ts";
import { isPosition } from "../../call/arguments/moment.ts";
import { parseAfter } from "../../call/arguments/parse.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { asOf } from "../../kv/as_of.ts";
import { splitCursor } from "../../kv/cursor.ts";
import { isLive } from "../../kv/live.ts";
import { parseScan } from "../../kv/scan.ts";
import { Holds } from "../../kv/holds.ts";
import { partsOf } from "./linearizable.ts";

/** A listing's history is held for this long after each renewal. */
const holdMs = 90_000;
const renewalMs = 30_000;
/** A first page with a lower limit is usually all that its caller wants. */
const listingLimitMin = 500;
const renewalsMax = 1_000;

const holds = new Holds(holdMs);
/** When this node last renewed the holds of each listing. */
const renewalsOf = new WeakMap<Context, Map<string, Millis>>();

interface Hold {
  readonly group: GroupId;
  readonly name: string;
  /** Null ends the hold. */
  readonly at: Version | null;
}

const holdCall = peerCall("scan.hold", (context, { group, name, at }: Hold) => {
  if (at === null) holds.release(context, group, name);
  else holds.hold(context, group, name, parseAfter(at));
  return Promise.resolve(null);
});

/** `scan` reads one page. */
export async function listingPage(
  context: Context,
  given: ScanOptions,
  scan: (options: ScanOptions | undefined) => Promise<Page>,
): Promise<Page> {
  const [cursor, pinned] = splitCursor(given.cursor);
  const options = cursor === undefined ? given : { ...given, cursor };
  // A page that asks to be linearizable must be current. A mirror relies on that.
  const hasLeft = cursor !== undefined && given.at === undefined &&
    (pinned === undefined || given.consistency === "linearizable");
  if (isLive(given) || hasLeft) return await scan(options);
  // "10m ago" would be another position for each page.
  const follows = pinned !== undefined && (given.at === undefined || !isPosition(given.at));
  const page = await (follows ? pageAt(context, options, pinned, scan) : asOf(context, options, scan));
  const isListing = cursor !== undefined ||
    page.cursor !== null && (given.limit ?? Infinity) >= listingLimitMin;
  if (isListing) hold(context, options, page);
  return page.cursor === null ? page : { ...page, cursor: `${page.cursor}.${page.position}` };
}

function pageAt(
  context: Context,
  options: ScanOptions,
  at: Version,
  scan: (options: ScanOptions | undefined) => Promise<Page>,
): Promise<Page> {
  const { consistency: _c, after: _a, session: _s, maxStalenessMs: _m, strict: _t, ...rest } = options;
  return asOf(context, { ...rest, at }, scan).catch((error: unknown) => {
    if (!(error instanceof CarillonError) || error.code !== "compacted" || options.at !== undefined) {
      throw error;
    }
    throw reworded(error, {
      action: `continue this listing at its position ${at}`,
      remark: "; start it again, or accept pages from different moments: " +
        "{ live: true } in the library, --live in the CLI, ?live=1 over HTTP",
    });
  });
}

/** Asks the groups of the range to keep their history until the last page. Without that, a page may fail, but is never wrong. */
function hold(context: Context, { cursor: _, ...options }: ScanOptions, { cursor, position }: Page): void {
  const renewals = renewalsOf.get(context) ?? new Map<string, Millis>();
  renewalsOf.set(context, renewals);
  const range = parseScan(options, context.limits);
  const [name, now] = [JSON.stringify([position, range.from, range.to]), context.mono()];
  if (cursor === null) renewals.delete(name);
  else if (now < (renewals.get(name) ?? -Infinity) + renewalMs) return;
  else {
    if (renewals.size === renewalsMax) renewals.clear();
    renewals.set(name, now);
  }
  const calling = { what: () => "hold the history of a listing", options: {}, avoidsLag: true };
  for (const { group } of partsOf(context, [range])) {
    const asked = { group, name, at: cursor === null ? null : position };
    context.peers.call(holdCall, [group], asked, calling).catch(() => {});
  }
}
