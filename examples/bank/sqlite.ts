/** The bank on a SQLite file. A transaction is always open, and `commit` saves it together with the cursor. */
import { DatabaseSync } from "node:sqlite";
import { bank } from "./bank.ts";

export function durableBank(path: string): ReturnType<typeof bank> & { close(): void } {
  const db = new DatabaseSync(path);
  db.exec(`
    CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, balance INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY, cursor TEXT NOT NULL);
    BEGIN`);
  const select = db.prepare("SELECT balance FROM accounts WHERE name = ?");
  const replace = db.prepare("REPLACE INTO accounts VALUES (?, ?)");
  return {
    ...bank({
      get: (account) => select.get(account)?.["balance"] as number | undefined,
      set: (account, balance) => replace.run(account, balance),
      clear: () => db.exec("DELETE FROM accounts"),
      *[Symbol.iterator]() {
        for (const { name, balance } of db.prepare("SELECT * FROM accounts").iterate()) {
          yield [name as string, balance as number];
        }
      },
    }),
    cursor: db.prepare("SELECT cursor FROM progress").get()?.["cursor"] as string | undefined,
    commit(cursor) {
      db.prepare("REPLACE INTO progress VALUES (1, ?)").run(cursor);
      db.exec("COMMIT; BEGIN");
    },
    close: () => db.close(),
  };
}
