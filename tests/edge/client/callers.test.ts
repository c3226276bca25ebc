/** Each request carries the token and the context of its own caller. */
import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { AsyncLocalStorage } from "node:async_hooks";
import { connect } from "../../../edge/client.ts";
import { type Pass, sendBy } from "../../../edge/requests/send.ts";
import { type Carillon, type LocalCarillon, open } from "../../../mod.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

const user = new AsyncLocalStorage<string>();
let node: LocalCarillon;
const tokens: Record<string, string> = {};
beforeAll(async () => {
  node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "root\n" });
  for (const name of ["ada", "bob"]) tokens[name] = await newToken(name, `user/${name}`);
});
afterAll(() => node.close());

async function newToken(name: string, prefix: string): Promise<string> {
  const grants = [{ kind: "keys", prefix, rights: ["write"] }, {
    kind: "logs",
    prefix,
    rights: ["consume"],
  }] as const;
  return (await node.admin.createToken(name, { grants }, { insist: true })).token!;
}

const token = (): string | undefined => tokens[user.getStore()!];
const serve: Pass = async (url, outgoing) => await node.fetch(new Request(url, outgoing as RequestInit));
const asUser: Pass = (url, outgoing) =>
  serve(url, { ...outgoing, headers: { ...outgoing.headers, authorization: `Bearer ${token()}` } });
const wrapFetch = (): Disposable => spyOn(globalThis, "fetch").mockImplementation(asUser as never);

/** Users may touch only their own keys, so a request with another's context fails. */
async function useAsTwoUsers(client: Carillon): Promise<void> {
  const { kv } = client;
  // More than may be in flight.
  await Promise.all(Array.from({ length: 300 }, (_, n) => {
    const name = n % 4 < 2 ? "ada" : "bob";
    return user.run(name, () => kv.put(`user/${name}`, "v"));
  }));
  const range = { prefix: "user/ada" };
  const streams = user.run("ada", () => [kv.watch(range), kv.list(range), client.session().kv.list(range)]);
  await user.run("ada", () => kv.lock("user/ada"));
  await user.run("bob", async () => {
    for (const stream of streams) for await (const _ of stream) break;
    await client.close();
  });
  expect((await node.kv.count({ prefix: "user/ada.lock" })).count).toBe(0);
}

test("a custom send runs in the caller's context", async () => {
  await useAsTwoUsers(await open(node.url!, { send: sendBy(asUser) }));
});

slow.test("so does a token function", async () => {
  await useAsTwoUsers(await open(node.url!, { token: () => Promise.resolve(token()) }));
});

test("so does a wrapper of fetch, installed before or after the client was made", async () => {
  const earlier = await open(node.url!);
  using _ = wrapFetch();
  await useAsTwoUsers(earlier);
  await useAsTwoUsers(connect(node.url!));
});

slow.test("a token is trimmed, and one that cannot be sent or obtained fails with outcome none", async () => {
  await using client = await open(node.url!, { token: "\ufeffroot\r\n" });
  expect((await client.kv.put("k", "v")).ok).toBeTrue();
  await expect(open(node.url!, { token: "ro\not" })).rejects.toMatchObject({ code: "config" });
  const functions = {
    config: () => "ro\not",
    unauthenticated: () => Promise.reject(new Error("offline")),
    timeout: () => new Promise<string>(() => {}),
  };
  for (const [code, token] of Object.entries(functions)) {
    await using client = await open(node.url!, { token });
    await expect(client.kv.put("k", "v", { timeoutMs: 1 })).rejects.toMatchObject({ code, outcome: "none" });
  }
});

test("a refused token is replaced once, and getMany asks once for all of its keys", async () => {
  const given = ["stale", "root", "wrong", "worse", "unused"];
  await using client = await open(node.url!, { token: () => given.shift() });
  expect(await client.kv.getMany(["x", "y", "z"])).toEqual([null, null, null]);
  await expect(client.kv.get("x")).rejects.toMatchObject({ code: "unauthenticated" });
  expect(given).toEqual(["unused"]);
});

test("streams and long polls continue with the next token, and end without one", async () => {
  let current = await newToken("first", "feed");
  await node.log("feed").create();
  let polls = 0;
  await using client = connect(node.url!, { token: () => current }, (url, outgoing) => {
    if (url.includes("wait=")) polls++;
    return serve(url, outgoing);
  });
  const watch = client.kv.watch({ prefix: "feed" })[Symbol.asyncIterator]();
  await watch.next();
  const taken = client.log("feed").consumer("c").take({ waitMs: 30_000 });
  await until("the poll has been sent", () => polls > 0);
  current = await newToken("second", "feed");
  await node.admin.revokeCredential("first");
  await node.txn().put("feed", "v").append("feed", "job").commit();
  expect((await watch.next()).value).toMatchObject({ kind: "put" });
  expect((await taken).jobs).toHaveLength(1);
  await node.admin.revokeCredential("second");
  await expect(Array.fromAsync({ [Symbol.asyncIterator]: () => watch })).rejects.toMatchObject({
    code: "unauthenticated",
  });
});
