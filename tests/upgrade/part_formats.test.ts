/** The formats of voted and delegated commands keep their bytes and their meaning. tests/data/parts_*.json have the bytes. */
import { expect, test } from "bun:test";
import { packMultiGroup, readMultiGroup } from "../../core/multi_group.ts";
import { PeerCodec } from "../../services/call/peers/codec.ts";
import { headerBytes } from "../../services/machines/command.ts";
import { encodeAppendPart } from "../../services/machines/log/command.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { encodeResolve, readResolve } from "../../services/machines/parking/command.ts";
import { Commits } from "../../services/machines/parking/commits.ts";
import type { Taken } from "../../services/machines/parking/parked.ts";
import { parkingItems, parkingLoader } from "../../services/machines/parking/snapshot.ts";
import { Assembler } from "../../services/machines/restore.ts";
import { Chunker } from "../../services/machines/snapshot.ts";
import { encodeTxn, readTxn } from "../../services/machines/txn/command.ts";
import { Reader } from "../../services/memory/bytes.ts";
import * as notes from "../../services/commit/notes.ts";
import { decodeNote, encodeNote, type Note } from "../../services/commit/vote_notes.ts";
import ofLevel2 from "../data/parts_2.json";
import ofLevel6 from "../data/parts_6.json";

const written = { ...ofLevel2, ...ofLevel6 };
const origin = 3 * 2 ** 32 + 77;
const id = (offset: number) => ({
  position: { major: 1_798_000_000_000_000 + offset, group: 2, minor: 0 },
  origin,
});
const command = Uint8Array.of(2, 9, 0, 0, 0, 0, 0, 1, 2, 3);

/** Asserts that the fixture has these bytes, and returns them. */
function stored(name: keyof typeof written, bytes: Uint8Array): Uint8Array {
  expect(Buffer.from(bytes).toString("hex")).toBe(written[name]);
  return new Uint8Array(Buffer.from(written[name], "hex"));
}

test("decisions in a log: commit, abort and void", () => {
  const resolve = {
    decisions: [
      { ...id(1), step: { kind: "end", ending: "commit" } },
      { ...id(2), step: { kind: "end", ending: "abort" } },
      { ...id(3), step: { kind: "end", ending: "void" } },
    ],
    progress: [],
  } as const;
  expect(readResolve(new Reader().reset(stored("resolve", encodeResolve(resolve)), headerBytes))).toEqual(
    resolve,
  );
});

test("a checkpoint with a void attempt, a delegated command and a kept abort", () => {
  const common = { bytes: command, participants: [1, 2], isShared: false };
  const parked: Taken[] = [
    { ...id(3), ...common, isDelegated: false, outcome: "void" },
    { ...id(4), ...common, isDelegated: true, outcome: null },
  ];
  const commits = new Commits();
  for (const isAbort of [false, true]) {
    commits.add({ ...id(isAbort ? 2 : 1), service: 4, others: [2], isAbort });
  }
  let restored: unknown;
  const loader = parkingLoader(id(5).position, (parked, { all }) => restored = [parked, all]);
  const assembler = new Assembler(loader);
  assembler.add(stored("parking", new Chunker(parkingItems(parked, commits)).next(1 << 16)!));
  assembler.check();
  loader.finish();
  expect(restored).toEqual([parked, commits.all]);
});

const fence = { group: 2, rank: 7, isClosed: true };

test.each(
  [
    ["withdrawal", {
      decisions: [{ ...id(1), step: { kind: "withdraw", blockedBy: [2, 3] } }],
      progress: [],
    }],
    ["fence", { decisions: [], progress: [], fence }],
  ] as const,
)("a %s in a log", (name, resolve) => {
  const bytes = stored(name, encodeResolve(resolve));
  expect(readResolve(new Reader().reset(bytes, headerBytes))).toEqual(resolve);
});

test("a part whose transaction has a range elsewhere", () => {
  const operations = [{ kind: "delete", number: 0, group: 2, key: "k" }] as const;
  const bytes = stored("rangeElsewhere", encodeTxn(operations, true));
  const read = readTxn(new Reader().reset(bytes, headerBytes))!;
  expect([[...read], read.hasRangeElsewhere]).toEqual([[...operations], true]);
});

test("a checkpoint with a fence, and one that is lifted", () => {
  const commits = new Commits();
  const fences = [fence, { group: 3, rank: 9, isClosed: false }];
  for (const one of fences) commits.addFence(one);
  let restored: unknown;
  const loader = parkingLoader(id(5).position, (_, { fences }) => restored = fences);
  const assembler = new Assembler(loader);
  assembler.add(stored("fences", new Chunker(parkingItems([], commits)).next(1 << 16)!));
  assembler.check();
  loader.finish();
  expect(restored).toEqual(fences);
});

test("a delegated batch", () => {
  const at = id(1).position.major;
  const bytes = stored(
    "batch",
    packMultiGroup({
      at,
      parts: [1, 2].map((group) => ({ group, sequence: 5 })),
      hasCommitVotes: true,
      delegatedBy: origin,
    }, [command]),
  );
  const parts = [{ group: 1, sequence: 5 }, { group: 2, sequence: 5 }];
  expect(readMultiGroup(bytes)).toEqual({ at, parts, hasCommitVotes: true, delegatedBy: origin });
});

test("one group's part of an append", () => {
  const logs = [{ name: "far", home: 2 }, { name: "near", home: 1 }, { name: "farther", home: 3 }];
  const bytes = stored(
    "append",
    encodeAppendPart(logs, [{ type: "text/plain", bytes: Uint8Array.of(65) }], 1),
  );
  const machine = new LogMachine(1);
  expect(machine.commit(id(1).position, new Reader().reset(bytes, headerBytes)))
    .toMatchObject({ kind: "appended", parts: [{ first: 0, next: 1 }] });
  expect([...machine.names()]).toEqual(["near"]);
});

test("notes about progress", () => {
  const between = { asker: 1, group: 2 };
  const notes = {
    progressQuery: { kind: "progress-query", ...between, service: 4 },
    progress: {
      kind: "progress",
      ...between,
      progress: { group: 2, service: 4, upTo: id(3).position, open: [id(2).position] },
    },
  } as const satisfies Record<string, Note>;
  for (const [name, note] of Object.entries(notes)) {
    const bytes = stored(name as keyof typeof notes, encodeNote(note));
    expect(decodeNote(bytes)).toEqual(note);
  }
});

test("the notes that 0.2.0 sends below level 3 are not mistaken for others", () => {
  for (const name of ["votes", "frontierQuery", "frontier"] as const) {
    expect(decodeNote(Buffer.from(written[name], "hex"))).toBeNull();
  }
});

test("a note with a part", () => {
  const codec = new PeerCodec([]);
  const { major: at } = id(1).position;
  const part: notes.Message = {
    kind: "part",
    group: 1,
    sentMs: 1.5,
    service: 2,
    groups: [1, 2],
    at,
    payloads: [command],
  };
  const head = { from: origin, to: 2 ** 32 + 5, clock: at - 1 };
  const bytes = stored("part", notes.encodeNote(head, [codec.encode(part)]));
  const { messages, ...read } = notes.decodeNote(bytes)!;
  expect([read, messages.map((message) => codec.decode(message))]).toEqual([head, [part]]);
  expect(notes.decodeNote(bytes.subarray(0, -1))).toBeNull();
});
