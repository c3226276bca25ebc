/** The interface of the SQLite adapter. */
import type { CommandContext } from "../state_machine/api.ts";

/** An open database of `node:sqlite`, `bun:sqlite` or `better-sqlite3`. */
export interface SqliteDatabase {
  exec(sql: string): unknown;
  prepare(sql: string): unknown;
}

export interface SqliteSinkOptions {
  /** The table of the copy. Default `entries`. Each mirror needs its own. */
  readonly table?: string;
}

export interface SqliteRules<Command = unknown, Result = unknown> {
  /** See `Machine.rulesVersion`. */
  readonly rulesVersion: number;
  /** See `Machine.earlierVersions`. */
  readonly earlierVersions?: readonly number[];
  /** See `Machine.readableFrom`. */
  readonly readableFrom?: number;
  /** See `Machine.build`. */
  readonly build?: string | undefined;
  /** See `Machine.apply`. It runs inside a transaction, which it must not end. It may use savepoints. */
  apply(command: Command, context: CommandContext): Result | Promise<Result>;
  /**
   * By version: the SQL, or a synchronous function, that creates or changes the schema. Each runs once, before the first command
   * of its version. A new database gets all of them immediately. Without it, the state begins as the tables that exist.
   */
  readonly migrations?: Readonly<Record<number, string | (() => void)>>;
  /** The tables and triggers of the database that are not part of the state. Snapshots omit them, and restores keep them. */
  readonly local?: readonly string[];
  /** For a partition that had another store before: replaces all rows with the items of that machine's snapshot. */
  restoreOther?(items: AsyncIterable<unknown>, version?: number): void | Promise<void>;
}
