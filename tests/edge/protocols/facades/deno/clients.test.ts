/** Deno and `@deno/kv` against a node in this process. */
import { expect } from "bun:test";
import { open } from "../../../../../mod.ts";
import { slow } from "../../../../harness/slow.ts";
import { inDeno, output } from "./kit.ts";

const http = { host: "127.0.0.1", port: 0 };

slow.test("an unchanged program works with a scoped token: expiry, counters, and nothing outside its database", async () => {
  await using node = await open({ http, token: "root-token-of-this-test" });
  const grants = [{ kind: "keys", prefix: "deno/app/", rights: ["read", "write"] }] as const;
  const { token } = await node.admin.createToken("app", { grants });
  const printed = await inDeno(
    `
    const kv = await Deno.openKv();
    await kv.set(["n"], new Deno.KvU64(5n), { expireIn: 1e8 });
    await Promise.all(Array.from({ length: 20 }, (_, n) => kv.atomic().sum(["n"], 2n ** 64n - 1n).max(["most"], BigInt(n)).commit()));
    await kv.set(["session"], "x", { expireIn: 50 });
    for await (const [entry] of kv.watch([["session"]])) if (entry.value === null) break;
    console.log((await kv.getMany([["n"], ["most"]])).map(({ value }) => value.value).join());
    const other = await Deno.openKv("${node.url}/v1/deno/other");
    for (const call of [() => other.get(["n"]), () => other.set(["n"], 1), () => other.watch([["n"]]).getReader().read(), () => kv.enqueue(1)]) {
      console.log(await call().catch(({ message }) => /lacks the right "\\w+"|not supported/.exec(message)?.[0] ?? message));
    }
    Deno.exit(0);`,
    { DENO_KV_DEFAULT_PATH: `${node.url}/v1/deno/app`, DENO_KV_ACCESS_TOKEN: token! },
  );
  expect(printed.split("\n")).toEqual([
    `${2n ** 64n - 15n},19`,
    ...["read", "write", "read"].map((right) => `lacks the right "${right}"`),
    "not supported",
  ]);
  const counter = (await node.kv.get("deno/app/\x02n\0"))!;
  expect([counter.json(), counter.expiresAtMs]).toEqual([-15, undefined]);
});

slow.test("@deno/kv on Node reads, lists, commits, sums and watches", async () => {
  await using node = await open({ http });
  const printed = await output([
    "node",
    "--input-type=module",
    "-e",
    `
    import { openKv } from "@deno/kv";
    const kv = await openKv("${node.url}/v1/deno/app");
    const events = kv.watch([["b"]], { raw: true }).getReader();
    const first = (await events.read()).value[0].value;
    await kv.set(["a"], { n: 1 });
    const a = await kv.get(["a"]);
    const commit = () => kv.atomic().check(a).set(["a"], "two").set(["b"], "b").sum(["c"], 3n).commit();
    const oks = [(await commit()).ok, (await commit()).ok];
    const listed = [];
    for await (const { value } of kv.list({ prefix: [] }, { reverse: true, batchSize: 2 })) listed.push(String(value.value ?? value));
    const missing = (await kv.get(["aa"], { consistency: "eventual" })).value;
    console.log(JSON.stringify([first, a.value, oks, listed, missing, (await events.read()).value[0].value]));
    process.exit(0);`,
  ]);
  expect(JSON.parse(printed)).toEqual([null, { n: 1 }, [true, false], ["3", "b", "two"], null, "b"]);
});
