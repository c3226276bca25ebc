/**
 * The records by which `erase` tells a state machine's partition that one of its partners is gone
 * (docs/reference/state-machine-logs.md).
 */

/** In place of the name of a command, which always contains "@". */
export const erasedId = "erased";
export const fenceId = "erasing";

/**
 * For the commands of three or more partitions before the offset `before` of the receiving log, a later value from `partition`
 * applies only if it has `isFinal`.
 */
export function fenceRecord(partition: string, before: number): string {
  return JSON.stringify({ kind: "value", of: fenceId, round: before, from: partition });
}

/**
 * No command before the offset `before` of the receiving log will get another value from `partition`. Nor will those after that
 * offset and before `until`.
 */
export function erasedPartitionRecord(partition: string, before: number, until: number = before): string {
  return JSON.stringify({
    kind: "value",
    of: erasedId,
    round: before,
    from: partition,
    ...until > before && { until },
  });
}
