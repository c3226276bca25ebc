/**
 * SQLite as the store of a mirror or a state machine. You open the database, with `node:sqlite`, `bun:sqlite` or
 * `better-sqlite3`, and you close it. It needs SQLite 3.37 or later.
 *
 * @module
 */
import type { MirrorSink } from "./edge/mirror/api.ts";
import { globalPlatform } from "./edge/requests/platform.ts";
import type { SqliteDatabase, SqliteRules, SqliteSinkOptions } from "./edge/sqlite/api.ts";
import { Connection } from "./edge/sqlite/connection.ts";
import { storedMachine } from "./edge/sqlite/machine.ts";
import { tableSink } from "./edge/sqlite/sink.ts";
import type { Machine } from "./edge/state_machine/api.ts";

export type { SqliteDatabase, SqliteRules, SqliteSinkOptions } from "./edge/sqlite/api.ts";

/**
 * Returns a durable sink for `mirror`, and creates its table with the columns `key`, `value`, `type`, `version` and `expires`.
 * Your indexes, views and triggers on it are kept. While the database is locked, the mirror waits.
 */
export function sqliteSink(db: SqliteDatabase, options: SqliteSinkOptions = {}): MirrorSink {
  return tableSink(new Connection(db, globalPlatform.clock), options);
}

/**
 * Returns a durable machine for `serve`, whose state is the database's schema and rows. It adds the transactions, the cursor,
 * snapshots and restores to your rules. Serving it stops this process's previous replica on the database, as after a hot reload.
 */
export function sqliteMachine<Command = unknown, Result = unknown>(
  db: SqliteDatabase,
  rules: SqliteRules<Command, Result>,
): Machine<Command, Result> {
  return storedMachine(new Connection(db, globalPlatform.clock), rules);
}
