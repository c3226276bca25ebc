/** Corrupted gRPC and JSON requests: the parsers refuse them, and a node responds to each with a status of its own. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { RpcError } from "../../edge/protocols/facades/etcd/errors.ts";
import { documentsIn, fromJson } from "../../edge/protocols/facades/etcd/gateway.ts";
import { Deframer, frame, timeoutMsOf } from "../../edge/protocols/facades/etcd/grpc.ts";
import * as m from "../../edge/protocols/facades/etcd/messages.ts";
import { methods } from "../../edge/protocols/facades/etcd/methods.ts";
import { decode } from "../../edge/protocols/facades/protobuf.ts";
import { joined } from "../../edge/util/text.ts";
import { bytes, Client, openWithEtcd, span } from "../edge/protocols/facades/etcd/kit.ts";
import { slow } from "../harness/slow.ts";
import { mutate } from "./mutate.ts";
import { Random } from "./random.ts";

const put = { key: bytes("a"), value: bytes("value"), prev_kv: true };
const range = { ...span("a"), limit: 3, revision: 1, sort_order: 2, sort_target: 3 };
const samples = [
  frame(m.PutRequest, put),
  frame(m.RangeRequest, range),
  frame(m.GrantRequest, { TTL: 60, ID: -1n }),
  frame(m.TxnRequest, {
    compare: [{ ...span("a"), target: 2, result: 3, mod_revision: 5 }],
    success: [{ request_put: put }, { request_txn: { failure: [{ request_range: range }] } }],
    failure: [{ request_delete_range: span("b") }],
  }),
];

function isRefusal(error: unknown): boolean {
  return error instanceof RpcError || error instanceof CarillonError && error.code === "bad-request";
}

/** The messages of a body that arrives in random pieces. */
function deframe(random: Random, body: Uint8Array): Uint8Array[] {
  const deframer = new Deframer();
  const messages: Uint8Array[] = [];
  for (let at = 0; at < body.length;) {
    deframer.push(body.subarray(at, at += 1 + random.below(random.pick([2, 8, 100]))));
    for (let one; (one = deframer.take(1_000)) !== null;) messages.push(one);
  }
  deframer.finish();
  return messages;
}

test("messages are found wherever the body is cut", () => {
  const random = new Random(1);
  for (let round = 0; round < 200; round++) {
    expect(deframe(random, joined(samples))).toEqual(samples.map((sample) => sample.subarray(5)));
  }
  expect(["1H", "2M", "3S", "4m", "5000u", undefined].map(timeoutMsOf)).toEqual([
    3.6e6,
    120_000,
    3_000,
    4,
    5,
    Infinity,
  ]);
  for (const header of ["", "5", "-1S", "1e9S"]) expect(() => timeoutMsOf(header)).toThrow(RpcError);
});

test("corrupted bodies are parsed or refused, and nothing else", () => {
  const random = new Random(2);
  const json = bytes(
    '{"compare":[{"key":"YQ==","target":"MOD","lease":-9223372036854775808}],"success":[{"requestPut":{"key":"\\u0059Q"}}]} {}',
  );
  expect(documentsIn(json).map((one) => fromJson(m.TxnRequest, one).compare[0]?.lease)).toEqual([
    -(2n ** 63n),
    undefined,
  ]);
  let refused = 0;
  for (let round = 0; round < 6_000; round++) {
    try {
      if (round % 2 === 0) {
        documentsIn(mutate(random, json, json)).forEach((one) => fromJson(m.TxnRequest, one));
      } else {
        const body = mutate(random, random.pick(samples), random.pick(samples));
        for (const message of deframe(random, body)) decode(random.pick(methods).request, message);
      }
    } catch (error) {
      if (!isRefusal(error)) throw error;
      refused++;
    }
  }
  expect(refused).toBeWithin(1_000, 6_000);
  expect(() => documentsIn(bytes("[".repeat(100_000)))).toThrow("nested");
});

slow.test("a node responds to corrupted requests without an internal error", async () => {
  const notices: string[] = [];
  await using node = await openWithEtcd({ onNotice: (text) => notices.push(text) });
  using client = new Client(node.etcdUrl);
  const random = new Random(3);
  const names = ["KV/Put", "KV/Range", "Lease/LeaseGrant", "KV/Txn"];
  const codes = new Set<string>();
  for (let round = 0; round < 600; round++) {
    const at = random.below(samples.length);
    const name = random.chance(0.8)
      ? names[at]!
      : random.pick(methods.filter(({ kind }) => kind !== "stream")).name;
    const body = mutate(random, samples[at]!, random.pick(samples));
    // Most keep a correct length, so that they get past the framing.
    if (body.length >= 5 && random.chance(0.8)) body.set([0, 0, 0, body.length - 5 >> 8, body.length - 5]);
    const call = client.open(name, [m.Empty, m.Empty]);
    call.raw.end(body);
    const status = await call.status;
    // As in etcd, these refusals have the code `Unknown`.
    if (!/^2 (election: no|"leader" field)/.test(status)) codes.add(status.split(" ")[0]!);
  }
  expect(["0", "3", "5", "8", "9", "11", "12"]).toEqual(expect.arrayContaining([...codes]));
  expect([...codes]).toEqual(expect.arrayContaining(["0", "3", "8", "12"]));
  expect(notices.filter((text) => text.includes("etcd"))).toEqual([]);
});
