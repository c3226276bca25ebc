/**
 * A queue may be restored while its dead-letter log has survived. Its consumers are new then, and would take all those letters for a
 * predecessor's. So a cursor in a backup has the backup's timestamp as its body, and a restore makes that a row of
 * the table `adopted`. Later letters stay void, since the backup has their jobs as unfinished.
 */
import type { Micros } from "../../core/ids.ts";
import type { WholeRow } from "../machines/queue/tables.ts";
import { readU53, Writer } from "../memory/bytes.ts";

const stampBytes = 7;

export function cursorBodyOf(now: Micros): Uint8Array {
  return new Writer(stampBytes).u53(now).out;
}

/** The rows to restore for those of a page. */
export function withAdoptions(rows: readonly WholeRow[]): readonly WholeRow[] {
  return rows.flatMap((row): readonly WholeRow[] => {
    if (row.kind !== "letters" || row.body.byteLength !== stampBytes) return [row];
    const cursor = { ...row, body: new Uint8Array(0) };
    return [cursor, { ...cursor, kind: "adopted", numbers: [readU53(row.body, 0)], text: "" }];
  });
}
