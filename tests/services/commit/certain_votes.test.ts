/**
 * A vote that is certain equals the one that follows the earlier decisions. One group gets random commands on a few keys and
 * logs, with what the simulated regions lack: fractions, overflow, expiry, read limits, moves and deleted logs.
 */
import { expect, test } from "bun:test";
import type { Position } from "../../../core/position.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import {
  headerBytes,
  kvService,
  logService,
  preparesBit,
  queueService,
  stamp,
  txnService,
} from "../../../services/machines/command.ts";
import { IdempotencyTables } from "../../../services/machines/idempotency/tables.ts";
import * as kvCommand from "../../../services/machines/kv/command.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import { encodeConcurrentStep, opHandOver, opReclaim } from "../../../services/machines/kv/moves.ts";
import { encodeAppend, encodeDeleteLog } from "../../../services/machines/log/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { keyClaim } from "../../../services/machines/parking/claims.ts";
import { encodeResolve } from "../../../services/machines/parking/command.ts";
import type { CertainVote, Parked } from "../../../services/machines/parking/parked.ts";
import { Parking } from "../../../services/machines/parking/parking.ts";
import * as queue from "../../../services/machines/queue/command.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { encodeTxn, type Operation } from "../../../services/machines/txn/command.ts";
import { TxnMachine } from "../../../services/machines/txn/machine.ts";
import { ReadBudget, readLimitOf } from "../../../services/machines/txn/reads.ts";
import { u64Operand } from "../../../services/machines/txn/u64.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { slow } from "../../harness/slow.ts";
import { Prng } from "../../sim/prng.ts";

const keys = ["a", "b", "c"];
const rareOperands = [0.1, -0.25, 1e-9, 4e11, 2 ** 37, 2 ** 52, -(2 ** 52), 2 ** 53 - 1, 1e21];

class Group {
  readonly kv = new KvMachine();
  readonly parking: Parking;
  readonly queues: QueueMachine;
  /** The votes with results, by the timestamp of their command. */
  readonly votes = new Map<number, CertainVote>();
  readonly machines;
  readonly #prepares: boolean;
  #clock = 0;

  constructor(prepares = false) {
    this.#prepares = prepares;
    const [{ kv }, logs] = [this, new LogMachine(1)];
    const txn: TxnMachine = new TxnMachine({
      home: 1,
      kv,
      logs,
      queues: this.queues = new QueueMachine(logs),
      decider: {
        of: (position, operations) =>
          txn.validate(position, operations) ??
            (new ReadBudget(readLimitOf(operations) ?? Infinity).spend(kv, operations)
              ? null
              : { kind: "too-large" }),
        readsFit: () => true,
      },
      refusedMax: 100,
      readBytesMax: 1_000,
    });
    this.machines = [kv, logs, null, null, txn, this.queues];
    const parking = this.parking = new Parking({
      home: 1,
      limits: defaultServiceLimits,
      machines: this.machines,
      idempotency: new IdempotencyTables(1, [1], { countMax: 100, ageMax: Infinity }, undefined),
      isOurs: () => false,
      run() {},
      applied() {},
      answer() {},
      report(error) {
        throw error;
      },
    });
    parking.events.onCommitVote = (_, vote) => void this.votes.set(vote.position.major, vote as CertainVote);
    kv.isHeld = (key) => parking.touches(keyClaim(key));
  }

  order(service: number, bytes: Uint8Array, isForSeveral: boolean): void {
    const position = this.#next();
    const isParked = this.parking.take({
      position,
      origin: 7,
      bytes: stamp(bytes, service, position.major + (isForSeveral && this.#prepares ? preparesBit : 0)),
      participants: isForSeveral ? [1, 2] : [],
      isShared: false,
      isDelegated: isForSeveral,
    });
    if (!isParked) this.machines[service]!.apply(position, new Reader().reset(bytes, headerBytes), false);
  }

  resolve({ position, origin }: Parked, commits: boolean): void {
    const bytes = encodeResolve({
      decisions: [{ position, origin, step: { kind: "end", ending: commits ? "commit" : "abort" } }],
      progress: [],
    });
    this.parking.apply(this.#next(), new Reader().reset(bytes, headerBytes));
  }

  #next(): Position {
    return { major: ++this.#clock, group: 2, minor: 0 };
  }
}

function drawContent(prng: Prng) {
  return { type: "text/plain", bytes: new Uint8Array(prng.int(60)) };
}

function drawNumber(prng: Prng): number {
  return prng.chance(0.3) ? prng.pick(rareOperands) : prng.between(-9, 9);
}

function drawLog(prng: Prng) {
  return { name: prng.pick(["l", "m"]), home: 1 };
}

/** The operations on one key, or an append. */
function drawOperations(prng: Prng, { kv, parking }: Group, key: string): Operation[] {
  const [head, version] = [{ number: 0, group: 1, key }, kv.versionOf(key)];
  const micros = prng.pick([0, 0, 3]);
  const put: Operation = { ...head, kind: "put", micros, content: drawContent(prng) };
  const get: Operation = { ...head, kind: "get", bytesMax: 60 };
  const versions = [null, version, version, { major: 1, group: 1, minor: 0 }];
  const check: Operation = {
    ...head,
    kind: "check",
    version: prng.pick([...versions, ...[...parking.all].map(({ position }) => position)]),
  };
  const number: Operation = {
    ...head,
    kind: "number",
    how: prng.pick(["sum", "sum", "sum", "min", "max"] as const),
    value: drawNumber(prng),
    // All proposers read the same number at one version.
    known: version !== null && prng.chance(0.7)
      ? { version, value: drawNumber(new Prng(version.major)) }
      : null,
    exact: { micros },
  };
  if (prng.chance(0.5)) return [number];
  return prng.pick<Operation[]>([
    [put],
    [put, get],
    [number, get],
    [get],
    [check],
    [check, number],
    [{ ...head, kind: "delete" }],
    [{ ...head, kind: "append", key: drawLog(prng).name, content: put.content }],
  ]);
}

function drawUpdate(prng: Prng, { kv }: Group, key: string): Operation[] {
  const version = kv.versionOf(key);
  const how = prng.pick(["sum", "sum", "min", "max", "set"] as const);
  const text = version && new Prng(version.major).pick(["7", "-1", "0.5", null]);
  const update: Operation = {
    kind: "update",
    number: 0,
    group: 1,
    key,
    rule: "u64",
    micros: prng.pick([0, 0, 3]),
    content: u64Operand([{ how, value: prng.pick([1n, 2n ** 53n, 2n ** 64n - 1n]) }]),
    known: version !== null && prng.chance(0.7) ? { version, type: "application/json", text } : null,
  };
  return prng.chance(0.9) ? [update] : [update, { kind: "get", number: 1, group: 1, key, bytesMax: 300 }];
}

function orderAny(prng: Prng, group: Group, hasUpdates: boolean): void {
  if (prng.chance(0.75)) {
    const operations = prng.sample(keys, prng.between(1, 2)).flatMap((key) =>
      (hasUpdates && prng.chance(0.6) ? drawUpdate : drawOperations)(prng, group, key)
    );
    return group.order(txnService, encodeTxn(operations), prng.chance(0.8));
  }
  if (prng.chance(0.3)) {
    return group.order(logService, encodeAppend([drawLog(prng)], [drawContent(prng)], null), true);
  }
  if (prng.chance(0.05)) return group.order(logService, encodeDeleteLog(drawLog(prng)), false);
  const [key, move] = [prng.pick(keys), { from: "c", to: null, number: 1, attempt: 1 }];
  const bytes = prng.pick([
    () => kvCommand.encodePutFor(key, "text/plain", drawContent(prng).bytes, "always", 3),
    () => kvCommand.encodeDelete(key, "always"),
    () => kvCommand.encodeErase([{ from: key, to: null }]),
    () => kvCommand.encodeExpire(2 ** 40),
    () => kvCommand.encodeExpire(2 ** 40),
    () => encodeConcurrentStep(prng.pick([opHandOver, opReclaim, opReclaim]), move, 0),
  ])();
  group.order(kvService, bytes, false);
}

/** Everything that begins or ends a lease. */
function orderOnJobs(prng: Prng, group: Group): void {
  const open = [...group.queues.consumer("l", "w")?.open ?? []];
  const [offset, { lease }] = open.length === 0 ? [0, { lease: 0 }] : prng.pick(open);
  const [head, id] = [{ number: 0, group: 1, key: "l" }, prng.pick(keys)];
  if (prng.chance(0.65)) {
    const done: Operation = {
      ...head,
      kind: "done",
      consumer: "w",
      offset,
      lease,
      failures: prng.pick(["", "", "f"]),
    };
    const enqueue: Operation = {
      ...head,
      kind: "enqueue",
      content: drawContent(prng),
      timing: { micros: 0, due: 0, id },
    };
    const operation = prng.pick<Operation>([done, done, done, enqueue, enqueue, {
      ...head,
      kind: "cancel",
      id,
    }]);
    return group.order(txnService, encodeTxn([operation]), prng.chance(0.8));
  }
  const kind = prng.pick(["done", "retry", "extend", "release"] as const);
  const bytes = prng.chance(0.05)
    ? queue.encodeSeek("l", "w", { offset: 0 }, [])
    : prng.chance(0.6)
    ? queue.encodeTake("l", "w", { limit: 3, leaseMicros: prng.pick([8, 60]), triesMax: 0 })
    : queue.encodeSettle("l", "w", "", [
      kind === "done" || kind === "release" ? { kind, offset, lease } : { kind, offset, lease, micros: 1 },
    ]);
  group.order(queueService, bytes, false);
}

slow.test("a certain vote is the vote after the earlier decisions, whichever they are", () => {
  const early = { yes: 0, no: 0 };
  for (let seed = 1; seed <= 120; seed++) {
    const [prng, group] = [new Prng(seed), new Group(seed % 2 === 0)];
    const { parking } = group;
    const certain = new Map<number, CertainVote>();
    for (let step = 0; step < 200 || !parking.isEmpty; step++) {
      const open = [...parking.all].filter(({ participants, outcome }) =>
        participants.length > 0 && outcome === null
      );
      for (const parked of open) {
        const vote = parking.certainVotes.of(parked);
        if (vote === null || certain.has(parked.position.major)) continue;
        certain.set(parked.position.major, vote);
        if (parked.vote === null) early[vote.isYes ? "yes" : "no"]++;
      }
      if (step < 200 && prng.int(8) >= open.length) {
        if (seed > 60) orderOnJobs(prng, group);
        else orderAny(prng, group, seed > 40);
        continue;
      }
      const parked = prng.pick(open.filter(({ position }) => certain.has(position.major)));
      if (parked.decision !== null) group.resolve(parked, parked.decision);
      else parking.decide(parked, certain.get(parked.position.major)!.isYes && prng.chance(0.7), false);
    }
    const told = (votes: Map<number, CertainVote>) =>
      [...certain.keys()].map((major) => [major, votes.get(major)?.isYes, votes.get(major)?.reads?.bytes]);
    expect(told(certain), `seed ${seed}`).toEqual(told(group.votes));
  }
  expect(Math.min(early.yes, early.no)).toBeGreaterThan(100);
});

test("the vote on a range deletion has no draft for each key, and later votes still see it", () => {
  const group = new Group();
  const put = (key: string): Uint8Array => kvCommand.encodePutFor(key, "", new Uint8Array(1), "always", 1e6);
  for (const key of keys) group.order(kvService, put(key), false);
  const erase = (to: string, number: number): Operation => ({
    kind: "erase",
    number,
    group: 1,
    key: "a",
    to,
  });
  group.order(txnService, encodeTxn(["b", "c"].map(erase)), true);
  group.order(
    txnService,
    encodeTxn(keys.map((key, number) => ({ kind: "delete", number, group: 1, key }))),
    true,
  );
  const [first, second] = group.parking.all;
  expect(first!.vote).toMatchObject({ changes: [], result: { done: [{ deleted: 1 }, { deleted: 1 }] } });
  group.parking.decide(first!, true, false);
  expect(second!.vote!.result).toMatchObject({ done: [false, false, true].map((existed) => ({ existed })) });
});
