/** Calls that cost more than their credential's burst. */
import { expect, test } from "bun:test";
import { open } from "../../../mod.ts";
import { failure } from "../../harness/failure.ts";
import { runProgram } from "../../harness/program.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const keysOf = (length: number): string[] => Array.from({ length }, (_, at) => `k${at}`);

async function limitedTo(rate: number, batch = true) {
  const node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "root-0123456789abcdef0123456789" });
  await Promise.all(keysOf(25).map((key) => node.kv.put(key, key)));
  const { token } = await node.admin.createToken("app", {
    grants: [{ kind: "keys", prefix: "", rights: ["write"] }],
    rate,
  });
  const client = await open(node.url!, { token: token!, batch });
  return { node, client, token, [Symbol.asyncDispose]: () => client.close().then(() => node.close()) };
}

test.each([true, false])("getMany and list wait for the rate, with batch: %j", async (batch) => {
  await using limited = await limitedTo(20, batch);
  const { kv } = limited.client;
  expect(await Array.fromAsync(kv.list({ limit: 1 }))).toHaveLength(25);
  for (const options of [{}, { consistency: "local" }, { at: "0s ago" }] as const) {
    expect((await kv.getMany(keysOf(25), options)).map((entry) => entry?.text())).toEqual(keysOf(25));
  }
  expect((await failure(Promise.all([kv.get("a"), kv.get("b"), kv.get("c")]))).code, "single calls").toBe(
    "overloaded",
  );
});

test("a getMany that cannot fit into its timeout is not retryable", async () => {
  await using limited = await limitedTo(20);
  const { kv } = limited.client;
  expect(await failure(kv.getMany(keysOf(60), { timeoutMs: 1_000 }))).toMatchObject({
    code: "too-large",
    retryable: false,
  });
  expect((await failure(kv.getMany(keysOf(60), { signal: AbortSignal.timeout(200) }))).code).toBe(
    "cancelled",
  );
  expect(await kv.getMany(keysOf(60))).toHaveLength(60);
});

test("a lock can be tried at one request a second", async () => {
  await using limited = await limitedTo(1);
  await using lock = await limited.client.kv.lock("l", { waitMs: 0 });
  expect(lock.signal.aborted).toBe(false);
});

test("a command of several requests waits for the rate", async () => {
  await using limited = await limitedTo(1);
  const { node, token } = limited;
  await Promise.all(keysOf(1_001).map((key) => node.kv.put(key, "")));
  const { code, stdout } = await runProgram(["kv", "ls", `--url=${node.url}`, `--token=${token}`]);
  expect([code, stdout.trim().split("\n").length]).toEqual([0, 1_001]);
});
