/** The stored forms of prepared commands and of the arbiter keep their bytes and their meaning. tests/data/parts_7.json has the bytes. */
import { expect, test } from "bun:test";
import { start } from "../../core/position.ts";
import { Arbiter, encodeLogged, encodeProposals } from "../../services/machines/arbiter.ts";
import { headerBytes, preparesBit, stamp, txnService } from "../../services/machines/command.ts";
import {
  encodeRecovered,
  encodeResolve,
  endings,
  readResolve,
} from "../../services/machines/parking/command.ts";
import { Commits } from "../../services/machines/parking/commits.ts";
import { readParked, type Taken } from "../../services/machines/parking/parked.ts";
import { parkingItems, parkingLoader } from "../../services/machines/parking/snapshot.ts";
import { Assembler, type Loader } from "../../services/machines/restore.ts";
import { Chunker, type Items } from "../../services/machines/snapshot.ts";
import { Reader } from "../../services/memory/bytes.ts";
import written from "../data/parts_7.json";

const id = (offset: number) => ({
  position: { major: 1_798_000_000_000_000 + offset, group: 2, minor: 0 },
  origin: 3 * 2 ** 32 + 77,
});
const bodyOf = (bytes: Uint8Array) => new Reader().reset(bytes, headerBytes);

/** Asserts that the fixture has these bytes, and returns them. */
function stored(name: keyof typeof written, bytes: Uint8Array): Uint8Array {
  expect(bytes.toHex()).toBe(written[name]);
  return Uint8Array.fromHex(written[name]);
}

function load(name: keyof typeof written, items: Items, loader: Loader): void {
  const assembler = new Assembler(loader);
  assembler.add(stored(name, new Chunker(items).next(1 << 16)!));
  assembler.check();
  loader.finish();
}

test("steps and a recovery in a log", () => {
  const steps = [
    { kind: "prepare", result: "abort" },
    { kind: "prepare", result: "commit" },
    { kind: "fence" },
    { kind: "renounce", without: [3, 4] },
    ...endings.map((ending, distrust) => ({ kind: "end", ending, distrust } as const)),
  ] as const;
  const resolve = { decisions: steps.map((step, at) => ({ ...id(at), step })), progress: [] };
  expect(readResolve(bodyOf(stored("steps", encodeResolve(resolve))))).toEqual(resolve);
  expect(readResolve(bodyOf(stored("recovered", encodeRecovered(2))))).toEqual({ recovered: 2 });
});

test("the steps of a batch in a log", () => {
  const [commit, abort] = [{ kind: "prepare", result: "commit" }, {
    kind: "prepare",
    result: "abort",
  }] as const;
  const steps = [commit, commit, commit, abort, commit, commit, { kind: "end", ending: "commit" }] as const;
  const decisions = [0, 1, 2, 3, 4, 6, 7].map((offset, at) => ({ ...id(offset), step: steps[at]! }));
  const bytes = encodeResolve({
    decisions: decisions.map((one) => ({ ...one, prepares: true })),
    progress: [],
  });
  expect(readResolve(bodyOf(stored("runs", bytes)))).toEqual({ decisions, progress: [] });
  // A replica of 0.5.0 reads no runs.
  expect(encodeResolve({ decisions, progress: [] }).length - bytes.length).toBe(2 * 18 - 2);
});

test("a checkpoint with stages and a recovery", () => {
  const bytes = stamp(new Uint8Array(10), txnService, 9 + preparesBit);
  const parked = ([
    { phase: "open", result: "commit", without: [] },
    { phase: "fenced", result: null, without: [] },
    { phase: "renounced", result: "abort", without: [3] },
    { phase: "lost", result: "commit", without: [] },
  ] as const).map((stage, at): Taken => (
    { ...id(at), bytes, participants: [1, 2, 3], isShared: false, isDelegated: true, outcome: null, stage }
  ));
  const commits = Object.assign(new Commits(), { recoveredAt: id(5).position });
  let restored: unknown;
  const loader = parkingLoader(id(6).position, (parked, { recoveredAt }) => restored = [parked, recoveredAt]);
  load("parking", parkingItems(parked, commits), loader);
  expect(restored).toEqual([parked, id(5).position]);
  expect(readParked(parked[2]!, null, new Reader())).toMatchObject({
    request: 9,
    prepares: true,
    stage: parked[2]!.stage,
  });
});

test("the arbiter's commands and checkpoint", () => {
  const [arbiter, restored] = [new Arbiter(() => start), new Arbiter(() => start)];
  const proposals = endings.map((ending, at) => ({
    ...id(at),
    service: txnService,
    ending,
    participants: [1, 2],
  }));
  arbiter.apply(start, bodyOf(stored("proposals", encodeProposals(proposals))));
  arbiter.apply(start, bodyOf(stored("logged", encodeLogged(1, [id(1)]))));
  load("arbiter", arbiter.snapshot(), restored.restore());
  expect([...restored.records.values()]).toEqual(proposals.with(1, { ...proposals[1]!, participants: [2] }));
});
