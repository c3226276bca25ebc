/** The CPU time and memory of the state machines alone. */
import type { Delivery } from "../../core/effects.ts";
import { type Entry, packCommands } from "../../core/entry.ts";
import { origin } from "../../core/ids.ts";
import { parseTopology } from "../../core/topology.ts";
import { headerBytes, keyedBit, kvService, stamp, withKey } from "../../services/machines/command.ts";
import { encodeDelete, encodePut } from "../../services/machines/kv/command.ts";
import { KvMachine } from "../../services/machines/kv/machine.ts";
import { encodeAppend } from "../../services/machines/log/command.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { DataFiles } from "../../services/machines/store/data_files.ts";
import { Reader } from "../../services/memory/bytes.ts";
import { Replica } from "../../services/replica/replica.ts";
import { Requests } from "../../services/replica/requests.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable } from "../report/results.ts";
import { count } from "../report/table.ts";
import { IdleOrderer } from "../../tests/harness/idle_orderer.ts";

const { only: which, records, size } = parseFlags("machine", {
  only: flag.choice(["kv", "log", "replica"], "the state machine", "kv"),
  records: flag.count("keys or records", 100_000),
  size: flag.count("value size in bytes", 1_024),
}, "Uses no ordering, disk or network. The replica is the KV machine with and without idempotency keys.");
const timeRows: string[][] = [];
const memoryRows: string[][] = [];
const reader = new Reader();
const value = new Uint8Array(size).fill(7);
const utf8 = new TextEncoder();
let major = 0;
/** The first round is a warm-up. */
let quiet = true;

function residentBytes(): number {
  (globalThis as { Bun?: { gc(force: boolean): void } }).Bun?.gc(true);
  return process.memoryUsage().rss;
}

/** Measures CPU time rather than elapsed time, because other processes may be running. */
function measure(name: string, calls: number, work: (n: number) => void): void {
  const before = process.cpuUsage();
  for (let n = 0; n < calls; n++) work(n);
  const { user, system } = process.cpuUsage(before);
  if (quiet) return;
  const micros = (user + system) / calls;
  timeRows.push([name, micros.toFixed(2), count(1e6 / micros)]);
}

function memory(name: string, before: number, held: number): void {
  if (quiet) return;
  const each = ((residentBytes() - before) / records - size).toFixed(0);
  memoryRows.push([name, each, (held / 1e6).toFixed(1)]);
}

/** Scattered over the key space, always 16 bytes. */
const key = (n: number) => `user/${String(n * 7_919 % records).padStart(11, "0")}`;

/** Patches the key of a command in place, so that command buffers do not count as the machine's memory. */
function withKeys(command: Uint8Array): (n: number) => Uint8Array {
  const at = command.findIndex((_, i) =>
    key(0).split("").every((char, j) => command[i + j] === char.charCodeAt(0))
  );
  return (n) => {
    utf8.encodeInto(key(n), command.subarray(at, at + 16));
    return command;
  };
}

const round = which === "kv" ? measureKv : which === "log" ? measureLog : measureReplica;
round();
quiet = false;
round();
printTable(["operation", "CPU µs", "per second"], timeRows);
if (memoryRows.length > 0) {
  printTable(["state", "overhead per record, B", "data files or runs, MB"], memoryRows);
}

function measureKv(): void {
  const kv = new KvMachine();
  const put = withKeys(encodePut(key(0), "", value, "always"));
  const insert = withKeys(encodePut(key(0), "", value, "absent"));
  const remove = withKeys(encodeDelete(key(0), "always"));
  const apply = (command: Uint8Array) =>
    kv.apply({ major: ++major, group: 1, minor: 0 }, reader.reset(command, headerBytes), false);
  const page = { from: key(1), to: null, reverse: false, keysOnly: false, limit: 100, bytes: Infinity };

  measure("baseline: building a command", records, put);
  const before = residentBytes();
  measure("kv put, new keys", records, (n) => apply(put(n)));
  memory("kv", before, kv.stats().heldBytes);
  measure("kv put, over old values", records * 3, (n) => apply(put(n)));
  memory("kv, every value overwritten three times", before, kv.stats().heldBytes);
  measure("kv insert, refused", records, (n) => apply(insert(n)));
  measure("kv read", records, (n) => kv.read(key(n)));
  measure("kv scan of 100", records / 100, () => kv.scan(page));
  measure("kv delete", records, (n) => apply(remove(n)));
}

function measureLog(): void {
  const files = new DataFiles();
  const logs = new LogMachine(1, files);
  const apply = (command: Uint8Array) =>
    logs.apply({ major: ++major, group: 1, minor: 0 }, reader.reset(command, headerBytes), false);
  const one = encodeAppend([{ name: "audit", home: 1 }], [{ type: "", bytes: value }], null);
  const hundred = encodeAppend(
    [{ name: "bulk", home: 1 }],
    new Array(100).fill({ type: "", bytes: value }),
    null,
  );

  const before = residentBytes();
  measure("log append", records, () => apply(one));
  memory("log", before, logs.stats().heldBytes + files.heldBytes);
  measure("log append of 100", records / 100, () => apply(hundred));
  measure("log read of 100", records / 100, (n) => logs.read("audit", n * 100, 100, Infinity));
}

/** Delivers another node's commands one at a time, so that no caller waits for a response. */
function measureReplica(): void {
  let deliver: (delivery: Delivery) => void = () => {};
  const orderer = new IdleOrderer(1, parseTopology({ nodes: [{ name: "n1" }] }), origin(1, 1));
  orderer.subscribe = ({ onDelivery }) => {
    deliver = onDelivery;
    return { more() {}, close() {} };
  };
  const requests = new Requests(() => () => {}, { timeoutMs: 1, timeoutMsMax: 1 });
  new Replica({
    name: "main",
    orderer,
    requests,
    home: 1,
    groups: [1],
    machines: [new KvMachine()],
    keysMax: 1,
  }).start();
  const from = origin(2, 1);
  const apply = (bytes: Uint8Array) => {
    const entry: Entry = {
      instance: 1,
      ballot: 1,
      stamp: ++major,
      count: 1,
      slotBase: 0,
      slots: 1,
      kind: "batch",
      batches: [{ origin: from, sequence: major, count: 1, bytes }],
    };
    deliver({ subscription: 1, group: 1, entry, from: 0, to: 1, repeated: null });
  };
  const put = encodePut(key(0), "", value, "always");
  const plain = withKeys(packCommands([stamp(put.slice(), kvService, 1)]));
  // Here the patched bytes are the idempotency key, and the KV key is constant.
  const keyed = withKeys(
    packCommands([
      stamp(withKey(encodePut("one", "", value, "always"), kvService, key(0)), kvService + keyedBit, 1),
    ]),
  );
  measure("baseline: building a command", records, plain);
  measure("put, no idempotency key", records, (n) => apply(plain(n)));
  measure("put again, no idempotency key", records * 5, (n) => apply(plain(n)));
  measure("put, a new idempotency key", records, (n) => apply(keyed(n)));
  measure("put, a repeated idempotency key", records, (n) => apply(keyed(n)));
}
