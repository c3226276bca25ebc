/** The cache of computed values in a checkpoint. */
import { expect, test } from "bun:test";
import { headerBytes } from "../../../services/machines/command.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import { RepeatedPositions } from "../../../services/machines/multicast/repeats.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { Chunker } from "../../../services/machines/snapshot.ts";
import { encodeTxn } from "../../../services/machines/txn/command.ts";
import { type Counter, Counters } from "../../../services/machines/txn/counters.ts";
import { TxnMachine } from "../../../services/machines/txn/machine.ts";
import { TxnItems, TxnLoader } from "../../../services/machines/txn/snapshot.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { slow } from "../../harness/slow.ts";

const version = { major: 5, group: 1, minor: 0 };
const counters: readonly Counter[] = [
  ["a", { version, value: { type: "application/json", text: "-1" } }],
  ["b", { version, value: 0.5 }],
  ["c", { version, value: { type: "x/y", text: null } }],
];
/** As 0.2.0 writes them. */
const fixture = "0000000000000000000000000000000000000000" + "ffff11000100610500000000000001000002022d31" +
  "01006205000000000000010000000000000000e03f" + "ffff130001006305000000000000010000ff03782f79ff" + "0000";

test("numbers and heads keep their stored form, and load from pieces of any size", () => {
  const bytes = new Chunker(new TxnItems(new RepeatedPositions(10), new Counters(counters))).next(1_000)!;
  expect(Buffer.from(bytes).toString("hex")).toBe(fixture);
  for (const size of [1, 3, 1_000]) {
    let loaded: readonly Counter[] = [];
    const loader = new TxnLoader(version, new RepeatedPositions(10), (all) => loaded = all);
    const assembler = new Assembler(loader);
    for (let at = 0; at < bytes.length; at += size) assembler.add(bytes.subarray(at, at + size));
    assembler.check();
    loader.finish();
    expect(loaded).toEqual(counters);
  }
});

test("a transaction that computes nothing evicts nothing, like a replica of 3731bca9", () => {
  const cache = new Counters(Array.from({ length: 65_536 }, (_, at) => [`k${at}`, { version, value: at }]));
  cache.set("a", version, 1);
  cache.evict(() => true);
  cache.evict(() => false);
  expect([cache.size, cache.at("k0", version)]).toEqual([65_537, 0]);
  cache.set("k0", version, 7);
  cache.evict(() => false);
  expect([cache.size, cache.at("k0", version), cache.at("k1", version)]).toEqual([65_536, 7, null]);
});

test("the oldest entries are evicted in order, and a parked command holds none of etcd's", () => {
  const key = (at: number): string => `etcd/keys/${at}`;
  const head = { type: "application/x-etcd", text: null };
  const cache = new Counters([["n", { version, value: 1 }]]);
  for (let at = 0; at < 75_535; at++) {
    cache.set(key(at), version, head);
    cache.evict(() => at < 70_000);
    if (at === 69_999) expect([cache.size, cache.at("n", version)]).toEqual([65_536, 1]);
  }
  expect([cache.size, cache.entries()[0]![0]]).toEqual([65_536, key(9_999)]);
});

slow.test("a transaction keeps the oldest entry for its later operations", () => {
  const options = { home: 1, logs: null, decider: null as never, refusedMax: 1, readBytesMax: 0 };
  const machine = new TxnMachine({ ...options, kv: new KvMachine() });
  let major = 0;
  const add = (keys: readonly string[]) => {
    const sum = { kind: "number", group: 1, how: "sum", value: 1, known: null } as const;
    const bytes = encodeTxn(keys.map((key, number) => ({ ...sum, key, number })));
    return machine.commit({ ...version, major: ++major }, new Reader().reset(bytes, headerBytes));
  };
  for (let from = 0; from < 65_536; from += 512) add(Array.from({ length: 512 }, (_, at) => `k${from + at}`));
  expect(add(["new", "k0"])).toMatchObject({ done: [{ value: 1 }, { value: 2 }] });
});
