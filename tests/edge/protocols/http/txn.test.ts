/** Transactions over HTTP: requests and responses in JSON and CBOR, and errors. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { decodeCbor, encodeCbor } from "../../../../edge/codec/cbor.ts";
import { startNodes, type TestCluster } from "./nodes.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await startNodes({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [{ name: "a", keys: [{ to: "m" }] }, { name: "b", keys: [{ from: "m" }] }],
  });
  await cluster.nodes[0]!.services.log("audit").create({ group: "b" });
});
afterAll(() => cluster[Symbol.asyncDispose]());

const post = (body: BodyInit, headers: Record<string, string> = {}, node = 0): Promise<Response> =>
  cluster.nodes[node]!.request("/v1/txn", { method: "POST", body, headers });
const commit = async (body: unknown, headers?: Record<string, string>, node?: number) => {
  const response = await post(JSON.stringify(body), headers, node);
  return {
    status: response.status,
    replayed: response.headers.get("idempotent-replayed"),
    ...await response.json(),
  };
};

test("operations on keys of two groups and a log happen at one position, in the order in which they were sent", async () => {
  const done = await commit({
    checks: [{ key: "acct/a", version: null }],
    ops: [
      { put: "acct/a", json: { eur: 90 } },
      { sum: "stats/transfers", by: 2 },
      { max: "stats/most", value: 7 },
      { append: "audit", text: "from a to z" },
      { put64: "_wAB", base64: "_wA=", type: "image/png", ttl: 60 },
      { delete: "nobody" },
    ],
  });
  expect(done).toMatchObject({ status: 200, position: expect.stringMatching(/^[0-9a-f]{20}$/) });
  expect(done.results).toEqual([{}, { value: 2 }, { value: 7 }, { offset: 0 }, {}, { existed: false }]);
  const { position } = done;
  const seen = await commit({
    ops: [{ get: "acct/a" }, { get: "none" }, { list: "stats/", limit: 1 }, { get64: "_wAB" }],
  });
  expect(seen.results).toEqual([
    { entry: { key: "acct/a", version: position, type: "application/json", text: '{"eur":90}' } },
    { entry: null },
    { entries: [{ key: "stats/most", version: position, type: "application/json", text: "7" }] },
    {
      entry: expect.objectContaining({
        key64: "_wAB",
        type: "image/png",
        base64: "/wA=",
        expiresAtMs: expect.any(Number),
      }),
    },
  ]);
});

test("a failed check is reported with the version that it found", async () => {
  const { position } = await commit({ ops: [{ put: "one", json: 1.0 }, { put: "two", text: "2" }] });
  const failed = await commit({
    checks: [{ key: "one", json: 1.0 }, { key: "two", version: null }, { key: "none", text: "x" }],
    ops: [{ delete: "one" }],
  });
  expect(failed).toMatchObject({ status: 412, code: "check-failed", outcome: "none" });
  expect(failed.failed).toEqual([{ check: 1, version: position }, { check: 2, version: null }]);
  expect((await commit({ ops: [{ get: "one" }] })).results[0].entry.version).toBe(position);
});

test("CBOR has the same with byte strings", async () => {
  const key = Uint8Array.of(0xfe, 1);
  const body = encodeCbor({
    checks: [{ key, version: null }],
    ops: [{ put: key, bytes: Uint8Array.of(0xff) }, { get: key }],
  });
  const response = await post(body, { "content-type": "application/cbor", accept: "application/cbor" });
  expect([response.status, response.headers.get("content-type")]).toEqual([200, "application/cbor"]);
  const { position, results } = decodeCbor(new Uint8Array(await response.arrayBuffer())) as Record<
    string,
    unknown
  >;
  expect(results).toEqual([
    {},
    {
      entry: {
        key: expect.any(String),
        key64: "_gE",
        version: position,
        type: "",
        bytes: Uint8Array.of(0xff),
      },
    },
  ]);
});

test("a transaction that is repeated with its idempotency key at another node is replayed", async () => {
  const headers = { "idempotency-key": '"transfer-1"' };
  const body = { ops: [{ sum: "a/count" }, { sum: "z/count" }] };
  const first = await commit(body, headers);
  expect(first.results).toEqual([{ value: 1 }, { value: 1 }]);
  expect(await commit(body, headers, 1)).toEqual({ ...first, replayed: "true" });
  expect(await commit({ ops: [{ sum: "a/count" }] }, headers)).toMatchObject({
    status: 422,
    code: "key-reused",
  });
});

describe("errors name the number of the check or the operation", () => {
  const ops = (...list: unknown[]) => ({ ops: [{ get: "a" }, ...list] });
  const cases: readonly (readonly [what: unknown, status: number, detail: string])[] = [
    [{}, 400, "it has no operations"],
    [{ opps: [] }, 400, "expected one of checks, ops"],
    [{ ops: {} }, 400, 'Cannot use field "ops": it must be a list'],
    [ops(1), 400, "Cannot read operation 1: not a JSON object"],
    [
      ops({ putt: "a", text: "x" }),
      400,
      'Cannot read operation 1: it needs exactly one of put, delete, deleteRange, add, sum, min, max, append, cancel, multicast, get, list; did you mean "put"?',
    ],
    [ops({ put: "a", get: "a" }), 400, "Cannot read operation 1: it needs exactly one of put"],
    [ops({ min: "a", ttl: 1 }), 400, 'Cannot use field "ttl" of operation 1: with "min" it may have "value"'],
    [
      ops({ delete: "a", by: 1 }),
      400,
      'Cannot use field "by" of operation 1: with "delete" it may have nothing else',
    ],
    [ops({ put: "a" }), 400, 'Cannot read operation 1: it needs exactly one of "json", "text", "base64"'],
    [ops({ put: "a", base64: "*" }), 400, 'Cannot read operation 1: "base64" must be base64'],
    [ops({ put: "a", text: 1 }), 400, 'Cannot read operation 1: "text" must be text'],
    [ops({ put: 1, text: "x" }), 400, 'Cannot read operation 1: "put" must be text'],
    [ops({ put64: "*", text: "x" }), 400, 'Cannot read operation 1: "put64" must be base64url'],
    [ops({ put: "a", put64: "YQ", text: "x" }), 400, 'it has both "put" and "put64"'],
    [ops({ sum: "a", by: "1" }), 400, 'Cannot read operation 1: "by" must be a number'],
    [ops({ min: "a" }), 400, 'Cannot read operation 1: "value" must be a number'],
    [ops({ put: "k".repeat(2_177), text: "x" }), 413, "this is operation 1"],
    [ops({ append: "no log", text: "x" }), 400, "this is operation 1"],
    [ops({ list: "a", limit: 1_001 }), 413, "this is operation 1"],
    [ops({ put: "a", text: "x", ttl: 0 }), 400, "this is operation 1"],
    [ops({ put: "b", text: "x" }, { sum: "b" }), 400, 'it writes "b" twice'],
    [{ checks: [{ key: "a", version: "1" }], ops: [{ get: "a" }] }, 400, "this is check 0"],
    [
      { checks: [{ key: "a", version: null, text: "" }] },
      400,
      "Cannot read check 0: it has both a version and a value",
    ],
    [{ checks: [{ key: "a" }] }, 400, 'Cannot read check 0: it needs a "version" or a value'],
    [{ checks: [{ version: null }] }, 400, 'Cannot read check 0: "key" must be text'],
    [{ checks: [{ key: "a", version: 1 }] }, 400, 'Cannot read check 0: "version" must be text, or null'],
    [{ ops: Array.from({ length: 1_001 }, () => ({ get: "a" })) }, 413, "it has 1000 operations already"],
    [{ ops: [{ append: "missing", text: "x" }] }, 404, 'Cannot find log "missing"'],
  ];
  for (const [body, status, detail] of cases) {
    test(detail, async () => {
      const answer = await commit(body);
      expect([answer.status, answer.detail]).toEqual([status, expect.stringContaining(detail)]);
    });
  }

  test("other types, and keys for what reads", async () => {
    expect(await (await post("x", { "content-type": "text/plain" })).json()).toMatchObject({ status: 415 });
    expect(await (await post("\xff", { "content-type": "application/cbor" })).json()).toMatchObject({
      status: 400,
    });
    expect((await commit(ops(), { "idempotency-key": "k" })).detail).toContain("it reads");
  });
});

test("the error of a check of a value says that the value may match nonetheless", async () => {
  await commit({ ops: [{ put: "advice", text: "a" }] });
  const detail = async (check: object) => (await commit({ checks: [check], ops: [{ delete: "x" }] })).detail;
  expect(await detail({ key: "advice", text: "b" })).toEndWith("so read the key, and retry if it matches");
  expect(await detail({ key: "advice", version: null })).toMatch(/check 0 found version \w+$/);
  expect(await detail({ key: "advice/none", text: "b" })).toEndWith("check 0 found no entry");
});
