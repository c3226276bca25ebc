/**
 * A queue may be restored while its dead-letter log has survived. Its consumers are new then, and would take all those letters for a
 * predecessor's. So a cursor in a backup has the backup's timestamp as its body, which 0.4.0 ignores, and a restore makes that a row of
 * the table `adopted`. Later letters stay void, since the backup has their jobs as unfinished.
 */
import type { Micros } from "../../core/ids.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { WholeRow } from "../machines/queue/tables.ts";
import { readU53, Writer } from "../memory/bytes.ts";

const stampBytes = 7;

export function cursorBodyOf(now: Micros): Uint8Array {
  return new Writer(stampBytes).u53(now).out;
}

/** The rows to restore for those of a page. */
export async function withAdoptions(
  context: Context,
  rows: readonly WholeRow[],
  options: CallOptions | undefined,
): Promise<readonly WholeRow[]> {
  const isStamped = ({ kind, body }: WholeRow): boolean =>
    kind === "letters" && body.byteLength === stampBytes;
  if (!rows.some(isStamped) || !await context.upgraded.supports(6, options)) return rows;
  return rows.flatMap((row): readonly WholeRow[] => {
    if (!isStamped(row)) return [row];
    const cursor = { ...row, body: new Uint8Array(0) };
    return [cursor, { ...cursor, kind: "adopted", numbers: [readU53(row.body, 0)], text: "" }];
  });
}
