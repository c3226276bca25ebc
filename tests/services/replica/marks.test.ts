/** Which undelivered entries a read under a lease waits for. */
import { expect, test } from "bun:test";
import { type Entry, packCommands } from "../../../core/entry.ts";
import { headerBytes, kvService, multicastService, stamp } from "../../../services/machines/command.ts";
import {
  encodeExpire,
  encodePut,
  encodePutFor,
  encodeReadLock,
} from "../../../services/machines/kv/command.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import {
  encodeConcurrentStep,
  encodeStep,
  opCancel,
  opHandOver,
} from "../../../services/machines/kv/moves.ts";
import { type Claim, keyClaim, logClaim, rangeClaim } from "../../../services/machines/parking/claims.ts";
import type { Parking } from "../../../services/machines/parking/parking.ts";
import { Marks } from "../../../services/replica/marks.ts";

const value = new Uint8Array(1);
const ofKv = (command: Uint8Array): Uint8Array => stamp(command.slice(), kvService, 1);
const put = (key: string): Uint8Array => ofKv(encodePut(key, "text/plain", value, "always"));
const expire = ofKv(encodeExpire(1));

/** Instance i has the timestamp i. */
function holder(...commands: readonly Uint8Array[]) {
  const kv = new KvMachine();
  const parked: string[] = [];
  const parking = { touches: ({ from }: Claim) => parked.includes(from) } as Parking;
  const marks = new Marks({ group: 1, order: { merge: "ts" }, machines: [kv, null, kv], parking });
  const entries: Entry[] = [];
  const set = (instance: number, command: Uint8Array, ballot = 1): void => {
    const batches = [{ origin: 1, sequence: instance, count: 1, bytes: packCommands([command]) }];
    entries.length = instance - 1;
    entries.push({
      instance,
      ballot,
      stamp: instance,
      count: 1,
      slotBase: 0,
      slots: 1,
      kind: "batch",
      batches,
    });
  };
  commands.forEach((command, index) => set(index + 1, command));
  /** 0 if the read need not wait. */
  const awaited = (claim: Claim, first = 1): number =>
    marks.awaited({ first, log: { last: entries.length, get: (at) => entries[at - 1] } }, [claim])?.major ??
      0;
  return { kv, parked, set, awaited };
}

test("a read waits for the last write to its keys, until that is delivered", () => {
  const { awaited } = holder(put("a"), put("b"), put("a"), put("c"));
  const reads = [
    keyClaim("a"),
    keyClaim("b"),
    keyClaim("d"),
    rangeClaim({ from: "b", to: "d" }),
    logClaim("a"),
  ];
  expect(reads.map((claim) => awaited(claim))).toEqual([3, 2, 0, 4, 0]);
  expect(reads.map((claim) => awaited(claim, 4))).toEqual([0, 0, 0, 4, 0]);
  // As after a restore of an older state.
  expect(reads.map((claim) => awaited(claim, 2))).toEqual([3, 2, 0, 4, 0]);
});

test("marks follow the log when a new ballot replaces entries", () => {
  const { awaited, set } = holder(put("a"), put("b"), put("c"));
  expect(awaited(keyClaim("d"))).toBe(0);
  set(2, put("d"), 2);
  set(3, put("e"), 2);
  expect([..."abcde"].map((key) => awaited(keyClaim(key)))).toEqual([1, 0, 0, 2, 3]);
});

test("an expiry concerns the keys that have a TTL, or may have one by then", () => {
  const brief = ofKv(encodePutFor("marked", "text/plain", value, "always", 1));
  const { kv, parked, awaited } = holder(brief, expire);
  expect(awaited(rangeClaim({ from: "n", to: null }))).toBe(0);
  kv.write({ major: 1, group: 1, minor: 0 }, "stored", "", value, 1);
  parked.push(keyClaim("parked").from);
  expect(["stored", "marked", "parked", "other"].map((key) => awaited(keyClaim(key)))).toEqual([2, 2, 2, 0]);
  expect([awaited(rangeClaim({ from: "n", to: null })), awaited(logClaim("a"))]).toEqual([2, 0]);
});

test("a command without claims marks everything, but a message or a read lock nothing", () => {
  const range = { from: "a", to: "b" };
  const message = stamp(new Uint8Array(headerBytes + 1), multicastService, 1);
  const cancel = ofKv(encodeStep(opCancel, { ...range, number: 1, attempt: 1 }));
  const { awaited } = holder(cancel, message, ofKv(encodeReadLock([range])));
  expect([awaited(keyClaim("a")), awaited(logClaim("z")), awaited(keyClaim("a"), 2)]).toEqual([1, 1, 0]);
});

test("handing keys over marks them, because their new group may accept writes before this holder applies it", () => {
  const { awaited } = holder(
    ofKv(encodeConcurrentStep(opHandOver, { from: "a", to: "b", number: 1, attempt: 1 }, 0)),
  );
  expect(["a", "ab", "b"].map((key) => awaited(keyClaim(key)))).toEqual([1, 1, 0]);
});

test("all of etcd's keys count as one, because they share a revision", () => {
  const { awaited } = holder(put("etcd/keys/a"));
  expect(["etcd/keys/b", "etcd/counter", "other"].map((key) => awaited(keyClaim(key)))).toEqual([1, 1, 0]);
});
