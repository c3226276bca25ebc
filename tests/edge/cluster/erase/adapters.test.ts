/** The clients of both adapters see one tenant erased, with the prefixes that the guide gives. */
import { expect, test } from "bun:test";
import { open, type PrefixErasing } from "../../../../mod.ts";
import { slow } from "../../../harness/slow.ts";
import { inDeno } from "../../protocols/facades/deno/kit.ts";
import { Client, eventsOf, openWithEtcd, span } from "../../protocols/facades/etcd/kit.ts";

test("etcd's clients lose the keys and their revisions, and go on", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  await etcd.put("/app/4/a", "secret");
  const revision = await etcd.put("/app/42/a", "old");
  const watch = etcd.watch().send({ create_request: span("/app/42/") });
  await watch.next();
  expect((await (node as typeof node & PrefixErasing).erase("etcd/keys//app/4/")).keys).toBe(1);
  expect(await etcd.put("/app/42/a", "new")).toBe(revision + 2);
  expect(eventsOf(await watch.next())).toEqual(["+/app/42/a=new"]);
  expect(await etcd.list("/app/")).toEqual(["/app/42/a=new"]);
  await expect(etcd.list("/app/4/", { revision })).rejects.toThrow("compacted");
  expect(await etcd.list("/app/42/", { revision })).toEqual(["/app/42/a=old"]);
});

slow.test("Deno KV loses the keys below some parts, or a whole database", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  const printed = await inDeno(
    `
    const kv = await Deno.openKv();
    for (const id of ["4", "42"]) await kv.set(["users", id, 7], id);
    for (const prefix of ${JSON.stringify(["deno/app/\x02users\0\x024\0", "deno/app/"])}) {
      const { status } = await fetch("${node.url}/v1/erase?" + new URLSearchParams({ prefix }), { method: "POST" });
      console.log(JSON.stringify([status, await Array.fromAsync(kv.list({ prefix: [] }), ({ value }) => value)]));
    }
    Deno.exit(0);`,
    { DENO_KV_DEFAULT_PATH: `${node.url}/v1/deno/app`, DENO_KV_ACCESS_TOKEN: "none" },
  );
  expect(printed.split("\n")).toEqual(['[200,["42"]]', "[200,[]]"]);
});
