/** The script of docs/building/deno-kv.md that copies a database in, as it stands there. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { open } from "../../../../../mod.ts";
import { Scratch } from "../etcd/programs.ts";
import { deno, inDeno, output, root } from "./kit.ts";

const script = /```js\n(\/\/ copy\.js\n.*?)```/s.exec(
  readFileSync(join(root, "docs/building/deno-kv.md"), "utf8"),
)![1]!;
const http = { host: "127.0.0.1", port: 0 };

test("it copies every kind of key and value, from a file or a server, and notices a difference", async () => {
  using scratch = new Scratch();
  const [first, second] = ["token-of-the-first-node", "token-of-the-second-node"];
  await using node = await open({ http, token: first });
  await using other = await open({ http, token: second });
  const [file, url] = [scratch.file("app.sqlite3"), `${node.url}/v1/deno/app`];
  const copy = (text: string, from: string, to: string, token = first): Promise<string> =>
    output([deno, "run", "-A", "--no-config", "--unstable-kv", scratch.file("copy.js", text), from, to], {
      DENO_KV_ACCESS_TOKEN: first,
      CARILLON_TOKEN: token,
    });
  await expect(copy(script, file, url)).rejects.toThrow("is empty");
  await inDeno(`
    const kv = await Deno.openKv(${JSON.stringify(file)});
    const cyclic = { name: "cyclic" };
    cyclic.self = cyclic;
    const values = [
      undefined, null, true, -0, NaN, 2n ** 80n, "", "é😀", new Date(5), /a+/gi, new Map([[1, new Set([2n])]]), [1, , 3], cyclic,
      new Uint8Array(0), new TextEncoder().encode("12"), new Float64Array([0.5]), new ArrayBuffer(3), new Error("stored"),
      new Deno.KvU64(0n), new Deno.KvU64(2n ** 64n - 1n),
    ];
    for (const [at, value] of values.entries()) await kv.set(["value", at], value);
    for (const part of ["", "a\\0b", Uint8Array.of(0, 255), -0, NaN, -Infinity, -(2n ** 70n), false, true]) await kv.set([part], 1);
    for (let at = 0; at < 30; at++) await kv.set(["large", at, "k".repeat(2_000)], new Uint8Array(65_536).fill(at));
    for (let from = 0; from < 5_000; from += 500) {
      const commit = kv.atomic();
      for (let at = from; at < from + 500; at++) commit.set(["user", at], { at });
      await commit.commit();
    }
    await kv.set(["session"], "x", { expireIn: 1e8 });
    Deno.exit(0);`);
  const copied = "Copied and compared 5060 entries";
  const expiry = async () => (await node.kv.get("deno/app/\x02session\0"))!.expiresAtMs;
  expect([await copy(script, file, url), await expiry()]).toEqual([copied, undefined]);
  const expiring = script.replace("=> undefined", '=> key[0] === "session" ? 1e8 : undefined');
  expect([await copy(expiring, file, url), await expiry()]).toEqual([copied, expect.any(Number)]);
  expect(await copy(script, url, `${other.url}/v1/deno/app`, second)).toBe(copied);
  const summed = await inDeno(
    `const kv = await Deno.openKv("${url}");
    await kv.atomic().sum(["value", 19], 3n).commit();
    console.log((await kv.get(["value", 19])).value.value);
    Deno.exit(0);`,
    { DENO_KV_ACCESS_TOKEN: first },
  );
  expect(summed).toBe("2n");

  const comparing = script.replaceAll("one.commit()", "null");
  await expect(copy(comparing, file, url)).rejects.toThrow(/differ at .*"value", 19/s);
  await node.kv.put("deno/app/\x02zebra\0", "x");
  await expect(copy(script, file, url)).rejects.toThrow("zebra");
}, 180_000);
