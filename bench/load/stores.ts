/** The key-value interface that YCSB needs, on each system's own client. Except for etcd's, a client stays at the first endpoint, and otherwise has its defaults. */
import { open } from "../../mod.ts";
import { database } from "../systems/mariadb.ts";
import type { System } from "../systems/processes.ts";

export interface Store extends AsyncDisposable {
  put(key: string, value: Buffer): Promise<unknown>;
  /** Only for loading a data set, where single puts would take too long. */
  putAll?(keys: readonly string[], value: Buffer): Promise<unknown>;
  get(key: string): Promise<Uint8Array | null | undefined>;
  /** The values of up to `limit` keys from `start` on. Absent if the system has no ordered scans. */
  scan?(start: string, limit: number): Promise<readonly Uint8Array[]>;
}

const hostsOf = ({ endpoints }: System): string[] => endpoints.map(({ host, port }) => `${host}:${port}`);

export async function carillonStore(system: System): Promise<Store> {
  const client = await open(hostsOf(system).map((host) => `http://${host}`), { nearest: false });
  const { kv } = client;
  return {
    put: (key, value) => kv.put(key, value),
    get: async (key) => (await kv.get(key))?.bytes(),
    scan: async (start, limit) => (await kv.scan({ start, limit })).entries.map((entry) => entry.bytes()),
    [Symbol.asyncDispose]: () => client.close(),
  };
}

export async function etcdStore(system: System): Promise<Store> {
  const client = new (await import("etcd3")).Etcd3({ hosts: hostsOf(system) });
  // As the end of a range, a zero byte means all following keys.
  const range_end = Buffer.from([0]);
  return {
    put: (key, value) => client.put(key).value(value).exec(),
    putAll: (keys, value) =>
      client.kv.txn({ success: keys.map((key) => ({ request_put: { key: Buffer.from(key), value } })) }),
    get: (key) => client.get(key).buffer(),
    scan: async (start, limit) =>
      (await client.kv.range({ key: Buffer.from(start), range_end, limit })).kvs.map(({ value }) => value),
    [Symbol.asyncDispose]: () => Promise.resolve(client.close()),
  };
}

export async function natsStore(system: System): Promise<Store> {
  const connection = await (await import("nats")).connect({ servers: hostsOf(system), noRandomize: true });
  const bucket = await connection.jetstream().views.kv("bench");
  return {
    put: (key, value) => bucket.put(key, value),
    get: async (key) => (await bucket.get(key))?.value,
    [Symbol.asyncDispose]: () => connection.close(),
  };
}

/** Uses prepared statements, and a connection for each client. */
export function mariadbStore(system: System, clients: number): Promise<Store> {
  const sql = database(system.endpoints[0]!, clients);
  type Rows = { readonly v: Buffer }[];
  return Promise.resolve({
    put: async (key, value) =>
      await sql`INSERT INTO records VALUES (${key}, ${value}) ON DUPLICATE KEY UPDATE v = VALUES(v)`,
    get: async (key) => (await sql<Rows>`SELECT v FROM records WHERE k = ${key}`)[0]?.v,
    scan: async (start, limit) =>
      Array.from(
        await sql<Rows>`SELECT k, v FROM records WHERE k >= ${start} ORDER BY k LIMIT ${limit}`,
        ({ v }) => v,
      ),
    [Symbol.asyncDispose]: () => sql.close({ timeout: 1 }),
  });
}
