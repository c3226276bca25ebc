/**
 * The record by which `erase` tells a state machine's partition that one of its partners is gone
 * (docs/reference/state-machine-logs.md).
 */

/** In place of the name of a command, which always contains "@". */
export const erasedId = "erased";

/** No command before the offset `before` of the receiving log will get another value from `partition`. */
export function erasedPartitionRecord(partition: string, before: number): string {
  return JSON.stringify({ kind: "value", of: erasedId, round: before, from: partition });
}
