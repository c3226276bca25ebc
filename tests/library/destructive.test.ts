/** No call that deletes, revokes or moves does more than its arguments name, on any surface. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import type { CarillonWithAdmin } from "../../edge/admin/api.ts";
import { parseCommandLine } from "../../edge/cli/arguments.ts";
import { commands } from "../../edge/cli/commands.ts";
import { open } from "../../mod.ts";

const token = "root-0123456789abcdef0123456789";
let node: CarillonWithAdmin & { readonly url?: string | null };
let client: CarillonWithAdmin;

beforeAll(async () => {
  node = await open({ http: { host: "127.0.0.1", port: 0 }, token });
  client = await open(node.url!, { token });
  await node.txn().put("a", "").put("tmp/1", "").put("user/1", "").commit();
  await node.log("jobs").create({ consumers: ["w"] });
  await node.log("jobs").appendAll(["1", "2"]);
  await node.admin.createToken("app", { grants: [{ kind: "keys", prefix: "", rights: ["read"] }] });
});

afterAll(async () => {
  await client.close();
  await node.close();
});

async function state(): Promise<unknown> {
  const { first, next, retention } = await node.log("jobs").info();
  return [
    (await node.kv.scan()).entries.map(({ key, version }) => key + version),
    [first, next, retention, (await node.log("jobs").consumer("w").info()).waiting],
    await node.admin.credentials(),
  ];
}

const dry = { dryRun: true } as never;
const loosely = <R>(method: (...given: never[]) => R) => method as (...given: unknown[]) => R;
const ranges: readonly (readonly [string, object])[] = [
  ["everything", { prefix: "tmp/", everything: true }],
  ["to", { start: "tmp/", to: "tmp0" }],
  ["end", { start: "tmp/", end: undefined }],
  ["start", { start: undefined, end: "tmp0" }],
  ["prefix", { prefix: undefined, end: "tmp0" }],
  ["end", { prefix: "tmp/", end: undefined }],
  ["prefix", { prefix: undefined, start: "a", end: "z" }],
  ["prefix", { prefix: "", end: "tmp0" }],
  ["limit", { prefix: "tmp/", limit: 1 }],
  ["dryRun", { prefix: "tmp/", dryRun: true }],
];
type Mistake = readonly [parameter: string, call: (c: CarillonWithAdmin) => Promise<unknown>];
const mistakes: readonly Mistake[] = [
  ...ranges.flatMap(([parameter, range]): Mistake[] => [
    [parameter, (c) => c.kv.deleteRange(range)],
    [parameter, (c) => c.kv.revert(range, "1h ago")],
    [parameter, async (c) => await c.txn().deleteRange(range).commit()],
  ]),
  ["dryRun", (c) => c.kv.deleteRange({ prefix: "tmp/" }, dry)],
  ["dryrun", (c) => c.kv.revert({ prefix: "tmp/" }, "1h ago", { dryrun: true } as never)],
  ["dryRun", (c) => c.kv.put("a", "new", dry)],
  ["ifVersion", (c) => c.kv.delete("a", { ifVersion: undefined } as never)],
  ["version", (c) => c.kv.delete("a", { version: "1" } as never)],
  ["options", (c) => c.kv.delete("a", "1" as never)],
  ["ifVersion", (c) => c.txn().delete("a").commit({ ifVersion: null } as never)],
  ["generation", (c) => c.log("jobs").delete({ generation: 7 } as never)],
  ["dryRun", async (c) => await loosely(c.txn)(dry).delete("a").commit()],
  ["dryRun", async (c) => await c.txn().put("a", "new", dry).commit()],
  ["ifVersion", (c) => c.txn().put("user/1", "", { ifVersion: null } as never).delete("a").commit()],
  ["ifVersion", (c) => c.txn().delete("a").put("user/1", "", { ifVersion: null } as never).commit()],
  ["generation", (c) => loosely(c.log)("jobs", { generation: 7 }).consumer("w").forget()],
  ["generation", (c) => loosely(c.log)("jobs", { generation: 7 }).delete()],
  ["options", (c) => c.log("jobs").delete(0 as never)],
  ["generaton", (c) => c.log("jobs").trim(1, { generaton: 7 } as never)],
  ["dryRun", (c) => c.log("jobs").retain({ records: 1 }, dry)],
  ["unfinshed", (c) => c.log("jobs").consumer("w").seek(2, { unfinshed: [0] } as never)],
  ["dryRun", (c) => c.log("jobs").consumer("w").forget(dry)],
  ["subject", (c) => c.admin.revokeCredential("app", { subject: undefined })],
  ["prefix", (c) => c.admin.moveKeys("main", { prefix: undefined })],
  ["to", (c) => c.admin.cancelMoves("main", { from: "a", to: undefined })],
  ["name", (c) => c.admin.moveLogs("main", { name: undefined })],
];

describe.each(["embedded", "client"])("%s", (flavour) => {
  const carillon = (): CarillonWithAdmin => flavour === "client" ? client : node;

  test.each([...mistakes])("refuses %s in call %#", async (parameter, call) => {
    const before = await state();
    const error = await (async () => await call(carillon()))().catch((error) => error);
    expect(error).toMatchObject({ code: "bad-request", outcome: "none", facts: { parameter } });
    expect(await state()).toEqual(before);
  });

  test("a consumer's name never addresses its log", async () => {
    const before = await state();
    await (async () => await carillon().log("jobs").consumer("..").forget())().catch(() => {});
    expect(await state()).toEqual(before);
  });

  test("a step after the commit is refused", async () => {
    const before = await state();
    const txn = carillon().txn().delete("x");
    const committed = txn.commit();
    expect(() => txn.delete("a")).toThrow("after commit()");
    await committed;
    expect(await state()).toEqual(before);
  });

  test("accepts what cannot have been meant as a limit", async () => {
    const { kv } = carillon();
    const before = await state();
    const shared = { timeoutMs: undefined } as never;
    for (
      const call of [
        () => kv.delete("x", shared),
        () => Promise.all(["x"].map(kv.delete as never)),
        async () =>
          await carillon().txn().checkRange({ prefix: "y" }, (await kv.count()).position).delete("x")
            .commit(),
        () => {
          const txn = carillon().txn();
          new Set(["x"]).forEach(txn.delete, txn);
          return txn.commit();
        },
        async () => {
          const record = { version: (await kv.get("x"))!.version, json: {} };
          return await carillon().txn().check("x", record).delete("x").commit();
        },
        () => kv.deleteRange({ key: "x" } as never),
        () =>
          kv.deleteRange({ prefix: "x", everything: false } as never, { ...shared as object, insist: true }),
      ]
    ) {
      await kv.put("x", "");
      await call();
      expect(await state()).toEqual(before);
    }
  });
});

test("an empty prefix does not contradict everything", async () => {
  await using other = await open();
  await other.kv.put("a", "");
  expect(await other.kv.deleteRange({ prefix: "", everything: true } as never)).toMatchObject({ deleted: 1 });
});

const requests: [string, RequestInit][] = [
  ["DELETE /v1/kv?prefix=&end=u", {}],
  ["DELETE /v1/kv?start=", {}],
  ["DELETE /v1/kv?start=&end=u", {}],
  ["DELETE /v1/kv?start64=&end=u", {}],
  ["DELETE /v1/kv?prefix=&start=a&end=u", {}],
  ["DELETE /v1/kv?everything=", {}],
  ["DELETE /v1/kv?%65verything=&paged", {}],
  ["POST /v1/purge?everything=", {}],
  ["POST /v1/purge?prefix=&end=u", {}],
  ["POST /v1/purge?prefix=tmp&insist=", {}],
  ["POST /v1/purge?prefix=tmp/", { body: '{"dryRun":true}' }],
  ["POST /v1/revert?to=1h+ago&everything=", {}],
  ["POST /v1/increment?key=n", { body: '{"by":5}' }],
  ["PUT /v1/kv/a", { body: "1", headers: { "if-unmodified-since": new Date(0).toUTCString() } }],
  ["POST /v1/txn", { body: '{"ops":[{"delete":"a"}]}', headers: { "carillon-expect-offset": "7" } }],
  ["POST /v1/purge", {}],
  ["POST /v1/purge?prefix=", {}],
  ["POST /v1/purge?prefix=tmp/&dry-run", {}],
  ["POST /v1/revert?to=1h+ago", {}],
  ["POST /v1/revert?to=1h+ago&prefix=", {}],
  ["POST /v1/revert?to=1h+ago&prefix=tmp/&dryrun", {}],
  ["POST /v1/revert?to=1h+ago&prefix=tmp/", { body: '{"dryRun":true}' }],
  ["DELETE /v1/kv?start=tmp/", { body: '{"end":"tmp0"}' }],
  ["DELETE /v1/kv?start=tmp/", {
    body: new Blob(['{"end":"tmp0"}']).stream().pipeThrough(new TransformStream()),
  }],
  ["DELETE /v1/kv?prefix=tmp/&dry-run", {}],
  ["DELETE /v1/kv/a", { body: '{"ifVersion":null}' }],
  ["DELETE /v1/kv/a", { headers: { "if-unmodified-since": new Date(0).toUTCString() } }],
  ["DELETE /v1/logs/jobs", { headers: { "carillon-generation": "7" } }],
  ["POST /v1/logs/jobs/consumers/w/seek?from=2", { headers: { "carillon-generation": "7" } }],
  ["DELETE /v1/credentials/app", { body: '{"subject":"ada"}' }],
  ["DELETE /v1/credentials/app?subject=", {}],
  ["PUT /v1/groups/main/logs?prefix=", {}],
  ["PUT /v1/groups/main/keys", { body: '{"prefix":"a"}' }],
  ["POST /v1/txn", { body: '{"ops":[{"deleteRange":{"prefix":"","end":"u"}}]}' }],
  ["POST /v1/txn", { body: '{"ops":[{"deleteRange":{"start":"a","end":null}}]}' }],
  ["POST /v1/txn", { body: '{"ops":[{"deleteRange":{"prefix":"x","prefix":"a"}}]}' }],
  ["POST /v1/txn", { body: '{"ops":[{"delete":"a","ifVersion":null}]}' }],
  ["POST /v1/txn", { body: '{"ops":[{"delete":"a"}],"dryRun":true}' }],
  ["POST /v1/batch", { body: '{"calls":[{"delete":"a","ifVerson":null}]}' }],
];

test.each(requests)("HTTP refuses %s with %j", async (line, init) => {
  const before = await state();
  const [method, path] = line.split(" ") as [string, string];
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json", ...init.headers };
  const response = await fetch(new URL(path, node.url!), { ...init, method, headers });
  expect(await response.text()).toContain("bad-request");
  expect(await state()).toEqual(before);
});

test("a body without a length, as in HTTP/2, is refused unless it is blank", async () => {
  const statusOf = async (body: string, more = {}): Promise<number> => {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json", ...more };
    return (await node.fetch(
      new Request("http://localhost/v1/kv?start=x", { method: "DELETE", headers, body }),
    )).status;
  };
  expect([await statusOf('{"end":"y"}'), await statusOf("", { "transfer-encoding": "chunked" })]).toEqual([
    400,
    200,
  ]);
});

test.each([
  "kv del --start --end m",
  "kv del --start= --end m",
  "kv purge --prefix a --insist=",
  "start --insecure=no",
  "kv get a --allow-http=0",
  "kv del --everything=no",
  "kv del --everything=",
  "kv del --prefix a/b --prefix a",
  "token revoke app --subject ada --subject bob",
  "etcd import localhost --replace=0",
  "nodes remove n1 --dry-run --dry-run=false",
])("the command line refuses %s", (line) => {
  expect(() => parseCommandLine(commands, line.split(" "))).toThrow("Cannot use --");
});

test.each(["queue replay jobs ", "queue cancel jobs ", "log move main ", "nodes remove n1 "])(
  "the command line refuses an empty operand after %s",
  (line) => expect(() => parseCommandLine(commands, line.split(" "))).toThrow("is empty"),
);

test("a flag without a value is on", async () => {
  await using other = await open();
  await other.kv.put("a", "");
  await other.fetch(new Request("http://localhost/v1/kv?everything", { method: "DELETE" }));
  expect(await other.kv.get("a")).toBeNull();
});
