/**
 * A deleted log leaves a tombstone under its stored name. An append ordered after the deletion is therefore rejected,
 * however late it arrives and whichever node sends it.
 */

/** The first and next offset of a tombstone. It remains a safe integer when the largest append is added. */
export const tombstoneOffset: number = Number.MAX_SAFE_INTEGER - 0xffff;
