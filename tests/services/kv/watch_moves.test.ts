/** A watch follows its keys from group to group, without a gap or a repeat. */
import { afterEach, expect, test } from "bun:test";
import { start as origin } from "../../../core/position.ts";
import { replaceTopology } from "../../../core/topology.ts";
import type { ClusterDocument } from "../../../edge/cluster/document/document.ts";
import { switchKeys } from "../../../edge/cluster/changes/keys.ts";
import type { Change, Watch } from "../../../services/api.ts";
import type { KeyMove } from "../../../services/move/keys/mover.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { Arrivals } from "../../../services/machines/kv/arrivals.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import {
  clearedPerCommand,
  encodeConcurrentStep,
  encodeStep,
  opOpen,
  opOwn,
} from "../../../services/machines/kv/moves.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Services } from "../../../services/services.ts";
import { failure } from "../../harness/failure.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";
import { encodeAdopt } from "../../harness/older_formats.ts";

const cluster = closedAfterEach(afterEach);
const [eu, us, asia] = [1, 2, 3];
const never = new AbortController().signal;
const groups = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }, {
  name: "asia",
  keys: [],
}];

function start(limits: { historyBytes?: number } = {}) {
  const all = cluster({ topology: { groups }, nodes: 2, limits });
  const { sequencer: { topology }, timers } = all;
  const [a, b] = all.services as [Services, Services];
  let number = 0;
  const within = async <T>(promise: Promise<T>): Promise<T> => {
    let isOver = false;
    promise.finally(() => isOver = true).catch(() => {});
    while (!isOver) await timers.advance(5);
    return await promise;
  };
  /** Takes the steps up to `own`, or up to the hand-over if the move is not committed. */
  const copy = async (
    source: number,
    target: number,
    from = "g",
    to = "i",
    commit = () => Promise.resolve(true),
  ) => {
    const concurrent = { settled: 0, commit };
    const move: KeyMove = { source, target, from, to, number: ++number, attempt: 7, concurrent };
    await within(a.moveKeys(move, never));
    return move;
  };
  const show = (move: KeyMove, nodes = [a, b]): void => {
    const { groups } = switchKeys(move)({ ...topology, move } as unknown as ClusterDocument);
    replaceTopology(topology, { ...topology, groups });
    for (const node of nodes) node.remap();
  };
  const move = async (source: number, target: number, from?: string, to?: string, nodes?: Services[]) => {
    const move = await copy(source, target, from, to);
    show(move, nodes);
    await within(a.clearKeys(source, move));
  };
  const put = async (key: string, value: string): Promise<string> =>
    (await within(a.kv.put(key, value)) as { version: string }).version;
  /** Reads in the background. The result has what has arrived after a second. */
  const read = (watch: Watch): () => Promise<string[]> => {
    const seen: string[] = [];
    (async () => {
      for await (const change of watch) if (change.kind !== "caught-up") seen.push(describe(change));
    })().catch(({ code }) => seen.push(code));
    return async () => {
      for (let turns = 0; turns < 100; turns++) await timers.advance(10);
      return seen;
    };
  };
  const next = async (watch: Watch): Promise<Change> =>
    (await within(watch[Symbol.asyncIterator]().next())).value;
  return { all, a, b, next, within, copy, show, move, put, read };
}

function describe(change: Exclude<Change, { kind: "caught-up" }>): string {
  return change.kind === "put" ? `${change.entry.key}=${change.entry.text()}` : `-${change.key}`;
}

test("open and resumed watches get every change once, over moves of parts of their range and back", async () => {
  const { a, b, move, put, read } = start();
  const open = read(b.kv.watch({}, { after: await put("a", "") }));
  const written: { key: string; text: string; version: string }[] = [];
  const moves = [[eu, us, "g", "i"], [us, asia, "h", "i"], [asia, eu, "h", "i"], [eu, asia, "f", "g"], [
    us,
    eu,
    "g",
    "h",
  ]] as const;
  for (let round = 0; round <= moves.length; round++) {
    for (const key of ["h", "f", "n", "g"]) {
      written.push({ key, text: `${key}=${round}`, version: await put(key, String(round)) });
    }
    const [source, target, from, to] = moves[round] ?? [];
    if (source !== undefined) await move(source, target!, from, to);
  }
  expect(await open()).toEqual(written.map(({ text }) => text));
  for (const [start, end] of [["g", "h"], ["h", "i"], ["f", "z"]] as const) {
    const resumed = written.map(({ version }) => read(a.kv.watch({ start, end }, { after: version })));
    for (const [index, seen] of resumed.entries()) {
      const missed = written.slice(index + 1).filter(({ key }) => key >= start && key < end);
      expect(await seen()).toEqual(missed.map(({ text }) => text));
    }
  }
});

test("a watch follows keys that were elsewhere for a while, even if its node never saw that topology", async () => {
  const { a, b, move, put, read, next } = start();
  const watch = b.kv.watch({ prefix: "g" });
  expect(await next(watch)).toMatchObject({ kind: "caught-up" });
  await move(eu, us, "g", "i", [a]);
  await put("g", "away");
  await move(us, eu, "g", "i", [a]);
  await put("g", "back");
  expect(await read(watch)()).toEqual(["g=away", "g=back"]);
});

test("a replica that has yet to get the keys emits no later change of other keys", async () => {
  const { all, b, move, put, read } = start();
  const after = await put("a", "");
  all.orderers[1]!.pause();
  await put("g", "in eu");
  await put("n", "in us");
  await move(eu, us, "g", "m");
  const seen = read(b.kv.watch({ start: "g" }, { after }));
  all.orderers[1]!.resume();
  expect(await seen()).toEqual(["g=in eu", "n=in us"]);
});

test("the changes of one position stay together if the keys move between them", async () => {
  const { a, move, put, read, next, within } = start();
  const watch = a.kv.watch({ prefix: "g" }, { after: await put("a", "") });
  await within(a.txn().put("g1", "x").put("g2", "x").commit());
  while ((await next(watch)).kind === "caught-up");
  await move(eu, us);
  await put("g3", "x");
  expect(await read(watch)()).toEqual(["g2=x", "g3=x"]);
});

test("existing entries that are still unread at a move come from the new group", async () => {
  const { a, move, put, read, next, within } = start();
  const keys = Array.from({ length: 300 }, (_, at) => `g${100 + at}`);
  await within(Promise.all(keys.map((key) => a.kv.put(key, "old"))));
  const watch = a.kv.watch({ prefix: "g" });
  await next(watch);
  await put("g398", "in eu");
  await move(eu, us);
  await put("g399", "in us");
  const unchanged = keys.slice(1, -2).map((key) => `${key}=old`);
  expect(await read(watch)()).toEqual([...unchanged, "g398=in eu", "g399=in us"]);
});

test.each([true, false])(
  "an entry that is due during the hand-over expires once; committed: %p",
  async (is) => {
    const { all, a, copy, show, put, read, within } = start();
    const seen = read(a.kv.watch({ prefix: "g" }, { after: await put("a", "") }));
    await a.kv.put("g", "brief", { ttlMs: 5_000 });
    const expire = () => a.expiry.end(all.sequencer.now, () => 1);
    const move = await copy(eu, us, "g", "i", async () => {
      // Other entries make both groups look for expired ones.
      for (const key of ["b", "n"]) await a.kv.put(key, "", { ttlMs: 1_000 });
      all.sequencer.pass(6_000_000);
      await expire();
      return is;
    });
    if (is) show(move);
    else await within(a.reclaimKeys(move));
    await within(expire());
    expect(await seen()).toEqual(["g=brief", "-g"]);
  },
);

test("a watch that waits at a hand-over continues after the cancel", async () => {
  const { a, copy, put, read, within } = start();
  const seen = read(a.kv.watch({ end: "h" }, { after: await put("a", "") }));
  const move = await copy(eu, asia, "g", "i", () => Promise.resolve(false));
  await put("f", "stays");
  expect(await seen()).toEqual([]);
  await within(a.reclaimKeys(move));
  expect(await seen()).toEqual(["f=stays"]);
});

test("a watch needs the new group's history only from the arrival, and the old group's only before it", async () => {
  const { a, move, put, read, next } = start({ historyBytes: 3_200 });
  const evict = async (key: string): Promise<void> => {
    for (let n = 0; n < 300; n++) await a.kv.put(key, "x".repeat(100));
  };
  const after = await put("g", "first");
  await put("g", "second");
  await evict("n");
  await move(eu, us);
  const moved = await put("g", "third");
  expect(await read(a.kv.watch({ key: "g" }, { after }))()).toEqual(["g=second", "g=third"]);
  await evict("b");
  await put("g", "fourth");
  expect(await failure(next(a.kv.watch({ key: "g" }, { after })))).toMatchObject({ code: "compacted" });
  expect(await read(a.kv.watch({ key: "g" }, { after: moved }))()).toEqual(["g=fourth"]);
});

test("a move of more new entries than the history holds leaves the newest changes in the old group", async () => {
  const { a, b, copy, show, put, read, within } = start({ historyBytes: 1 << 20 });
  const first = await put("a", "");
  const quiet = read(b.kv.watch({ key: "h" }, { after: first }));
  await quiet();
  const fill = (name: string, count: number, bytes: number) =>
    within(Promise.all(Array.from({ length: count }, (_, n) => a.kv.put(name + n, new Uint8Array(bytes)))));
  // The large entries are cleared by two commands, since the largest one never counts.
  await fill("g-small", clearedPerCommand, 0);
  for (const name of ["g-", "g."]) await fill(name, 30, 50_000);
  const recent = await put("f", "stays");
  await put("g", "last");
  const move = await copy(eu, us);
  show(move, [a]);
  await within(a.clearKeys(eu, move));
  b.remap();
  await put("h", "in us");
  expect(await quiet()).toEqual(["h=in us"]);
  expect(await read(a.kv.watch({ prefix: "g" }, { after: recent }))()).toEqual(["g=last"]);
  expect((await a.kv.get("f", { at: recent }))!.text()).toBe("stays");
  expect(await read(a.kv.watch({ key: "g" }, { after: first }))()).toEqual(["compacted"]);
});

test("a watch cannot follow a move if one of its attempts was below command level 3", () => {
  const machine = new KvMachine();
  let major = 1;
  const apply = (command: Uint8Array): unknown =>
    machine.apply({ major: major++, group: us, minor: 0 }, new Reader().reset(command, headerBytes), true);
  for (const [index, attempts] of [[eu, eu], [undefined, eu], [eu, undefined]].entries()) {
    const move = { from: `g${index}`, to: `g${index}z`, number: index + 1, attempt: 7 };
    for (const source of attempts) apply(encodeConcurrentStep(opOpen, move, 0, source));
    apply(encodeStep(opOwn, move));
  }
  const arrivals = machine.history.arrivals.after(origin, [{ from: "", to: null }]);
  expect(arrivals.map(({ source }) => source)).toEqual([eu, null, null]);
});

test("copies do not hide the deadlines of a group's own entries, and are not examined again and again", () => {
  const machine = new KvMachine();
  let [major, timer, examined] = [100, null as number | null, 0];
  const apply = (command: Uint8Array): unknown =>
    machine.apply({ major: major++, group: us, minor: 0 }, new Reader().reset(command, headerBytes), true);
  machine.onDeadline = () => timer = machine.firstDeadline;
  const suspendedAround = machine.moves.suspendedAround.bind(machine.moves);
  machine.moves.suspendedAround = (key) => (examined++, suspendedAround(key));
  const move = { from: "g", to: "i", number: 1, attempt: 7 };
  const content = { type: "", bytes: new Uint8Array() };
  apply(encodeConcurrentStep(opOpen, move, 0, eu));
  for (let n = 0; n < 100; n++) {
    apply(
      encodeAdopt(move, { key: `g${n}`, version: { ...origin, major: 1 }, content, deadline: 5_000 + n }),
    );
    expect(machine.firstDeadline).toBeNull();
  }
  expect(examined).toBeLessThan(500);
  for (const deadline of [9_000, 5_050]) {
    machine.write({ major: major++, group: us, minor: 0 }, `n${deadline}`, "", content.bytes, deadline);
    expect(timer).toBe(deadline);
  }
  apply(encodeStep(opOwn, move));
  expect(timer).toBe(5_000);
});

test("a group with too many arrivals merges the oldest, and keeps the rest through a checkpoint", () => {
  const arrivalsMax = 256;
  const [arrivals, restored] = [new Arrivals(arrivalsMax), new Arrivals()];
  const at = (major: number) => ({ ...origin, major });
  for (let n = 1; n <= arrivalsMax + 1; n++) {
    arrivals.add({ from: `${n}a`, to: `${n}b`, at: at(n), source: eu });
  }
  restored.restore(arrivals.write());
  const all = restored.after(origin, [{ from: "", to: null }]);
  expect(all).toHaveLength(arrivalsMax);
  expect(all.slice(0, 2)).toEqual([
    { from: "1a", to: "2b", at: at(2), source: null },
    { from: "3a", to: "3b", at: at(3), source: eu },
  ]);
});

test("a key can be read at every position, wherever it was then and whoever has changed it since", async () => {
  const { a, move, put, within } = start();
  const states: [at: string, values: (string | undefined)[]][] = [];
  const keys = ["g", "g-once", "g-brief", "g-late"];
  const read = (at?: string) =>
    within(Promise.all(keys.map(async (key) => (await a.kv.get(key, at ? { at } : {}))?.text())));
  const note = async (at: string) => states.push([at, await read()]);
  await note(await put("g-once", "once"));
  for (const [round, [source, target]] of [[eu, us], [us, asia], [asia, eu], [eu, us]].entries()) {
    await note(await put("g", String(round)));
    if (round === 1) await note(await put("g-brief", "brief"));
    if (round === 2) await note((await a.kv.delete("g-brief")).position);
    if (round === 3) { for (const value of ["late", "later"]) await note(await put("g-late", value)); }
    await move(source!, target!);
  }
  await note(await put("g", "last"));
  for (const [at, values] of states) expect(await read(at)).toEqual(values);
  const { entries } = await within(a.kv.scan({ prefix: "g", at: states[0]![0] }));
  expect(entries.map(({ key }) => key)).toEqual(["g-once"]);
});

test("a replica that installs a checkpoint knows where its keys came from", async () => {
  const { all, a, b, move, put, read } = start();
  const after = await put("g", "first");
  await put("g", "in eu");
  await move(eu, us);
  await put("g", "in us");
  await all.timers.advance(10);
  for (const replica of b.replicas) {
    const snapshot = a.replicas.find(({ name }) => name === replica.name)!.snapshot();
    const restore = replica.restore(snapshot.position);
    for (let bytes; (bytes = snapshot.next(1_000)) !== null;) restore.add(bytes.slice());
    for (const _ of restore.takeOwn());
    expect(restore.finish()).toBe(true);
  }
  expect(await read(b.kv.watch({ key: "g" }, { after }))()).toEqual(["g=in eu", "g=in us"]);
});
