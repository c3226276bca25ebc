/** The steps of key moves in one machine: pages of copies, and the record of many moves. */
import { expect, test } from "bun:test";
import { type Position, start } from "../../../core/position.ts";
import type { Context } from "../../../services/call/context.ts";
import { needsTrace, traceMoves } from "../../../services/kv/moved_past.ts";
import { OwnedKeys } from "../../../services/kv/owned_keys.ts";
import { headerBytes, kvService } from "../../../services/machines/command.ts";
import { returnsMax } from "../../../services/machines/kv/arrivals.ts";
import { KvMachine, type KvPage } from "../../../services/machines/kv/machine.ts";
import {
  type Copy,
  encodeAdoptPage,
  encodeConcurrentStep,
  encodeStep,
  type Move,
  opHandOver,
  opOpen,
  opOwn,
} from "../../../services/machines/kv/moves.ts";
import { itemBytesMax } from "../../../services/machines/restore.ts";
import { slow } from "../../harness/slow.ts";
import { drained, Holder } from "./store/kit.ts";

const fixture = await Bun.file(new URL("../../data/adopt_page_4.bin", import.meta.url)).bytes();
const source = 2;
const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const moveOf = (number: number, name = "g"): Move => ({
  from: `${name}/`,
  to: `${name}0`,
  number,
  attempt: 7,
});
const copyOf = (key: string, major: number, text: string | null, deadline: number | null = null): Copy => ({
  key,
  version: at(major),
  content: text === null ? null : { type: "text/x-test", bytes: new TextEncoder().encode(text) },
  deadline,
});

class Group extends Holder<KvMachine> {
  major = 100;

  constructor() {
    super(kvService, (files) => new KvMachine(undefined, files));
  }

  step(command: Uint8Array) {
    return this.apply(at(++this.major), command, true);
  }

  open(move: Move) {
    return this.step(encodeConcurrentStep(opOpen, move, 0, source));
  }

  receive(move: Move): void {
    this.open(move);
    this.step(encodeStep(opOwn, move));
  }

  handOver(move: Move): void {
    this.step(encodeConcurrentStep(opHandOver, move, 0, 1));
  }

  get entries(): unknown[] {
    const all = { from: "", to: null, reverse: false, keysOnly: false, limit: 100, bytes: Infinity };
    return (this.machine.scan(all) as KvPage).entries.map((
      { key, version, type, bytes, deadline = null },
    ) => ({ key, version, content: { type, bytes }, deadline }));
  }
}

test("a page is applied in order, and a newer entry wins", () => {
  const [group, move] = [new Group(), moveOf(1)];
  expect(group.open(move)).toEqual({ kind: "moving", more: false, isVacant: true });
  const [kept, renewed] = [copyOf("g/a", 5, "new"), copyOf("g/c", 3, "", 9_000)];
  const page = [kept, copyOf("g/b", 1, "b"), copyOf("g/c", 3, "", 8_000), copyOf("g/b", 2, null), renewed];
  expect(encodeAdoptPage(move, page).subarray(headerBytes)).toEqual(fixture);
  group.step(encodeAdoptPage(move, page));
  group.step(encodeAdoptPage(move, [copyOf("g/a", 4, "old"), copyOf("g/c", 2, null)]));
  expect(group.entries).toEqual([kept, renewed]);
  expect(group.open(move)).toEqual({ kind: "moving", more: false });
});

test("a page changes nothing if it is early, malformed or of a superseded attempt", () => {
  const [group, move] = [new Group(), moveOf(1)];
  const first = copyOf("g/a", 1, "a");
  group.open(move);
  expect(group.step(encodeAdoptPage(move, [first, copyOf("g/b", 500, "b")]))).toEqual({ kind: "early" });
  expect(group.step(encodeAdoptPage(move, [first, copyOf("h", 1, "h")]))).toEqual({ kind: "bad-request" });
  const page = encodeAdoptPage(move, [first, copyOf("g/b", 1, "b", 9_000)]);
  for (let end = encodeAdoptPage(move, [first]).byteLength + 1; end < page.byteLength; end++) {
    expect(group.step(page.slice(0, end))).toEqual({ kind: "bad-request" });
  }
  group.open({ ...move, attempt: 8 });
  expect(group.step(page)).toEqual({ kind: "overtaken", isDone: false });
  expect(group.entries).toEqual([]);
});

test("the moves of other tenants do not end a tenant's history, and its own take bounded space", () => {
  const group = new Group();
  let number = 0;
  for (let n = 1_000; n < 2_000; n += 2) group.receive(moveOf(++number, `${n}`));
  for (let n = 0; n < 5 * returnsMax; n++) group.receive(moveOf(++number, "1500"));
  const sourcesOf = (name: string) =>
    group.machine.history.arrivals.after(start, [moveOf(0, name)]).map((one) => one.source);
  expect([sourcesOf("1000"), sourcesOf("1001")]).toEqual([[source], []]);
  expect(sourcesOf("1500")).toEqual([null, ...Array(returnsMax - 1).fill(source)]);
});

slow.test("a record of moves that exceeds the largest item survives a checkpoint", () => {
  const [group, restored] = [new Group(), new Group()];
  const name = (n: number) => `${n}`.padEnd(2_000, "-");
  for (let n = 1; n < 2_200; n += 2) {
    group.handOver(moveOf(n, name(n)));
    group.receive(moveOf(n + 1, name(n + 1)));
  }
  const stored = ({ machine }: Group) => [machine.moves.write(), machine.history.arrivals.write()!];
  for (const bytes of stored(group)) expect(bytes.byteLength).toBeGreaterThan(itemBytesMax);
  restored.restore(at(group.major), drained(group.snapshot(at(group.major)), 1 << 20), () => 100_000);
  expect(stored(restored).map((bytes) => Bun.hash(bytes))).toEqual(
    stored(group).map((bytes) => Bun.hash(bytes)),
  );
});

test("the stored ranges keep the order of their hand-overs, as earlier releases store them", () => {
  const group = new Group();
  for (const [number, name] of [[1, "x"], [2, "g"], [3, "a"], [1, "x"]] as const) {
    group.handOver(moveOf(number, name));
  }
  expect(group.machine.moves.last).toBe(3);
  group.receive(moveOf(4, "g/m"));
  expect(group.machine.moves.last).toBe(4);
  expect(new TextDecoder().decode(group.machine.moves.write())).toBe(JSON.stringify({
    coming: null,
    away: [["g/", "g/m/", 2], ["g/m0", "g0", 2], ["a/", "a0", 3], ["x/", "x0", 1]]
      .map(([from, to, number]) => ({ from, to, number, source: 1 })),
    attempt: 0,
    done: 0,
    finished: [{ from: "g/m/", to: "g/m0", number: 4 }],
  }));
});

test("a trace of former owners is outdated once a parked arrival is executed, also an earlier one", async () => {
  const group = new Group();
  const { machine } = group;
  const context = {
    replicas: { kv: () => ({ machine }) },
    anywhere: { formerParts: () => [] },
  } as unknown as Context;
  const owned = OwnedKeys.of(context, 1, { from: "", to: null })!;
  const parked = moveOf(1, "a");
  group.open(parked);
  const position = at(++group.major);
  group.receive(moveOf(2, "b"));
  const trace = await traceMoves(context, owned, at(1), undefined);
  expect(needsTrace(machine, owned, at(1), trace)).toBe(false);
  group.apply(position, encodeStep(opOwn, parked), true);
  expect(needsTrace(machine, owned, at(1), trace)).toBe(true);
});
