/** A Unix time that is given as a TTL or a delay would mean more than 50 years. */
import { expect, test } from "bun:test";
import { open } from "../../edge/open.ts";
import { failure } from "../harness/failure.ts";

test("a TTL or delay near the current time is refused, and its advice works", async () => {
  await using node = await open();
  const [{ kv }, log, at] = [node, node.log("jobs"), Date.now() + 60_000];
  await log.create();
  expect((await failure(kv.put("a", "1", { ttlMs: at }))).message).toContain("subtract Date.now()");
  expect((await failure(log.append("x", { delayMs: at }))).message).toContain("dueAt");
  expect(() => node.txn().put("a", "1", { ttlMs: at })).toThrow("Unix time");
  expect([await kv.get("a"), (await log.info()).next]).toEqual([null, 0]);
  await kv.put("a", "1", { ttlMs: at - Date.now() });
  const { version } = (await kv.get("a"))!;
  expect((await failure(kv.renew("a", version, at))).message).toContain("subtract Date.now()");
  await log.append("x", { dueAt: at });
  await kv.put("b", "1", { ttlMs: 99 * 365 * 86_400_000 });
});
