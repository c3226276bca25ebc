/**
 * Metadata items: state other than entries and records that is stored in the data files, so that checkpoints need not write it
 * whole (docs/design/store.md). The first byte of the head is a tag instead of a service number.
 *
 * Checkpoints before version 5 have whole sections instead, whose loaders add the items. State checks and backups never see them.
 */

export const firstTag = 64;

export const recordsTag = 64;
export const adoptedTag = 65;
export const resentTag = 66;

export const deadlinesTag = 72;

export const logStateTag = 80;
export const catalogTag = 81;
export const retentionTag = 82;
export const residenceTag = 83;
export const floorTag = 84;

/** The most that follows the tag in a head, which is all that a restore reads of an item. */
export const metadataBytesMax = 0xffff - 1;
