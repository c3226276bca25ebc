/** Moves that are cancelled or run concurrently, as the groups and their users see them. */
import { afterEach, expect, test } from "bun:test";
import { type KeyRange, replaceTopology } from "../../../core/topology.ts";
import { encodePut } from "../../../services/machines/kv/command.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import type { KeyMove } from "../../../services/move/keys/mover.ts";
import {
  clearedPerCommand,
  encodeConcurrentStep,
  encodeStep,
  type Move,
  opBegin,
  opCancel,
  opClear,
  opDiscard,
  opHandOver,
  opOpen,
  opOwn,
  opReclaim,
} from "../../../services/machines/kv/moves.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import type { Services } from "../../../services/services.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach, type ServicesCluster } from "../../harness/services_cluster.ts";
import { startThreeRegions } from "../../harness/three_regions.ts";
import { encodeAdopt } from "../../harness/older_formats.ts";

const cluster = closedAfterEach(afterEach);
const [eu, us, asia] = [1, 2, 3];
const never = new AbortController().signal;
const topology = {
  groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }, {
    name: "asia",
    keys: [],
  }],
};

/** Of the keys g… and h…. `isCommitted`: what the cluster responds after the last copy. */
function journey(number: number, target: number, isCommitted: boolean): KeyMove {
  const concurrent = { settled: 0, commit: () => Promise.resolve(isCommitted) };
  return { source: eu, target, from: "g", to: "i", number, attempt: 7, concurrent };
}

async function within<T>({ timers }: ServicesCluster, promise: Promise<T>): Promise<T> {
  let isOver = false;
  promise.finally(() => isOver = true).catch(() => {});
  while (!isOver) await timers.advance(5);
  return await promise;
}

function assign(
  { sequencer: { topology }, services }: ServicesCluster,
  keys: Record<number, KeyRange[]>,
): void {
  const groups = topology.groups.map((group) => ({ ...group, keys: keys[group.id] ?? group.keys }));
  replaceTopology(topology, { ...topology, groups });
  for (const each of services) each.remap();
}

const stored = (services: Services): number[] =>
  services.stats().replicas.flatMap(({ kv }) => kv?.entries ?? []);

async function backedUp(all: ServicesCluster): Promise<string[]> {
  const backup = await within(all, all.services[0]!.backup());
  const found: string[] = [];
  for await (const entries of backup.entries()) {
    found.push(...entries.map((one) => `${one.key}=${one.text()}`));
  }
  backup.close();
  expect(backup.keys).toBe(found.length);
  return found.sort();
}

test("after a cancel at the last moment, pending requests continue in the old group, and no copies remain", async () => {
  const all = cluster({ topology, nodes: 2 });
  const [a, b] = all.services as [Services, Services];
  await a.kv.put("g1", "old");
  const move = journey(1, asia, false);
  await within(all, a.moveKeys(move, never));
  const waiting = Promise.all([b.kv.put("g2", "new"), b.kv.get("g1"), b.txn().sum("h").commit()]);
  await all.timers.advance(50);
  expect(await backedUp(all)).toEqual(["g1=old"]);
  await within(all, a.reclaimKeys(move));
  const [put, got, counted] = await within(all, waiting);
  expect([put.ok, got!.text(), counted.ok]).toEqual([true, "old", true]);
  expect(await backedUp(all)).toEqual(["g1=old", "g2=new", "h=1"]);
  await within(all, a.discardKeys(move));
  // A node that does not know of the cancellation starts the move again.
  await within(all, b.moveKeys(journey(1, asia, true), never));
  await settled();
  expect(stored(a)).toEqual([3, 0, 0]);
  expect(a.digest()).toEqual(b.digest());
});

test("a watch of keys that were handed over continues after the cancel, like others", async () => {
  const all = cluster({ topology, nodes: 1 });
  const a = all.services[0]!;
  const [moved, other] = ["g", "f"].map((prefix) => a.kv.watch({ prefix })[Symbol.asyncIterator]());
  for (const watch of [moved!, other!]) {
    expect((await within(all, watch.next())).value.kind).toBe("caught-up");
  }
  await within(all, a.moveKeys(journey(1, asia, false), never));
  await within(all, a.reclaimKeys(journey(1, asia, false)));
  for (const key of ["f", "g"]) await a.kv.put(key, "new");
  for (const watch of [moved!, other!]) {
    expect((await within(all, watch.next())).value).toMatchObject({ kind: "put" });
  }
});

test("a backup has each key once while the copies of a cancelled move remain and the keys move elsewhere", async () => {
  const all = cluster({ topology, nodes: 1 });
  const a = all.services[0]!;
  await a.kv.put("g1", "first");
  await within(all, a.moveKeys(journey(1, asia, false), never));
  await within(all, a.reclaimKeys(journey(1, asia, false)));
  await within(all, a.moveKeys(journey(2, us, true), never));
  assign(all, {
    [eu]: [{ from: "", to: "g" }, { from: "i", to: "m" }],
    [us]: [{ from: "g", to: "i" }, { from: "m", to: null }],
  });
  await a.kv.put("g1", "second");
  expect(stored(a)).toEqual([1, 1, 1]);
  expect(await backedUp(all)).toEqual(["g1=second"]);
});

/** One group's machine, stepped by hand. */
class Group {
  readonly machine = new KvMachine();
  #major = 100;

  apply(bytes: Uint8Array) {
    return this.machine.apply(
      { major: ++this.#major, group: 1, minor: 0 },
      new Reader().reset(bytes, headerBytes),
      true,
    )!;
  }

  step(op: number, move: Move, settled = 0) {
    return this.apply(op >= opOpen ? encodeConcurrentStep(op, move, settled) : encodeStep(op, move));
  }

  adopt(move: Move, key: string) {
    const content = { type: "", bytes: new Uint8Array(1) };
    return this.apply(
      encodeAdopt(move, { key, version: { major: 1, group: 2, minor: 0 }, content, deadline: null }),
    );
  }

  put(key: string): string {
    return this.apply(encodePut(key, "", new Uint8Array(1), "always")).kind;
  }

  get entries(): number {
    return this.machine.stats().entries;
  }
}

const moveOf = (number: number, from = "g", to = "i"): Move => ({ from, to, number, attempt: 7 });
const over = { kind: "overtaken", isDone: true } as const;

// With 5, earlier moves are still open elsewhere.
for (const number of [1, 5]) {
  const [move, next] = [moveOf(number), moveOf(number + 1)];

  test(`late steps of cancelled move ${number} do nothing in its source`, () => {
    const source = new Group();
    expect(source.step(opCancel, move)).toEqual({ kind: "moving", more: false });
    expect(source.step(opHandOver, move)).toEqual(over);
    expect(source.put("g1")).toBe("written");
    source.step(opHandOver, next);
    for (const op of [opCancel, opReclaim]) source.step(op, move);
    expect(source.put("g1")).toBe("moved");
    // A node that resumes after a crash between the two steps still finds the keys handed over.
    for (const _ of [1, 2]) expect(source.step(opCancel, next)).toEqual({ kind: "moving", more: true });
    source.step(opReclaim, next);
    expect(source.put("g1")).toBe("written");
  });

  test(`late steps of cancelled move ${number} do nothing in its target`, () => {
    const target = new Group();
    target.step(opOpen, move);
    for (let n = 0; n <= clearedPerCommand; n++) target.adopt(move, `g${n}`);
    expect(target.step(opDiscard, move)).toEqual({ kind: "moving", more: true });
    expect([target.adopt(move, "h"), target.step(opOwn, move)]).toEqual([over, over]);
    expect(target.machine.moves.areComing(move)).toBe(true);
    expect(target.step(opDiscard, move)).toEqual({ kind: "moving", more: false });
    expect(target.step(opOpen, move)).toEqual(over);
    expect([target.entries, target.machine.moves.moving]).toEqual([0, []]);
    target.step(opOpen, next);
    target.adopt(next, "g1");
    target.step(opDiscard, move);
    target.step(opOwn, next);
    for (const op of [opDiscard, opClear]) target.step(op, move);
    expect(target.entries).toBe(1);
  });
}

test("a move continues after later ones of other keys have finished in its groups", () => {
  const group = new Group();
  const [old, outgoing, incoming, later] = [
    moveOf(1, "a", "b"),
    moveOf(2, "c", "d"),
    moveOf(3),
    moveOf(4, "x", "y"),
  ];
  group.step(opBegin, old);
  group.step(opOpen, incoming);
  group.step(opOpen, later);
  group.step(opOwn, later);
  const { moves } = group.machine;
  expect([moves.hasFinished(later, 4), moves.hasFinished(incoming, 3)]).toEqual([true, false]);
  group.step(opHandOver, outgoing);
  expect(group.put("c1")).toBe("moved");
  for (const move of [old, incoming]) {
    expect([group.adopt(move, move.from).kind, group.step(opOwn, move).kind]).toEqual(["moving", "moving"]);
  }
  expect([group.entries, moves.done]).toEqual([2, 1]);
  // Once all four are settled, nothing is kept of them but the keys that have left.
  group.step(opCancel, moveOf(5, "e", "f"), 4);
  expect(JSON.parse(new TextDecoder().decode(moves.write()))).toEqual({
    coming: null,
    away: [{ from: "c", to: "d", number: 2 }],
    attempt: 0,
    done: 5,
  });
});

test("a replica that was restored in between stores the same bytes of its moves", () => {
  const [steady, restored] = [new Group(), new Group()];
  const steps = [[opOpen, moveOf(2)], [opOwn, moveOf(2)], [opOpen, moveOf(3, "x", "y")]] as const;
  for (const [op, move] of steps) {
    for (const group of [steady, restored]) group.step(op, move);
    restored.machine.moves.restore(restored.machine.moves.write());
  }
  expect(restored.machine.moves.write()).toEqual(steady.machine.moves.write());
});

test("the target discards its copies at a position after the source's cancel, although its clock is behind", async () => {
  await using regions = await startThreeRegions("a");
  const applied = (name: string) =>
    regions.at(name).replicas.find((replica) => replica.name === name)!.applied;
  const move = { ...journey(1, 2, false), from: "a/", to: "a0" };
  const { multiGroup } = regions.running("a").orderer;
  multiGroup.observe(multiGroup.clock().stamp + 200_000);
  await regions.at("a").reclaimKeys(move);
  const cancelled = applied("a");
  await regions.at("b").discardKeys(move);
  // A backup between the two positions would lack the keys.
  expect(applied("b").major).toBeGreaterThan(cancelled.major);
});
