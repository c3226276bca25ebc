/** A write whose response is lost is not applied again under another credential. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { UnresolvedWrites } from "../../../edge/client/unresolved.ts";
import { sendBy } from "../../../edge/requests/send.ts";
import { type Carillon, open } from "../../../mod.ts";
import { failure } from "../../harness/failure.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { started } from "../../services/revert/kit.ts";
import { root, tokenFor } from "../security/credentials/callers.ts";

onVirtualTime();

const once = { idempotencyKey: "order-1", timeoutMs: 500 };
const retried = (write: () => Promise<unknown>): Promise<unknown> => write().catch(write);
const writes: Record<string, (client: Carillon) => Promise<unknown>> = {
  transact: (client) => client.transact((tx) => tx.add("k/", "v")),
  txn: (client) => retried(() => client.txn().add("k/", "v").commit(once)),
  add: (client) => retried(() => client.kv.add("k/", "v", once)),
  append: (client) => retried(() => client.log("orders").append("v", once)),
  batched: (client) => retried(() => Promise.all([client.kv.add("k/", "v", once), client.kv.get("k/")])),
};

test.each(Object.keys(writes).flatMap((name) => [[name, "changes"], [name, "is revoked"]]))(
  "%s is applied once if its credential %s meanwhile",
  async (name, event) => {
    await using cluster = await started(1, { options: () => ({ token: root }) });
    const admin = await cluster.client("n1", root);
    await admin.log("orders").create();
    const grants = ["keys *=write", "logs *=append"];
    const tokens = [await tokenFor(admin, "old", grants), await tokenFor(admin, "new", grants)];
    const applied = async () => (await admin.kv.count()).count + (await admin.log("orders").info()).next;
    const send = sendBy(async (url, outgoing) => {
      const response = await fetch(url, outgoing as RequestInit);
      if (tokens.length === 1 || await applied() === 0) return response;
      await response.bytes();
      tokens.shift();
      if (event === "is revoked") await admin.admin.revokeCredential("old");
      else await new Promise((resolve) => outgoing.signal!.addEventListener("abort", resolve));
      throw new Error("The response was lost");
    });
    await using client = await open(cluster.url("n1"), { token: () => tokens[0], send, batch: true });
    expect(await failure(writes[name]!(client))).toMatchObject({ outcome: "unknown" });
    expect(await applied()).toBe(1);
  },
);

test("a refreshed JWT may retry, and another user may use the key for other data", async () => {
  const unresolved = new UnresolvedWrites();
  const send = (sub: string, exp: number, lane: string, attempt = () => Promise.resolve("sent")) => {
    const token = `e30.${Buffer.from(JSON.stringify({ iss: "idp", sub, exp })).toString("base64url")}.c2ln`;
    return unresolved.send({ ...once, token }, lane, attempt, () => ({ method: "PUT", path: lane })).catch((
      { code }: CarillonError,
    ) => code);
  };
  await send(
    "ada",
    1,
    "a/",
    () => Promise.reject(new CarillonError("timeout", "Cannot", { outcome: "unknown" })),
  );
  expect([
    await send("bob", 1, "a/"),
    await send("bob", 1, "b/"),
    await send("ada", 2, "a/"),
    await send("bob", 1, "a/"),
  ])
    .toEqual(["key-reused", "sent", "sent", "sent"]);
  expect(await Promise.all([send("ada", 1, "c/"), send("bob", 1, "c/")])).toEqual(["sent", "sent"]);
});

test("a write that is still running is not repeated under another credential", async () => {
  await using cluster = await started(1, { options: () => ({ token: root }) });
  const admin = await cluster.client("n1", root);
  const tokens = [
    await tokenFor(admin, "old", ["keys *=write"]),
    await tokenFor(admin, "new", ["keys *=write"]),
  ];
  let token = tokens[0];
  await using client = await open(cluster.url("n1"), { token: () => token });
  const first = client.kv.increment("n", 1, once);
  token = tokens[1];
  const [retry, other] = [failure(client.kv.increment("n", 1, once)), client.kv.increment("n", 10, once)];
  expect(await retry).toMatchObject({ code: "key-reused", outcome: "unknown" });
  await Promise.all([first, other]);
  expect((await admin.kv.get("n"))?.text()).toBe("11");
});

test("an aborted `fetch` is cancelled, and only a write may have been applied", async () => {
  await using cluster = await started(3);
  const client = await cluster.client("n1");
  cluster.isolate([1]);
  for (const [method, outcome] of [["GET", "none"], ["DELETE", "unknown"]] as const) {
    const stop = new AbortController();
    const request = new Request("http://node/v1/kv/a", { method, signal: stop.signal });
    const failed = failure(Promise.resolve(client.fetch(request)));
    await cluster.sleep(50);
    stop.abort();
    expect(await failed).toMatchObject({ code: "cancelled", outcome });
  }
});
