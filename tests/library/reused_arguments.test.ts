/** A call uses its arguments as they were when it was made. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { type CarillonWithAdmin, type LocalCarillon, open } from "../../mod.ts";

describe.each(["an embedded node", "a client"])("%s", (kind) => {
  let node: LocalCarillon;
  let c: CarillonWithAdmin;
  beforeAll(async () => {
    node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "root" });
    c = kind === "a client" ? await open(node.url!, { token: "root" }) : node;
  });
  afterAll(async () => {
    await c.close();
    await node.close();
  });

  test("buffers, documents and lists may be reused immediately", async () => {
    const log = c.log("log");
    await log.create();
    const [bytes, json, logs] = [Buffer.from("1"), [1], ["log"]];
    const values = [bytes, { json }];
    const txn = c.txn().put("v/txn", bytes);
    const calls = [
      c.kv.put("v/put", bytes),
      c.kv.put("v/ttl", { bytes, type: "a/b" }, { ttlMs: 60_000 }),
      c.kv.add("v/", bytes),
      log.append(bytes),
      log.appendAll(values),
      c.append(logs, values),
    ];
    bytes.write("2");
    json[0] = 2;
    values.length = logs.length = 0;
    await Promise.all([...calls, txn.commit()]);
    expect((await c.kv.scan({ prefix: "v/" })).entries.map((entry) => entry.text()).join()).toBe("1,1,1,1");
    expect((await log.read({ from: 0 })).records.map((one) => one.text()).sort().join()).toBe(
      "1,1,1,[1],[1]",
    );
  });

  test("so may options, also inherited ones and those of a stream that has not begun", async () => {
    await Promise.all([c.kv.put("a", ""), c.kv.put("b", "")]);
    const range = { prefix: Buffer.from("a") };
    const [list, watch] = [c.kv.list(Object.create(range)), c.kv.watch(range)];
    const grant = { kind: "keys" as const, prefix: "a", rights: ["read" as const] };
    const created = c.admin.createToken("app", { grants: [grant] });
    range.prefix.write(grant.prefix = "b");
    expect((await Array.fromAsync(list)).map(({ key }) => key)).toEqual(["a"]);
    for await (const change of watch) {
      expect(change.kind === "put" && change.entry.key).toBe("a");
      break;
    }
    expect(JSON.stringify(await created)).toContain('"prefix":"a"');
  });

  test("a value that cannot be encoded still rejects", async () => {
    await expect(c.kv.put("k", { json: 1n })).rejects.toMatchObject({ code: "bad-request" });
  });
});
