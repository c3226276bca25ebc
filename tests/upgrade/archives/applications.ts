/** The applications that wrote state-machine logs, cursors and SQLite files into the archives. */
import { Database } from "bun:sqlite";
import { expect } from "bun:test";
import { mirror } from "../../../mirror.ts";
import { sqliteMachine, sqliteSink } from "../../../sqlite.ts";
import { stateMachine } from "../../../state-machine.ts";
import { until } from "../../harness/until.ts";
import type { Client } from "./cluster.ts";
import { type Json, patient } from "./http.ts";

/** An archive is written with the library of its release. */
export const library = { mirror, sqliteMachine, sqliteSink, stateMachine };
export const partitions = ["fra/bank", "sin/bank"];

/**
 * A durable replica of one balance, whose `store` is plain data. A transfer goes from fra to sin if it is covered. From
 * version 2 on, a deposit costs 1. A snapshot takes two records.
 */
export function account(partition: string, store: Json, rulesVersion?: number): Json {
  let { balance = 0 } = store;
  return {
    ...rulesVersion !== undefined && { rulesVersion, earlierVersions: rulesVersion > 1 ? [1] : [] },
    cursor: store.cursor ?? null,
    commit: (cursor: string) => void Object.assign(store, { cursor, balance }),
    async apply(command: Json, { exchange, version }: Json) {
      if (command === null) return version;
      const { deposit = 0, transfer } = command;
      if (transfer && (await exchange(balance >= transfer))["fra/bank"]) {
        balance += partition === "fra/bank" ? -transfer : transfer;
      }
      return balance += deposit > 0 && version >= 2 ? deposit - 1 : deposit;
    },
    snapshot: () => [new Uint8Array(1_100_000).fill(7), { balance }],
    async restore(items: AsyncIterable<Json>) {
      store.restored = [];
      for await (const item of items) {
        store.restored.push(
          item instanceof Uint8Array ? item.reduce((sum, byte) => sum + byte) : balance = item.balance,
        );
      }
    },
  };
}

/** Serves the bank from `stores`, which are empty for new replicas. Returns its balances, and the snapshots that it restored. */
export async function readBank(client: Client, stores: Json, rulesVersion?: number): Promise<Json> {
  const bank = library.stateMachine(client, { partitions });
  await using replicas = new AsyncDisposableStack();
  for (const name of partitions) delete (stores[name] ??= {}).restored;
  await Promise.all(
    partitions.map(async (name) =>
      replicas.use(await bank.serve(name, account(name, stores[name], rulesVersion)))
    ),
  );
  const balances = Object.values(await bank.call(partitions, {}, patient) as object);
  return { balances, restored: partitions.map((name) => stores[name].restored) };
}

/** Repeats the transfer of 5 that was made under an idempotency key. */
export async function transferAgain(client: Client): Promise<unknown[]> {
  const bank = library.stateMachine(client, { partitions });
  return Object.values(
    await bank.call(partitions, { transfer: 5 }, { ...patient, idempotencyKey: "invoice" }) as object,
  );
}

/** Resumes a mirror whose sink is the plain data of `store`, which counts its loads. */
export async function resumeMirror(client: Client, prefix: string, store: Json): Promise<void> {
  const write = (entries: Json, changes: readonly Json[]): void => {
    for (const { kind, key, entry } of changes) {
      if (kind === "put") entries[entry.key] = entry.text();
      if (kind === "delete") delete entries[key];
    }
  };
  const copy = library.mirror(client, { prefix }, {
    cursor: () => store.cursor,
    apply(changes, cursor) {
      write(store.entries, changes);
      store.cursor = cursor;
    },
    beginLoad() {
      const entries = {};
      return {
        write: (changes) => write(entries, changes),
        commit: (cursor) => void Object.assign(store, { entries, cursor, loads: store.loads + 1 }),
      };
    },
  }, { onStatus() {} });
  await copy.sync(patient);
  await copy.close();
}

/** Brings the mirror in `file` up to date. Returns how often it has loaded. */
export async function expectUsers(client: Client, file: string): Promise<number> {
  using db = new Database(file);
  const sink = library.sqliteSink(db);
  const beginLoad = sink.beginLoad.bind(sink);
  let loads = 0;
  sink.beginLoad = (...args) => (loads++, beginLoad(...args));
  const copy = library.mirror(client, { prefix: "fra/users/" }, sink);
  await copy.sync(patient);
  await copy.close();
  expect(db.query("SELECT quote(key), quote(value), expires IS NOT NULL FROM entries ORDER BY key").values())
    .toEqual([["'fra/users/ada'", "'Paris'", 0], ["'fra/users/bob'", "X'00FF'", 1]]);
  return loads;
}

/** Serves version 2 of the state machine in `db`, and casts the votes. Returns how many votes it applied. */
export async function vote(client: Client, db: Database, names: readonly string[]): Promise<number> {
  let applied = 0;
  const votes = library.stateMachine(client, { partitions: ["fra/votes"] });
  await using _replica = await votes.serve(
    "fra/votes",
    library.sqliteMachine(db, {
      rulesVersion: 2,
      earlierVersions: [1],
      migrations: {
        1: "CREATE TABLE votes (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, count INTEGER, seal BLOB, share REAL, big INTEGER)",
        2: "ALTER TABLE votes ADD region TEXT DEFAULT 'fra'",
      },
      apply(name: Json, { version }) {
        if (name === null) return version;
        applied++;
        const count =
          "INSERT INTO votes (name, count, seal, share, big) VALUES (?, 1, x'00ff', 0.1, 9007199254740993) ON CONFLICT DO UPDATE SET count = count + 1 RETURNING count";
        return (db.prepare(count).get(name) as Json).count;
      },
    }),
  );
  await until("version 2 is in effect", async () => await votes.call("fra/votes", null, patient) === 2);
  for (const name of names) await votes.call("fra/votes", name, patient);
  return applied;
}

/** Votes for ada, who then has `count` votes. Returns how many votes the replica in `file` applied. */
export async function expectVotes(client: Client, file: string, count: number): Promise<number> {
  using db = new Database(file);
  const applied = await vote(client, db, ["ada"]);
  expect(
    db.query("SELECT name, count, hex(seal), share, CAST(big AS TEXT), region FROM votes ORDER BY id")
      .values(),
  )
    .toEqual(
      [["ada", count], ["bob", 1], ["eve", 1]].map((row) => [...row, "00FF", 0.1, "9007199254740993", "fra"]),
    );
  return applied;
}
