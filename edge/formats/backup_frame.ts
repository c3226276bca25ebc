/** Constants of the backup file's framing, without the reader and writer, which need a runtime. See docs/reference/backups.md. */

/** The media type of a backup. */
export const backupType = "application/vnd.carillon.backup";
export const firstLine = "carillon backup 1\n";
/** A block's kind and length precede its content, and a checksum follows. */
export const headBytes = 5;
export const sumBytes = 4;
/** A line feed between blocks is a heartbeat. */
export const lineFeed = 10;
/** An error replaces the next block, as JSON up to the end of the stream. */
export const brace = 0x7b;
/** How far ahead the time of a part may be. */
export const backupAheadMsMax = 60_000;
/** Nodes of 0.5.0 write `J` blocks only for a client that sends this request header. */
export const blocksHeader = "carillon-backup-blocks";
