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
/** With this request header, a client names the kinds of blocks that it reads besides those of 0.3.0. */
export const blocksHeader = "carillon-backup-blocks";
