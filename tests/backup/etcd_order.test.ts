/** etcd's locks and elections are ordered by creation revisions, and its queues by modification revisions. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { EtcdOrder } from "../../edge/backups/restore/etcd_order.ts";
import { counterKey } from "../../services/machines/kv/etcd_layout.ts";
import { binaryBytes, binaryString } from "../../services/memory/bytes.ts";
import type { Cluster } from "../harness/cluster.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

let directory: string;
let exported: string;
const saved = { CREATE: "9 5 1 7", MOD: "9 1 7 5" };

/** Group ap has etcd's keys, and us1 has no replica of it. */
function start(): Promise<Cluster> {
  const etcd = { host: "127.0.0.1", port: 2_379 };
  return startRegional({ regions: { ap: 1, us: 1 }, options: (name) => name === "ap1" ? { etcd } : {} });
}

async function post(cluster: Cluster, path: string, body: object): Promise<{ kvs: { key: string }[] }> {
  const request = { method: "POST", body: JSON.stringify(body) };
  return await (await fetch(`${cluster.node("ap1").etcdUrl}/v3/${path}`, request)).json();
}

async function run(cluster: Cluster, command: string): Promise<string> {
  const { code, stdout, stderr } = await cluster.carillon("us1", command.split(" "), { cwd: directory });
  expect([code, stderr]).toEqual([0, stderr]);
  return stdout;
}

async function orderIn(cluster: Cluster): Promise<typeof saved> {
  const by = async (sort_target: string): Promise<string> => {
    const { kvs } = await post(cluster, "kv/range", {
      key: btoa("0"),
      range_end: btoa("a"),
      sort_target,
      sort_order: "ASCEND",
    });
    return kvs.map(({ key }) => atob(key)).join(" ");
  };
  return { CREATE: await by("CREATE"), MOD: await by("MOD") };
}

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "carillon-etcd-order-"));
  await using source = await start();
  for (const key of "xxxxxx95175") await post(source, "kv/put", { key: btoa(key) });
  // A move stores the entries in the order of their keys.
  for (const group of ["us", "ap"]) await run(source, `keys move ${group} --prefix etcd/`);
  expect(await orderIn(source)).toEqual(saved);
  await run(source, "backup save backup");
  await writeFile(join(directory, "export"), exported = await run(source, "kv ls --ndjson"));
});

afterAll(() => rm(directory, { recursive: true }));

slow.test.each([
  "backup restore backup",
  "backup restore backup --prefix etcd/keys/",
  "backup restore backup --group ap --existing keep",
  "kv import export",
].flatMap((command) => [[command, false], [command, true]] as const))(
  "%s keeps both orders (etcd was used: %p)",
  async (command, isUsed) => {
    await using cluster = await start();
    if (isUsed) await post(cluster, "kv/range", { key: btoa("x") });
    await run(cluster, command);
    await post(cluster, "kv/put", { key: btoa("0") });
    expect(await orderIn(cluster)).toEqual({ CREATE: `${saved.CREATE} 0`, MOD: `${saved.MOD} 0` });
  },
);

test("a store with only the counter lists it, and keeps the order of creation for the requests of earlier releases", async () => {
  await using cluster = await start();
  await post(cluster, "kv/range", { key: btoa("x") });
  const { entries } = await cluster.at(1).kv.scan({ limit: 1, keysOnly: true });
  expect(entries.map(({ key }) => key)).toEqual([counterKey]);
  const headers = { "content-type": "application/x-ndjson", "if-none-match": "*" };
  const response = await fetch(`${cluster.url(1)}/v1/kv`, { method: "POST", headers, body: exported });
  expect(await response.json()).toMatchObject({ written: 5, existing: 1 });
  expect((await orderIn(cluster)).CREATE).toBe(saved.CREATE);
});

test("leases are restored after their keys", () => {
  const keys = ["etcd/leases/granted/1", "etcd/leases/attached/1/k", "etcd/keys/k", counterKey];
  const order = new EtcdOrder();
  order.hold(keys.map((key) => ({ key: binaryBytes(key), version: "", type: "", bytes: new Uint8Array() })));
  expect([...order.release(false)]).toEqual([]);
  expect([...order.release(true)].flat().map(({ key }) => binaryString(key))).toEqual(keys.toReversed());
});

slow.test.each(["keep", "replace"])(
  "a restore leaves each lock with its holder (--existing %s)",
  async (existing) => {
    await using cluster = await start();
    const join = async (key: string): Promise<void> => {
      const lease = key.at(-1);
      await post(cluster, "lease/grant", { ID: lease, TTL: 600 });
      await post(cluster, "kv/put", { key: btoa(key), lease });
    };
    // Lock 1 gets a new holder, lock 2 a waiter, and election 3 is lost after its leader has proclaimed.
    for (const key of ["1/1", "2/2", "3/3", "3/4", "3/3"]) await join(key);
    await run(cluster, `backup save ${existing}`);
    for (const ID of [1, 3, 4]) await post(cluster, "lease/revoke", { ID });
    for (const key of ["1/5", "2/6"]) await join(key);
    await run(cluster, `backup restore ${existing} --existing ${existing}`);
    const queues = (await orderIn(cluster)).CREATE.split(" ").sort((a, b) => parseInt(a) - parseInt(b));
    expect(queues).toEqual(["1/5", "1/1", "2/2", "2/6", "3/3", "3/4"]);
  },
);
