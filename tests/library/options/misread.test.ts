/** Arguments that suggest more than they say either have that effect, or cause a warning. */
import { expect, spyOn, test } from "bun:test";
import { allowsOrigin } from "../../../edge/config/origins.ts";
import { grantWarnings } from "../../../edge/security/credentials/grant_warnings.ts";
import { open } from "../../../mod.ts";
import { runProgram } from "../../harness/program.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const http = { host: "127.0.0.1", port: 0 };
<<<<<<< ours
const token = "root-0123456789abcdef0123456789";
=======
const loosely = <R>(method: (...given: never[]) => R) => method as (...given: unknown[]) => R;

test("a count or scan takes its range and its options apart", async () => {
  await using node = await open({ http });
  await using client = await open(node.url!);
  const { position: at } = await node.txn().put("a/1", "").put("b", "").commit();
  await node.kv.put("a/2", "");
  for (const { kv } of [node, client, client.session()]) {
    expect((await loosely(kv.count)({ prefix: "a/" }, { at })).count).toBe(1);
    expect((await loosely(kv.scan)({ prefix: "a/" }, { at })).entries).toHaveLength(1);
    expect(await Array.fromAsync(loosely(kv.list)({ prefix: "a/" }, { at }))).toHaveLength(1);
  }
});

test("the library and HTTP warn of what they ignore or may misread", async () => {
  using warn = spyOn(console, "warn").mockImplementation(() => {});
  await using node = await open({ http, store: { history: "2M" } });
  const { version } = await node.kv.add("k", "");
  await loosely(node.kv.update)("a", "", {}, { ttlMs: 5 });
  await node.kv.read("a", { after: version, consistency: "local" });
  await node.kv.get("a", { at: "3M ago" }).catch(() => {});
  const log = await (await fetch(`${node.url}/v1/logs/l?max-age=1M`, { method: "PUT" })).json();
  expect(log.retention).toEqual({ ageMs: 60_000 });
  expect(warn.mock.calls.flat()).toEqual(
    ["2M in store.history", "ignores argument 4", "may not wait", "3M in kv.get", "M in max-age"].map((
      text,
    ) => expect.stringContaining(text)),
  );
  expect(await runProgram(["kv", "put", "a", "1", "--ttl", "1M", "--url", node.url!]))
    .toMatchObject({ code: 0, stderr: expect.stringContaining("1M in --ttl means minutes") });
});
>>>>>>> theirs

test.each([["{sub}/", 0], ["{sub}/{org}/", 1], ["${sub}/", 1], ["{SUB}/", 1], ["shop/*", 1]])(
  "the prefix %s has %d warnings",
  (prefix, count) => {
    expect(grantWarnings({ name: "a", grants: [{ kind: "keys", prefix, rights: ["read"] }] })).toHaveLength(
      count,
    );
  },
);

test.each([
  ["https://*.app.example", "https://a.b.app.example", true],
  ["https://pr-*.app.example", "https://pr-7.app.example", true],
  ["http://*.localhost:3000", "http://a.localhost:3000", true],
  ["https://pr-*.app.example", "https://pr-7.b.app.example", false],
  ["https://*.app.example", "https://app.example", false],
  ["https://*.app.example", "https://a.app-example", false],
  ["https://*.app.example", "https://a.app.example.test", false],
  ["https://*.app.example", "https://a.app.example:8443", false],
  ["https://*.app.example", "http://a.app.example", false],
  ["https://*app.example", "https://otherapp.example", false],
  ["https://*.example", "https://app.example", false],
])("%s allows %s: %j", (pattern, origin, isAllowed) => {
  expect(allowsOrigin([pattern], origin)).toBe(isAllowed);
});

test("a node without a token serves the pages of a wildcard origin, and no others", async () => {
  await using node = await open({ origins: ["https://*.app.example"] });
  const statusOf = async (method: string, origin: string): Promise<number> =>
    (await node.fetch(
      new Request("http://localhost/v1/count", {
        method,
        headers: { origin, "access-control-request-method": "GET" },
      }),
    )).status;
  expect(await statusOf("OPTIONS", "https://a.app.example")).toBe(204);
  expect(await statusOf("GET", "https://a.app.example")).toBe(200);
  expect(await statusOf("GET", "https://a.other.example")).toBe(403);
});
