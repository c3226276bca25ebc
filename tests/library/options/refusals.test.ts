/** What a call would ignore or store wrongly is refused, on every kind of handle. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { open as openInBrowser } from "../../../browser.ts";
import { open as connect } from "../../../client.ts";
import { type CarillonHandle, type LocalCarillon, open, type Value } from "../../../mod.ts";
import { runProgram } from "../../harness/program.ts";

let node: CarillonHandle & LocalCarillon;
const handles: Record<string, CarillonHandle> = {};

beforeAll(async () => {
  node = handles["embedded"] = await open({ http: { host: "127.0.0.1", port: 0 } });
  handles["client"] = await connect(node.url!);
  handles["browser"] = await openInBrowser(node.url!);
  await node.log("a").create();
});

afterAll(async () => {
  for (const handle of Object.values(handles).reverse()) await handle.close();
});

// deno-lint-ignore no-explicit-any
type Call = (c: any) => unknown;

/** These return a promise, so they must reject rather than throw. */
const rejected: readonly (readonly [Call, string])[] = [
  [
    (c) => c.kv.put("k", "v", { ifVersion: undefined }),
    "undefined, so the write is unconditional; to require that the key is as you read it, pass { ifEntry: entry }",
  ],
  [(c) => c.kv.put("k", "v", { ttl: 60 }), 'did you mean "ttlMs" (in milliseconds)?'],
  [(c) => c.kv.put("k", "v", { ttl: undefined }), 'did you mean "ttlMs"'],
  [(c) => c.kv.put("k", "v", { version: null }), 'did you mean "ifVersion"?'],
  [(c) => c.kv.put("k", "v", Object.create({ ttl: 60 })), 'did you mean "ttlMs"'],
  [(c) => c.kv.put("k", "v", 60), "got a value of type number"],
  [(c) => c.kv.put("k", "v", new Date()), "got a value of type Date"],
  [(c) => c.kv.put("k", "v", {}, { ttlMs: 5 }), "argument 4"],
  [(c) => Promise.all(["k"].map(c.kv.increment)), "got a value of type Array"],
  [(c) => c.kv.get("k", { toString: 1 }), "its options are"],
  [(c) => c.kv.get("k", new AbortController().signal), "pass { signal }"],
  [(c) => c.kv.get("k", { after: "0".repeat(20), consistency: "local" }), "would not wait"],
  [(c) => c.kv.get("k", { at: "3M ago" }), "3m"],
  [(c) => c.kv.revert({ prefix: "k/" }, "3M ago"), "3m for minutes or 90d for months"],
  [(c) => c.kv.count({ prefix: "k" }, { consistency: "local" }), "pass all options in one object"],
  [(c) => c.kv.lock("l", { wait: 5 }), 'did you mean "waitMs"'],
  [(c) => c.session().kv.put("k", "v", { ttl: 60 }), 'did you mean "ttlMs"'],
  [(c) => c.txn().put("k", "v").commit({ timeout: 5 }), 'did you mean "timeoutMs"'],
  [(c) => c.transact(() => 1, { signal: new AbortController() }), "controller.signal"],
  [(c) => c.transact(() => 1, {}, { timeoutMs: 5 }), "argument 3"],
  [(c) => c.transact((tx: typeof c) => tx.put("k", "v", { ttl: 60 })), 'did you mean "ttlMs"'],
  [(c) => c.transact((tx: typeof c) => tx.scan({ prefx: "k" })), 'did you mean "prefix"'],
  [(c) => c.log("a").create({ retension: {} }), 'did you mean "retention"?'],
  [(c) => c.log("a").append("x", { expect: undefined }), "expect: undefined, so the append"],
  [(c) => c.log("a").append("x", { generation: undefined }), "generation: undefined"],
  [(c) => c.log("a").trim(0, { generation: undefined }), "generation: undefined"],
  [(c) => c.log("a").trim(0, { insist: "false" }), "only true or false"],
  [(c) => c.log("a").replay("w", { discard: "false" }), "only true or false"],
  [(c) => c.kv.revert({ prefix: "k/" }, "1s ago", { dryRun: "" }), "only true or false"],
  [(c) => c.log("a").append("x", { delay: 5 }), 'did you mean "delayMs"'],
  [(c) => c.log("a").consumer("w").take({ lease: 5 }), 'did you mean "leaseMs"'],
  [(c) => c.multicast(["main"], "x", { idempotenceKey: "a" }), 'did you mean "idempotencyKey"?'],
  [(c) => c.status({ timeout: 5 }), 'did you mean "timeoutMs"'],
  [(c) => c.erase("k/", {}, { dryRun: true }), "argument 3"],
  [(c) => c.admin.createIssuer("a", { requires: undefined }), '"requires": it is undefined'],
  [(c) => c.admin.finishRestore({ groups: undefined }), '"groups": it is undefined'],
];

const thrown: readonly (readonly [Call, string])[] = [
  [(c) => c.kv.list({ prefx: "k" }), 'did you mean "prefix"?'],
  [(c) => c.kv.watch({ key: "k" }, { signal: new AbortController() }), "controller.signal"],
  [(c) => c.kv.watch({ prefx: "k" }), 'did you mean "prefix"?'],
  [(c) => c.txn().put("k", "v", { ifVersion: null }), "use txn.check(key, entry)"],
  [(c) => c.txn().check("k", null, { unrenewedSince: undefined }), "leave the option out"],
  [(c) => c.session(null, { strict: true }), "it takes no options"],
  [(c) => c.log("a").consume("w", { maxAttempts: 2 }), 'did you mean "maxTries"?'],
  [(c) => c.log("a").work("w", () => {}, { backoff: { first: 5 } }), 'did you mean "firstMs"'],
];

class Secretive {
  readonly #value = 1;
  get value(): number {
    return this.#value;
  }
}

const cycle: unknown[] = [];
cycle.push(cycle);

const lossy: readonly (readonly [unknown, string])[] = [
  [{ json: { user: { carts: [1, new Map([["tea", 2]])] } } }, "a value of type Map at .user.carts[1]"],
  ...[new Set([1]), /a/, new Error("a"), new Uint8Array(1), new ArrayBuffer(1), Promise.resolve()].map((
    one,
  ) => [{ json: { one } }, `type ${one.constructor.name} at .one`] as const),
  [{ json: NaN }, "NaN"],
  [{ json: { a: -Infinity } }, "-Infinity at .a"],
  [{ json: [undefined] }, "undefined at [0]"],
  [{ json: { a() {} } }, "a function at .a"],
  [{ json: { a: Symbol() } }, "a symbol at .a"],
  [{ json: { a: 1n } }, "a bigint at .a"],
  [{ json: { a: new Date(NaN) } }, "an invalid date at .a"],
  [{ json: { toJSON: () => new Set([1]) } }, "type Set"],
  [{ json: new Secretive() }, "Secretive without public fields"],
  [{ json: cycle }, "a cycle"],
  [{ cbor: new Map([[1, new URL("http://localhost")]]) }, "type URL"],
  [{ cbor: { a: Promise.resolve() } }, "type Promise at .a"],
  [{ cbor: "a".repeat(100) + "\ud800" }, "surrogate"],
  [{ cbor: { ["\ud800"]: 1 } }, "surrogate"],
  ["🔔".slice(0, 1), "surrogate"],
  [{ json: 1, ttlMs: 5 }, '"ttlMs" beside json'],
  [{ bytes: new Uint8Array(1), type: "", ttlMs: 5 }, '"ttlMs" beside bytes'],
];

const refusal = (text: string): object => ({ outcome: "none", message: expect.stringContaining(text) });

describe.each(["embedded", "client", "browser"])("%s", (kind) => {
  test.each([...rejected])("%p rejects", async (call, text) => {
    await expect(call(handles[kind])).rejects.toMatchObject(refusal(text));
    expect(await node.kv.get("k")).toBeNull();
  });

  test.each([...thrown])("%p throws", (call, text) => expect(() => call(handles[kind])).toThrow(text));

  test("every write refuses a value that would be stored wrongly", async () => {
    const c = handles[kind]!;
    const writes: readonly ((value: Value) => Promise<unknown>)[] = [
      (value) => c.kv.put("k", value),
      async (value) => await c.txn().put("k", value).commit(),
      (value) => c.transact((tx) => tx.put("k", value)),
      (value) => c.log("a").appendAll(["", value]),
      (value) => c.log("a").schedule("s", { everyMs: 1_000 }, value),
      (value) => c.multicast(["main"], value),
    ];
    for (const [value, text] of lossy) {
      for (const write of writes) await expect(write(value as Value)).rejects.toMatchObject(refusal(text));
    }
    expect([await node.kv.get("k"), (await node.log("a").info()).next]).toEqual([null, 0]);
  });

  test("what loses nothing is accepted", async () => {
    const { kv } = handles[kind]!;
    const point = new class {
      readonly x = 1;
    }();
    const json = { at: new Date(0), url: new URL("http://localhost"), point, no: undefined, half: "\ud800" };
    const cbor = { map: new Map([[1, new Set([NaN])]]), at: new Date(0), bytes: Uint8Array.of(1) };
    await kv.put("json", { json }, { ttlMs: undefined, signal: undefined } as object);
    await kv.put("cbor", { cbor });
    expect(await Promise.all(["json", "cbor"].map(kv.get as Call))).not.toContain(null);
    expect([(await kv.get("json"))!.json(), (await kv.get("cbor"))!.cbor()]).toEqual([
      { at: "1970-01-01T00:00:00.000Z", url: "http://localhost/", point: { x: 1 }, half: "\ud800" },
      cbor,
    ]);
  });
});

test.each([open, connect, openInBrowser])(
  "a client refuses an unknown option or a missing token",
  async (start) => {
    for (const options of [{ tokn: "a" }, { token: undefined }, { token: null }, "token"]) {
      await expect(start(node.url!, options as never)).rejects.toMatchObject({ code: "config" });
    }
  },
);

test.each([
  ["PUT /v1/logs/b?max-age=6M", "180d", {}],
  ["PUT /v1/kv/k", "180d", { headers: { "carillon-ttl": "6M" } }],
  ["POST /v1/txn", "180d", { body: '{"ops":[{"put":"k","text":"","ttl":"6M"}]}' }],
  ["POST /v1/batch", "180d", { body: '{"calls":[{"put":"k","text":"","ttl":"6M"}]}' }],
  ["POST /v1/txn", "surrogate", { body: '{"ops":[{"put":"k","text":"\\ud800"}]}' }],
  ["POST /v1/batch", "surrogate", { body: '{"calls":[{"put":"k","text":"\\ud800"}]}' }],
] as [string, string, RequestInit][])("%s is refused with %p", async (line, text, init) => {
  const [method, path] = line.split(" ") as [string, string];
  const headers = { "content-type": "application/json", ...init.headers };
  const response = await node.fetch(new Request(`http://localhost${path}`, { ...init, method, headers }));
  expect(await response.text()).toContain(text);
  expect([await node.kv.get("k"), (await node.logs()).length]).toEqual([null, 1]);
});

test.each(["kv put k 1 --ttl 6M", "log create b --max-age 6M"])("carillon %s is refused", async (line) => {
  expect(await runProgram([...line.split(" "), "--url", node.url!]))
    .toMatchObject({ code: 2, stderr: expect.stringContaining("6m for minutes or 180d for months") });
});
