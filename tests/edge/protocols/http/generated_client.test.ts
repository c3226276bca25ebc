/** A client that oazapfts generates from /openapi.json stores what it is given. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdtemp, rm, symlink } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type LocalCarillon, open } from "../../../../mod.ts";

type Client = Record<
  string,
  (...args: unknown[]) => Promise<{ readonly status: number; readonly data: unknown }>
>;

const modules = join(import.meta.dir, "../../../../node_modules");

let node: LocalCarillon;
let folder: string;
let client: Client;

beforeAll(async () => {
  node = await open({ http: { host: "127.0.0.1", port: 0 } });
  folder = await mkdtemp(join(tmpdir(), "carillon-generated-"));
  await symlink(modules, join(folder, "node_modules"));
  await Bun.write(join(folder, "openapi.json"), await (await fetch(`${node.url}/openapi.json`)).text());
  await Bun.$`${process.execPath} ${join(modules, ".bin/oazapfts")} openapi.json client.ts`.cwd(folder)
    .quiet();
  const generated = await import(join(folder, "client.ts"));
  generated.defaults.baseUrl = node.url;
  client = generated;
}, 60_000);

afterAll(async () => {
  await node.close();
  await rm(folder, { recursive: true, force: true });
});

const bytes = Uint8Array.of(0xff, 0, 0x22, 0x0a);
const bodies: readonly (readonly [name: string, body: string | Blob, stored: Uint8Array])[] = [
  ["text", "hello", new TextEncoder().encode("hello")],
  ["bytes", new Blob([bytes]), bytes],
];

test.each(bodies)("%s: values, records and messages are stored byte for byte", async (name, body, stored) => {
  expect((await client.putEntry!(`user/${name}`, body)).status).toBe(201);
  expect((await node.kv.get(`user/${name}`))!.bytes()).toEqual(stored);

  const { data } = await client.addEntry!(body, { prefix: "jobs/" });
  expect((await node.kv.get((data as { key: string }).key))!.bytes()).toEqual(stored);

  expect((await client.createLog!(name)).status).toBe(201);
  expect((await client.appendRecords!(name, body)).status).toBe(201);
  expect((await node.log(name).read()).records.map((record) => record.bytes())).toEqual([stored]);

  const { position } = await node.multicast(["main"], "before");
  await client.multicast!(["main"], body);
  const { value } = await node.deliveries(["main"], { after: position })[Symbol.asyncIterator]().next();
  expect(value.bytes()).toEqual(stored);
});

test("text comes back as it is, also if it looks like JSON", async () => {
  for (const text of ["hello", '"quoted"', "007", "1.50"]) {
    await node.kv.put("read", text);
    expect(await client.getEntry!("read")).toMatchObject({ status: 200, data: text });
  }
});

test("conditions, batches, transactions, imports and queues work", async () => {
  const put = (): Promise<unknown> => client.putEntry!("once", "1", { ifNoneMatch: "*", carillonTtl: "600" });
  expect([await put(), await put()]).toMatchObject([{ status: 201 }, {
    status: 412,
    data: { outcome: "none" },
  }]);
  expect((await node.kv.get("once"))!.expiresAtMs).toBeNumber();

  await client.createLog!("work", { group: "main" });
  await client.appendToLogs!({ logs: ["work"], records: [{ text: "one" }, { json: { n: 2 } }] });
  expect(await client.takeRecords!("work", "mailer", { limit: 5 })).toMatchObject({
    data: { jobs: [{ text: "one" }, { text: '{"n":2}' }] },
  });

  await client.commitTransaction!({ ops: [{ put: "t/a", text: "hello" }] });
  await client.putEntries!(new Blob(['{"key":"t/b","text":"hello"}\n'], { type: "application/x-ndjson" }));
  expect(await client.scanEntries!({ prefix: "t/" })).toMatchObject({
    data: { entries: [{ key: "t/a", text: "hello" }, { key: "t/b", text: "hello" }] },
  });
});
