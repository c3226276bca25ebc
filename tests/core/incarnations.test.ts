/** Duplicate nodes are distinguished from restarts. */
import { expect, test } from "bun:test";
import type { Input, JournalRecord } from "../../core/effects.ts";
import { ballotRound, type NodeId } from "../../core/ids.ts";
import { Incarnations } from "../../core/incarnations.ts";
import { defaultLimits } from "../../core/limits.ts";
import type { Message } from "../../core/message.ts";
import { CoreNode } from "../../core/node.ts";
import { parseTopology } from "../../core/topology.ts";

const topology = parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) });

interface Process {
  readonly id: NodeId;
  readonly core: CoreNode;
  readonly journal: JournalRecord[];
  records: number;
  wakeAt: number;
  /** No peer connects to it: it sends, but receives nothing. */
  readonly isHidden: boolean;
}

/** Processes by node id, with 1 ms between any two. */
class Stage {
  now = 1_000;
  processes: Process[] = [];
  /** By arrival time. */
  #flight: { readonly at: number; readonly from: Process; readonly to: NodeId; readonly message: Message }[] =
    [];
  /** Heartbeats of a process that arrive so much later. */
  readonly late = new Map<Process, number>();
  #incarnations = 0;
  skippedRounds = 0;

  start(id: NodeId, journal: readonly JournalRecord[] = [], isHidden = false): Process {
    const incarnation = ++this.#incarnations;
    const core = new CoreNode({
      id,
      topology,
      limits: defaultLimits,
      durability: "sync",
      seed: incarnation,
      incarnation,
      skippedRounds: this.skippedRounds,
    });
    for (const record of journal) core.restore(record);
    const process = { id, core, journal: [...journal], records: 0, wakeAt: 0, isHidden };
    this.processes.push(process);
    return process;
  }

  end(process: Process): void {
    this.processes = this.processes.filter((one) => one !== process);
  }

  run(ms: number): void {
    for (const end = this.now + ms; this.now < end; this.now++) {
      const due = this.#flight.filter(({ at }) => at <= this.now);
      this.#flight = this.#flight.filter(({ at }) => at > this.now);
      for (const process of this.processes) {
        const inputs: Input[] = due.filter(({ from, to }) =>
          to === process.id && from !== process && !process.isHidden
        )
          .map(({ from, message }) => ({ kind: "receive", from: from.id, message }));
        if (inputs.length > 0 || process.wakeAt <= this.now) {
          this.#turn(process, [...inputs, { kind: "wake" }]);
        }
      }
    }
  }

  #turn(process: Process, inputs: readonly Input[]): void {
    for (const input of inputs) process.core.step(input, { mono: this.now, wall: this.now * 1_000 });
    const effects = process.core.drain();
    process.wakeAt = effects.wakeAt;
    const lateMs = this.late.get(process) ?? 0;
    for (const { to, message } of [...effects.send, ...effects.sendAfterPersist]) {
      for (const node of to) {
        this.#flight.push({ at: this.now + 1 + lateMs, from: process, to: node, message });
      }
    }
    process.journal.push(...effects.records);
    process.records += effects.records.length;
    if (effects.records.length > 0) this.#turn(process, [{ kind: "persisted", upTo: process.records }]);
  }
}

/** The peers that it considers duplicates. */
function doubled({ core }: Process): NodeId[] {
  return core.view().peers.filter(({ isDuplicate }) => isDuplicate).map(({ node }) => node);
}

function calm(): { readonly stage: Stage; readonly n1: Process; readonly n2: Process } {
  const stage = new Stage();
  const n1 = stage.start(1);
  const n2 = stage.start(2);
  stage.start(3);
  stage.run(1_000);
  expect(n1.core.view().groups[0]!.coordinates).not.toBe(0);
  return { stage, n1, n2 };
}

test("a node that restarts quickly and often is not a duplicate", () => {
  const { stage, n1, n2 } = calm();
  let process = n2;
  for (let incarnation = 0; incarnation < 12; incarnation++) {
    stage.end(process);
    process = stage.start(2, process.journal);
    for (let ms = 0; ms < 30; ms++) {
      stage.run(1);
      expect(doubled(n1)).toEqual([]);
    }
  }
  stage.run(1_000);
  expect(process.core.view().groups[0]).toMatchObject({ voting: true, coordinator: 1 });
});

test("messages of the previous incarnation arrive long after those of the next one", () => {
  const { stage, n1, n2 } = calm();
  stage.late.set(n2, 700);
  stage.run(500);
  stage.end(n2);
  const next = stage.start(2, n2.journal);
  for (let ms = 0; ms < 2_000; ms++) {
    stage.run(1);
    expect(doubled(n1)).toEqual([]);
  }
  expect(next.core.view().isDuplicate).toBe(false);
  expect(next.core.view().groups[0]).toMatchObject({ voting: true, coordinator: 1 });
});

test("a delayed heartbeat of an incarnation that n1 has never seen does not hide the running one", () => {
  const { stage, n1, n2 } = calm();
  stage.late.set(n2, 900);
  stage.run(300);
  stage.end(n2);
  stage.end(n1);
  const again = stage.start(1, n1.journal);
  stage.start(2, n2.journal);
  for (let ms = 0; ms < 2_500; ms++) {
    stage.run(1);
    expect(doubled(again)).toEqual([]);
  }
  expect(again.core.view().peers[0]).toMatchObject({ node: 2, suspected: false });
});

test("two nodes that restart together recognize each other, each after a delayed heartbeat of the other's previous incarnation", () => {
  const { stage, n1, n2 } = calm();
  for (const process of [n1, n2]) stage.late.set(process, 600);
  stage.run(400);
  for (const process of [n1, n2]) stage.end(process);
  const again = [stage.start(1, n1.journal), stage.start(2, n2.journal)];
  stage.run(3_000);
  for (const process of again) {
    expect(process.core.view().peers.map(({ suspected }) => suspected)).toEqual([false, false]);
    expect(doubled(process)).toEqual([]);
  }
});

test("two concurrent copies are reported as duplicates, and both are ignored until one stops", () => {
  const { stage, n1, n2 } = calm();
  const copy = stage.start(2, n2.journal);
  stage.run(1_500);
  expect(doubled(n1)).toEqual([2]);
  expect([n2.core.view().isDuplicate, copy.core.view().isDuplicate]).toEqual([true, true]);
  // The group continues with the two others.
  const decided = () => n1.core.view().groups[0]!.decided;
  const before = decided();
  n1.core.step({ kind: "propose", ticket: 1, group: 1, payload: new Uint8Array(8) }, {
    mono: stage.now,
    wall: stage.now * 1_000,
  });
  stage.run(300);
  expect(decided()).toBe(before + 1);
  stage.end(copy);
  stage.run(15_000);
  expect(doubled(n1)).toEqual([]);
  expect(n2.core.view().isDuplicate).toBe(false);
  expect(n2.core.view().groups[0]).toMatchObject({ voting: true, last: before + 1 });
});

test("a copy that no node connects to does not take the place of the original", () => {
  const { stage, n1, n2 } = calm();
  stage.start(2, n2.journal, true);
  stage.run(3_000);
  expect(n1.core.view().peers[0]).toMatchObject({ node: 2, suspected: false });
  expect(n2.core.view().groups[0]).toMatchObject({ voting: true, coordinator: 1 });
});

test("a quorum whose disks have lost a ballot does not begin the same one again", () => {
  const begun = [7, 30].map((skippedRounds) => {
    const stage = new Stage();
    stage.skippedRounds = skippedRounds;
    const nodes = ([1, 2, 3] as const).map((id) => stage.start(id));
    stage.run(3_000);
    const ballots = new Set(nodes.map(({ core }) => core.view().groups[0]!.logBallot));
    expect(ballots.size).toBe(1);
    return ballotRound([...ballots][0]!);
  });
  // Only the first ballot of an incarnation skips rounds; later ones are consecutive.
  expect(begun).toEqual([8, 31]);
});

test("a rebase drops no incarnation that an unknown epoch may name, and later all but the last 1 024", () => {
  const range = (from: number, length: number) => Array.from({ length }, (_, index) => from + index);
  const [restarts, named] = [range(1, 1_500), range(10_000, 2_000)];
  const incarnations = new Incarnations(5_000);
  incarnations.note({ record: () => 1 } as never);
  for (const incarnation of [...restarts, ...named]) incarnations.remember(incarnation);
  const kept = (minute: number, isCaughtUp: boolean, wanted: object | null = null) => {
    const group = {
      epochs: { wanted },
      lag: { isCaughtUp },
      shape: {},
      rejoining: { keptIncarnations: [1, ...named] },
    };
    return incarnations.records([group as never], minute * 60_000).map((record) =>
      record.kind === "life" && record.incarnation
    );
  };
  const all = [...restarts, ...named, 5_000];
  for (const minute of [0, 1]) expect(kept(minute, false)).toEqual(all);
  for (const minute of [2, 3]) expect(kept(minute, true, { number: 1 })).toEqual(all);
  expect(kept(4, true)).toEqual(all);
  expect(kept(5, true)).toEqual([1, ...restarts.slice(-1_024), ...named, 5_000]);
});
