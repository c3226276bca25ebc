/** KV Connect without a client: errors, retries, and bodies that no client sends. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { runtime } from "#runtime";
import { CarillonError } from "../../../../../core/errors.ts";
import { parseTopology } from "../../../../../core/topology.ts";
import { withMeta } from "../../../../../edge/cluster/document/document.ts";
import { statusOf } from "../../../../../edge/protocols/facades/deno/connect.ts";
import {
  AtomicWrite,
  SnapshotRead,
  success,
  Watch,
} from "../../../../../edge/protocols/facades/deno/messages.ts";
import { atomicWrite } from "../../../../../edge/protocols/facades/deno/write.ts";
import * as pb from "../../../../../edge/protocols/facades/protobuf.ts";
import { type Carillon, open, type PurgingKv } from "../../../../../mod.ts";
import { slow } from "../../../../harness/slow.ts";
import { packed, sumOf, writeStatus } from "./kit.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { onVirtualTime } from "../../../../harness/virtual_time.ts";

onVirtualTime();

async function post(node: Carillon, path: string, body: Uint8Array | string): Promise<Response> {
  return await node.fetch(
    new Request(`http://localhost/v1/deno/${path}`, { method: "POST", body: body as BodyInit }),
  );
}

const prefix = new TextEncoder().encode("deno/app/");
const key = packed("n");

/** The first commit is applied, but reports a timeout. Later ones throw `later`, if that is given. */
function losingReply(
  node: Pick<Carillon, "kv" | "txn">,
  later?: CarillonError,
): Parameters<typeof atomicWrite>[1] {
  let commits = 0;
  return {
    kv: node.kv as PurgingKv,
    txn() {
      const txn = node.txn();
      const commit = txn.commit.bind(txn);
      return Object.assign(txn, {
        async commit(options: Parameters<typeof commit>[0]) {
          if (commits++ > 0 && later !== undefined) throw later;
          const result = await commit(options);
          if (commits === 1) {
            throw new CarillonError("timeout", "Cannot commit; it may have been applied", {
              outcome: "unknown",
            });
          }
          return result;
        },
      }) as never;
    },
  };
}

test("a sum whose reply is lost is applied once, and a client is never told to repeat it", async () => {
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })));
  await cluster.settled();
  const node = cluster.node("n1");
  expect(writeStatus(await atomicWrite(runtime, losingReply(node), prefix, sumOf(key, 2), 0))).toBe(success);
  const noQuorum = new CarillonError("no-quorum", "Cannot commit; nothing was written", { retryable: true });
  const error = await atomicWrite(runtime, losingReply(node, noQuorum), prefix, sumOf(key, 3), 0, 20).catch((
    error,
  ) => error);
  expect([statusOf(noQuorum), statusOf(error), error.message]).toEqual([
    503,
    409,
    expect.stringContaining("may have been applied"),
  ]);
  expect((await node.kv.get("deno/app/\x02n\0"))!.json<number>()).toBe(5);
});

test("unsupported and oversized calls get a status and plain text, and write nothing", async () => {
  await using node = await open();
  const write = (message: pb.Encodable<pb.Decoded<typeof AtomicWrite>>): Uint8Array =>
    pb.encode(AtomicWrite, message);
  const value = { data: Uint8Array.of(0xff), encoding: 1 };
  const cases: readonly (readonly [string, Uint8Array | string, number, string])[] = [
    ["app", "{", 400, "must be JSON"],
    ["app", '{"supportedVersions":[1]}', 400, "version 2 or 3"],
    ["a%2Fb/watch", "", 400, "database name"],
    ["app/dequeue", "", 400, "KV Connect has"],
    [
      "app/atomic_write",
      write({ mutations: [{ key, value, type: 1 }], enqueues: [key] }),
      400,
      "Cannot enqueue",
    ],
    [
      "app/atomic_write",
      write({ mutations: [{ key: packed("x"), value, type: 1 }, { key, value, type: 3 }] }),
      400,
      "non-U64 operand",
    ],
    ["app/atomic_write", write({ mutations: [{ key, value, type: 7 }] }), 400, "type 7"],
    [
      "app/atomic_write",
      write({ mutations: [{ key: new Uint8Array(2_049), type: 2 }] }),
      413,
      "bytes in a key",
    ],
    ["app/atomic_write", write({ checks: Array(101).fill({ key }) }), 413, "101 checks"],
    ["app/atomic_write", new Uint8Array(3 << 20), 413, "Cannot accept a body"],
    ["app/snapshot_read", pb.encode(SnapshotRead, { ranges: [{ limit: 1_001 }] }), 413, "1001 entries"],
    ["app/watch", pb.encode(Watch, { keys: Array(11).fill({ key }) }), 413, "11 keys"],
  ];
  for (const [path, body, status, text] of cases) {
    const response = await post(node, path, body);
    expect([response.status, response.headers.get("content-type"), await response.text()])
      .toEqual([status, "text/plain; charset=utf-8", expect.stringContaining(text)]);
  }
  expect((await node.kv.count()).count).toBe(0);
});

slow.test("damaged bodies succeed or get a 4xx, and stay within their database", async () => {
  const notices: string[] = [];
  await using node = await open({ onNotice: (notice) => notices.push(notice) });
  const value = { data: Uint8Array.of(49), encoding: 3 };
  const bodies = [
    ["atomic_write", sumOf(key, 1)],
    [
      "atomic_write",
      pb.encode(AtomicWrite, {
        checks: [{ key: packed("x") }],
        mutations: [{ key, value, type: 9, expireAtMs: 2 ** 50 }],
      }),
    ],
    [
      "snapshot_read",
      pb.encode(SnapshotRead, {
        ranges: [{ start: key, end: packed("z"), limit: 2, reverse: true }, { limit: 1 }],
      }),
    ],
    ["watch", pb.encode(Watch, { keys: [{ key }, { key: packed("x") }] })],
  ] as const;
  const statuses = new Set<number>();
  const edits = fc.array(fc.tuple(fc.nat(), fc.nat(1), fc.uint8Array({ maxLength: 2 })), { maxLength: 3 });
  await fc.assert(
    fc.property(fc.constantFrom(...bodies), edits, async ([method, body], edits) => {
      const bytes = [...body];
      for (const [at, removed, added] of edits) bytes.splice(at % (bytes.length + 1), removed, ...added);
      const response = await post(node, `app/${method}`, Uint8Array.from(bytes));
      await response.body?.cancel();
      statuses.add(response.status);
    }),
    { numRuns: 600, seed: 1 },
  );
  expect([[...statuses].filter((status) => status !== 413).sort(), notices]).toEqual([[200, 400], []]);
  expect((await node.kv.count({ prefix })).count).toBe((await node.kv.count()).count);
});

test("it needs the node's token, and can be switched off", async () => {
  await using guarded = await open({ token: "root-token-of-this-test" });
  await using off = await open({ denoKv: false });
  for (const path of ["app", "app/atomic_write"]) {
    expect([(await post(guarded, path, "")).status, (await post(off, path, "")).status]).toEqual([401, 404]);
  }
});

test("a caller above its rate gets a status that clients retry", async () => {
  await using node = await open({ token: "root-token-of-this-test" });
  const grants = [{ kind: "keys", prefix: "deno/", rights: ["read"] }] as const;
  const { token } = await node.admin.createToken("app", { grants, rate: 1 });
  const init = { method: "POST", headers: { authorization: `Bearer ${token}` } };
  const responses = await Promise.all(
    [1, 2, 3].map(async () =>
      await node.fetch(new Request("http://localhost/v1/deno/app/snapshot_read", init))
    ),
  );
  expect(new Set(responses.map(({ status }) => status))).toEqual(new Set([200, 503]));
});
