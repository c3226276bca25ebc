/** The steps of a log move in one group's machines, in orders that a running cluster rarely produces. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { type Position, start } from "../../../core/position.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { AdoptedRecords } from "../../../services/machines/idempotency/adopted.ts";
import { Catalog } from "../../../services/machines/log/catalog.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import * as command from "../../../services/machines/log/move_command.ts";
import { LogMoves } from "../../../services/machines/log/moves.ts";
import { Retentions } from "../../../services/machines/log/retentions.ts";
import { timeOfMajor } from "../../../services/machines/log/time.ts";
import { logClaim } from "../../../services/machines/parking/claims.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { RowCopy } from "../../../services/machines/queue/row_copy.ts";
import { tableOf } from "../../../services/machines/queue/tables.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { Chunker, type Items } from "../../../services/machines/snapshot.ts";
import { Reader } from "../../../services/memory/bytes.ts";

const logs = [{ name: "jobs", moves: 0 }];
const at = (major: number): Position => ({ major, group: 2, minor: 0 });
const body = (bytes: Uint8Array): Reader => new Reader().reset(bytes, headerBytes);
const encode = (op: number, step: Partial<command.Step> = {}, items: Uint8Array[] = []): Uint8Array =>
  command.encodeStep(op, { number: 1, settled: 0, epoch: 0, other: 1, after: start, logs, ...step }, items);
const records = (offset: number, ...texts: string[]): Uint8Array =>
  command.recordsItem(
    "jobs",
    0,
    texts.map((text, index) => ({
      offset: offset + index,
      position: at(offset + index + 1),
      appendedAtMs: timeOfMajor(offset + index + 1),
      type: "",
      bytes: new TextEncoder().encode(text),
    })),
  );

class Group {
  readonly logs = new LogMachine(2);
  readonly queues = new QueueMachine(this.logs);
  readonly retentions = new Retentions(this.logs);
  readonly moves = new LogMoves({ ...this, adopted: new AdoptedRecords(10) });
  #major = 100;

  apply(bytes: Uint8Array): string {
    return this.moves.apply(at(++this.#major), body(bytes)).kind;
  }

  step(...args: Parameters<typeof encode>): string {
    return this.apply(encode(...args));
  }

  get texts(): string {
    const all = this.logs.read("jobs", 0, 99, 99) as { bytes: Uint8Array }[];
    return all.map(({ bytes }) => new TextDecoder().decode(bytes)).join("");
  }
}

test("copies may overlap, repeat and arrive out of order", () => {
  const target = new Group();
  target.step(command.opOpen);
  for (const item of [records(2, "c"), records(0, "a", "b"), records(1, "b", "c"), records(0, "a")]) {
    target.step(command.opCopy, {}, [item]);
  }
  expect([target.texts, target.logs.refusal("jobs")]).toEqual(["abc", { kind: "moved" }]);
});

test("a draft of a queue's rows neither replaces the final ones nor outlasts the move", async () => {
  const [{ rows }, table] = [new Group().queues, tableOf("jobs", "offsets")];
  const itemsOf = (kind: "draft" | "rows", offset: number): Promise<Uint8Array[]> => {
    rows.set(table, "id", [offset]);
    return Array.fromAsync(
      new RowCopy("jobs").pieces(rows, true),
      (piece) => command.queueItem("jobs", piece, kind),
    );
  };
  const [draft, final] = [await itemsOf("draft", 1), await itemsOf("rows", 2)];
  const after = (...copies: Uint8Array[][]): number | undefined => {
    const target = new Group();
    target.step(command.opOpen);
    for (const items of copies) expect(target.step(command.opCopy, {}, items)).toBe("copies");
    target.step(command.opOwn);
    return target.queues.rows.get(table, "id")?.numbers[0];
  };
  expect([after(draft, final), after(final, draft), after(draft)]).toEqual([2, 2, undefined]);
});

test("the target waits until its position has passed that of the source", () => {
  const target = new Group();
  target.step(command.opOpen);
  const own = (): string => target.step(command.opOwn, { after: at(103) });
  expect([own(), own(), own(), own()]).toEqual(["early", "early", "applied", "over"]);
});

test("after a recovery of the source, copies from its lost history are dropped", () => {
  const target = new Group();
  target.step(command.opOpen);
  target.step(command.opCopy, {}, [records(0, "a", "lost")]);
  target.step(command.opOpen, { epoch: 1 });
  expect([command.opOpen, command.opCopy, command.opOwn].map((op) => target.step(op))).toEqual(
    Array(3).fill("conflict"),
  );
  target.step(command.opCopy, { epoch: 1 }, [records(0, "a", "b")]);
  expect(target.texts).toBe("ab");
});

test("a log is in one batch at a time, and the first selection of a move is final", () => {
  const source = new Group();
  const select = (step: Partial<command.Step>): string => source.step(command.opSelect, step);
  expect([select({}), select({ number: 2 }), select({ number: 3, logs: [] })]).toEqual([
    "batch",
    "conflict",
    "over",
  ]);
  source.step(command.opCancel);
  expect([select({ number: 3 }), source.step(command.opHandOver), select({ number: 2 })]).toEqual([
    "over",
    "over",
    "batch",
  ]);
});

test("steps that change who serves a log wait for parked commands, and a cancel does not", () => {
  const claims = (op: number) => new Group().moves.claims(start, body(encode(op)));
  for (const op of [command.opHandOver, command.opOwn, command.opClear, command.opReclaim]) {
    expect(claims(op)).toEqual([logClaim("jobs", true)]);
  }
  expect(claims(command.opCancel)).toEqual([]);
});

/** Stored commands, and the checkpoint sections that they lead to. */
const fixture = JSON.parse(
  readFileSync(new URL("../../data/log_moves_1.json", import.meta.url), "utf8"),
) as Record<"steps" | "catalog" | "sections", string[]>;
const fromText = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, "base64"));
const toText = (bytes: Uint8Array): string => Buffer.from(bytes).toString("base64");
const sectionOf = (items: Items): string => toText(new Chunker(items).next(1 << 16)!);

test("the stored form of steps and checkpoints stays readable", () => {
  const [group, catalog] = [new Group(), new Catalog()];
  for (const step of fixture.steps) expect(group.apply(fromText(step))).not.toBe("bad-request");
  for (const one of fixture.catalog) catalog.apply(start, body(fromText(one)));
  expect([group.texts, [...group.queues.of("jobs").keys()], group.retentions.all.get("jobs")])
    .toEqual(["ab", ["worker"], { records: 5 }]);
  expect([sectionOf(group.moves.snapshot()), sectionOf(catalog.snapshot())]).toEqual(fixture.sections);
  const restored = [new Group().moves, new Catalog()] as const;
  restored.forEach((machine, index) => {
    const loader = machine.restore();
    new Assembler(loader).add(fromText(fixture.sections[index]!));
    loader.finish();
  });
  expect(["jobs", "other"].map((name) => restored[0].holding(name)?.data)).toEqual(["live", "handed-over"]);
  expect(restored[1].find("jobs")).toEqual({ name: "jobs", home: 2, moved: { origin: 1, count: 1 } });
});

test("the stored form of assign ends a move, and keeps or deletes the copy", () => {
  for (const [other, data, texts] of [[0, "live", "a"], [3, "none", ""]] as const) {
    const hex = "00".repeat(headerBytes) + `0c07000000${"00".repeat(8)}0${other}00${"00".repeat(10)}` +
      "0100046a6f627302000000";
    const step = { number: 7, other, logs: [{ name: "jobs", moves: 2 }] };
    expect(Buffer.from(encode(command.opAssign, step)).toString("hex")).toBe(hex);
    const group = new Group();
    group.step(command.opOpen);
    group.step(command.opCopy, {}, [records(0, "a")]);
    group.apply(Buffer.from(hex, "hex"));
    expect([group.moves.holding("jobs"), group.texts, group.step(command.opOwn)]).toMatchObject([
      { data, moves: 2 },
      texts,
      "over",
    ]);
  }
});

test("a step that is cut short or damaged never throws", () => {
  const copy = fromText(fixture.steps[1]!);
  for (let index = headerBytes; index < copy.length; index++) {
    const target = new Group();
    target.step(command.opOpen);
    expect(target.apply(copy.subarray(0, index))).toMatch(/^(bad-request|copies)$/);
    target.apply(copy.with(index, copy[index]! ^ 0x81));
  }
});

test("so do the drafts and final rows of a queue, and the seal", () => {
  const { steps, section } = JSON.parse(
    readFileSync(new URL("../../data/log_move_rows_5.json", import.meta.url), "utf8"),
  );
  const group = new Group();
  const offsets = steps.map((step: string) => {
    group.apply(fromText(step));
    return group.queues.rows.get(tableOf("jobs", "offsets"), "id")?.numbers[0];
  });
  expect([offsets, sectionOf(group.moves.snapshot())]).toEqual([[undefined, 1, 2], section]);
});
