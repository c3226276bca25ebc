/** Keys change their group while clients use them: nothing is lost, nothing is duplicated, and no read is stale. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { Prng } from "../../../core/prng.ts";
import { replaceTopology, type Topology } from "../../../core/topology.ts";
import type { ClusterDocument } from "../../../edge/cluster/document/document.ts";
import { switchKeys as switchDocument } from "../../../edge/cluster/changes/keys.ts";
import type { Txn, TxnResult } from "../../../services/api.ts";
import type { Backup } from "../../../services/backup/backup.ts";
import { encodePut } from "../../../services/machines/kv/command.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import { encodeStep, opBegin, opClear, opOwn, opYield } from "../../../services/machines/kv/moves.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { pageBytesMax } from "../../../services/move/keys/copies.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Services } from "../../../services/services.ts";
import { failure } from "../../harness/failure.ts";
import { onMark, reaching } from "../../harness/marks.ts";
import { settled } from "../../harness/sequencer.ts";
import {
  closedAfterEach,
  holdDecisions,
  type ServicesCluster,
  twoGroups,
} from "../../harness/services_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { elapse } from "../../harness/until.ts";
import { encodeAdopt } from "../../harness/older_formats.ts";

const cluster = closedAfterEach(afterEach);

const [eu, us] = [1, 2];
const never = new AbortController().signal;

/** Moves g… and h… from one group to the other. */
function journey(source: number, target: number, number = 1, attempt = 7) {
  return { source, target, from: "g", to: "i", number, attempt };
}

/** Switches to the topology after the keys have moved. */
function switchKeys(
  { sequencer: { topology }, services }: ServicesCluster,
  target: number,
): void {
  const keys = target === us
    ? {
      [eu]: [{ from: "", to: "g" }, { from: "i", to: "m" }],
      [us]: [{ from: "g", to: "i" }, { from: "m", to: null }],
    }
    : { [eu]: [{ from: "", to: "m" }], [us]: [{ from: "m", to: null }] };
  const next: Topology = {
    ...topology,
    groups: topology.groups.map((group) => ({ ...group, keys: keys[group.id] ?? group.keys })),
  };
  replaceTopology(topology, next);
  for (const each of services) each.remap();
}

/** Lets time pass until the promise is settled. */
async function within<T>({ timers }: ServicesCluster, promise: Promise<T>): Promise<T> {
  let isOver = false;
  const done = promise.finally(() => isOver = true);
  done.catch(() => {});
  while (!isOver) await timers.advance(5);
  return await done;
}

async function move(all: ServicesCluster, source: number, target: number, number: number): Promise<void> {
  const { services: [first] } = all;
  const way = journey(source, target, number);
  await within(all, first!.moveKeys(way, never));
  switchKeys(all, target);
  await within(all, first!.clearKeys(source, way));
}

/** Installs a checkpoint of one replica in another. */
function copy(from: Replica, to: Replica): boolean {
  const snapshot = from.snapshot();
  const restore = to.restore(snapshot.position);
  for (let piece = snapshot.next(1_000); piece !== null; piece = snapshot.next(1_000)) {
    restore.add(piece.slice());
  }
  for (const _ of restore.takeOwn());
  return restore.finish();
}

function entriesIn(services: Services, name: string): number {
  return services.stats().replicas.find(({ group, kv }) => group === name && kv !== null)!.kv!.entries;
}

async function texts({ kv }: Services, prefix = ""): Promise<Record<string, string>> {
  const { entries } = await kv.scan({ prefix });
  return Object.fromEntries(entries.map((entry) => [entry.key, entry.text()]));
}

test("keys keep their values and versions, and the old group has nothing left of them", async () => {
  const all = cluster({ topology: twoGroups, nodes: 2 });
  const [a, b] = all.services as [Services, Services];
  for (const key of ["f", "g1", "g2", "h", "i", "n"]) await a.kv.put(key, `of ${key}`);
  const before = await a.kv.get("g2");
  await move(all, eu, us, 1);
  expect(await b.kv.get("g2")).toMatchObject({ version: before!.version, key: "g2" });
  expect(await texts(b)).toEqual({ f: "of f", g1: "of g1", g2: "of g2", h: "of h", i: "of i", n: "of n" });
  expect(a.stats().replicas.map(({ group, kv }) => [group, kv?.entries ?? null]).slice(0, 3)).toEqual([
    ["eu", 2],
    ["eu", null],
    ["us", 4],
  ]);
  const changed = await b.kv.put("g2", "new", { ifVersion: before!.version });
  expect(changed.ok && changed.version > before!.version).toBe(true);
  await settled();
  expect(a.digest()).toEqual(b.digest());
  // And back.
  await move(all, us, eu, 2);
  expect(await texts(b, "g")).toEqual({ g1: "of g1", g2: "new" });
  await settled();
  expect(a.digest()).toEqual(b.digest());
});

test(
  "a move loses no keys if the driver's replica of the source lacks their arrival",
  reaching(["move: driven from a lagging replica"], async () => {
    const all = cluster({ topology: twoGroups, nodes: 2 });
    const [a, b] = all.services as [Services, Services];
    await a.kv.put("g1", "kept");
    const lagging = b.replicas.filter(({ home }) => home === us);
    for (const replica of lagging) replica.suspend();
    const [{ topology }, there] = [all.sequencer, journey(eu, us)];
    await within(all, a.moveKeys(there, never));
    const { groups } = switchDocument(there)({ ...topology, move: there } as unknown as ClusterDocument);
    replaceTopology(topology, { ...topology, groups });
    for (const each of all.services) each.remap();
    await within(all, a.clearKeys(eu, there));
    const back = b.moveKeys(journey(us, eu, 2), never);
    await all.timers.advance(20);
    for (const replica of lagging) replica.resume();
    await within(all, back);
    switchKeys(all, eu);
    expect(await texts(a)).toEqual({ g1: "kept" });
  }),
);

const retried: [string, (txn: Txn) => Txn][] = [
  ["a range that stays", (txn) => txn.deleteRange({ start: "f", end: "g" }).put("z", "")],
  ["a range that is split", (txn) => txn.deleteRange({ start: "f", end: "h" })],
  ["equal counts in two groups", (txn) => txn.deleteRange({ start: "g", end: "o" })],
  [
    "ranges that end up in one group",
    (txn) => txn.deleteRange({ start: "g", end: "h" }).deleteRange({ start: "n", end: "o" }),
  ],
  ["failed checks in two groups", (txn) => txn.check("g", null).check("n", null).put("z", "")],
  ["a failed range check", (txn) => txn.checkRange({ start: "g" }, "0".repeat(20)).put("z", "")],
  ["a result of over 64 KiB", (txn) => {
    for (let at = 0; at < 1_000; at++) txn.sum(`g${at}`, 1e15, { ttlMs: 1e9 });
    return txn;
  }],
];

test.each(retried)("a retry after moves returns the first result: %s", async (_, build) => {
  const all = cluster({ topology: twoGroups, nodes: 2 });
  all.sequencer.votes = true;
  const [a, b] = all.services as [Services, Services];
  for (const key of ["f", "n", "g"]) await a.kv.put(key, "");
  const commit = ({ txn }: Services): Promise<TxnResult> =>
    within(all, build(txn()).commit({ idempotencyKey: "once" }));
  const first = { ...await commit(a), replayed: true } as const;
  expect(await commit(b)).toEqual(first);
  await move(all, eu, us, 1);
  expect(await commit(b)).toEqual(first);
  await move(all, us, eu, 2);
  expect(await commit(a)).toEqual(first);
});

test("a transaction that is repeated on a node that does not know of the move gets its whole result", async () => {
  const all = cluster({ topology: twoGroups, nodes: 2 });
  const [a, b] = all.services as [Services, Services];
  await within(all, a.moveKeys(journey(eu, us), never));
  switchKeys(all, us);
  const count = ({ txn }: Services) =>
    within(all, txn().sum("f").sum("g1").commit({ idempotencyKey: "once", timeoutMs: 5_000 }));
  const both = [{ kind: "number", value: 1 }, { kind: "number", value: 1 }];
  expect(await count(a)).toMatchObject({ ok: true, results: both });
  // As if this node did not know yet: one group has both keys. That group remembers only its own part.
  switchKeys(all, eu);
  all.timers.after(50, () => switchKeys(all, us));
  expect(await count(b)).toMatchObject({ ok: true, results: both, replayed: true });
});

test("a scan of several groups sees what was written in a group that has just got keys of it", async () => {
  const asia = 3;
  const all = cluster({
    nodes: 2,
    topology: {
      groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }, {
        name: "asia",
        keys: [],
      }],
    },
  });
  const [a, b] = all.services as [Services, Services];
  const { topology } = all.sequencer;
  const before = topology.groups;
  const after = before.map((group) => ({
    ...group,
    keys: group.id === eu
      ? [{ from: "", to: "g" }, { from: "i", to: "m" }]
      : group.id === asia
      ? [{ from: "g", to: "i" }]
      : group.keys,
  }));
  await a.kv.put("g1", "old");
  await within(all, a.moveKeys({ ...journey(eu, asia) }, never));
  replaceTopology(topology, { ...topology, groups: after });
  await within(all, a.kv.put("g1", "new"));
  // A node that learns of the move only while it queries the progress of the old groups.
  replaceTopology(topology, { ...topology, groups: before });
  // Only the linearizable scan is validated afterwards.
  const pages = Promise.all([b.kv.scan(), b.kv.scan({ consistency: "session" })]);
  replaceTopology(topology, { ...topology, groups: after });
  for (const { entries } of await within(all, pages)) {
    expect(entries.map((entry) => entry.text())).toEqual(["new"]);
  }
});

test(
  "a local read of keys that a node has not got yet waits for them, and others do not",
  reaching(["move: a read waits for the keys to arrive"], async () => {
    const all = cluster({ topology: twoGroups, nodes: 2 });
    const [a, b] = all.services as [Services, Services];
    const { topology } = all.sequencer;
    for (const key of ["f", "g1", "n"]) await a.kv.put(key, `of ${key}`);
    await settled();
    const local = { consistency: "local", timeoutMs: 50 } as const;
    const slow = all.orderers[1]!;
    for (const [number, source, target] of [[1, eu, us], [2, us, eu]] as const) {
      slow.pause();
      await within(all, a.moveKeys(journey(source, target, number), never));
      const move = journey(source, target, number);
      const { groups } = switchDocument(move)({ ...topology, move } as unknown as ClusterDocument);
      replaceTopology(topology, { ...topology, groups });
      for (const each of all.services) each.remap();
      expect((await b.kv.get("f", local))!.text()).toBe("of f");
      expect((await b.kv.get("n", local))!.text()).toBe("of n");
      expect(await failure(within(all, b.kv.get("g1", local)))).toMatchObject({ code: "timeout" });
      expect(await failure(within(all, b.kv.scan(local)))).toMatchObject({ code: "timeout" });
      const reads = Promise.all([b.kv.get("g1", local), b.kv.scan(local)]);
      slow.resume();
      const [entry, { entries }] = await within(all, reads);
      expect([entry!.text(), entries.length]).toEqual(["of g1", 3]);
      await within(all, a.clearKeys(source, move));
    }
  }),
);

test("a read at a node that has not learned of a move is not served by the former owner", async () => {
  const all = cluster({ topology: twoGroups, nodes: 2 });
  const [a, b] = all.services as [Services, Services];
  await a.kv.put("g1", "kept");
  await within(all, a.moveKeys(journey(eu, us), never));
  await within(all, a.clearKeys(eu, journey(eu, us)));
  const read = b.kv.get("g1");
  await settled();
  switchKeys(all, us);
  expect((await within(all, read))?.text()).toBe("kept");
});

test("a hand-over waits for a transaction that was parked after the copy", async () => {
  const all = cluster({ topology: { groups: twoGroups.groups!.slice(0, 2) }, nodes: 1 });
  const [a] = all.services as [Services];
  await a.kv.put("g1", "old");
  const release = holdDecisions(all);
  const orderer = all.orderers[0]!;
  const handOver = Promise.withResolvers<Parameters<typeof orderer.propose>>();
  const stop = onMark((name) => {
    if (name === "move: about to hand over") {
      spyOn(orderer, "propose").mockImplementationOnce((...args) => handOver.resolve(args));
    }
  });
  const moved = a.moveKeys(journey(eu, us), never);
  const delayed = await within(all, Promise.race([handOver.promise, moved])).finally(stop);
  const committed = a.txn().put("g1", "new").put("z", "new").commit();
  await settled();
  expect(a.replicas.find(({ home }) => home === eu)!.parking.isEmpty).toBe(false);
  orderer.propose(...delayed!);
  await all.timers.advance(100);
  release();
  await within(all, Promise.all([committed, moved]));
  switchKeys(all, us);
  expect(await texts(a)).toEqual({ g1: "new", z: "new" });
});

test("a step of a move that comes late takes no keys away that have come back", () => {
  const machine = new KvMachine();
  let major = 1;
  const apply = (command: Uint8Array): unknown =>
    machine.apply({ major: major++, group: 1, minor: 0 }, new Reader().reset(command, headerBytes), true);
  const [away, back] = [journey(eu, us, 1), journey(us, eu, 2)];
  apply(encodePut("g1", "", Uint8Array.of(1), "always"));
  for (const step of [opYield, opClear]) {
    expect(apply(encodeStep(step, away))).toMatchObject({ kind: "moving" });
  }
  for (const step of [opBegin, opOwn]) apply(encodeStep(step, back));
  apply(encodePut("g1", "", Uint8Array.of(2), "always"));
  // Another node had begun the first move too, and its commands are ordered only now.
  for (const step of [opYield, opClear]) {
    expect(apply(encodeStep(step, { ...away, attempt: 8 }))).toEqual({ kind: "overtaken", isDone: true });
  }
  expect(machine.read("g1")).toMatchObject({ bytes: Uint8Array.of(2) });
  expect(apply(encodePut("g1", "", Uint8Array.of(3), "always"))).toEqual({ kind: "written", created: false });
});

test("what is left of a move takes no copies of keys that are just coming back", () => {
  const machine = new KvMachine({ historyBytes: 10_000 });
  let major = 1_000;
  const apply = (command: Uint8Array): unknown =>
    machine.apply({ major: major++, group: 1, minor: 0 }, new Reader().reset(command, headerBytes), true);
  const [away, back] = [journey(eu, us, 1), journey(us, eu, 2, 8)];
  apply(encodePut("g1", "", Uint8Array.of(1), "always"));
  for (const step of [opYield, opClear]) apply(encodeStep(step, away));
  apply(encodeStep(opBegin, back));
  const version = { major: 900, group: 2, minor: 0 };
  const content = { type: "", bytes: Uint8Array.of(2) };
  apply(encodeAdopt(back, { key: "g1", version, content, deadline: null }));
  // Another node had also cleared what was left of the first move, and its command is ordered only now.
  expect(apply(encodeStep(opClear, away))).toEqual({ kind: "overtaken", isDone: false });
  apply(encodeStep(opOwn, back));
  expect(machine.read("g1")).toMatchObject({ version, bytes: Uint8Array.of(2) });
});

test("keys that come to a group without any are in its checkpoints, also of a replica that began with one", async () => {
  const all = cluster({
    nodes: 2,
    topology: { groups: [{ name: "eu", keys: [{ from: "" }] }, { name: "us", keys: [] }] },
  });
  const [a, b] = all.services as [Services, Services];
  const replicaOf = ({ replicas }: Services): Replica => replicas.find(({ home }) => home === us)!;
  await a.kv.put("g1", "kept");
  expect(copy(replicaOf(a), replicaOf(b))).toBe(true);
  await within(all, a.moveKeys(journey(eu, us), never));
  await settled();
  // The checkpoint of the second node, of which the first one now makes its state.
  expect(copy(replicaOf(b), replicaOf(a))).toBe(true);
  expect(a.digest()).toEqual(b.digest());
  expect(a.stats().replicas.find(({ group }) => group === "us")!.kv).toMatchObject({ entries: 1 });
});

slow.test("writes during a move wait briefly, and none is lost or applied twice", async () => {
  for (let seed = 1; seed <= (Number(process.env.SEEDS) || 5); seed++) {
    const all = cluster({ topology: twoGroups, nodes: 3, seed });
    const random = new Prng(seed);
    let isOver = false;
    const counted: Record<string, number> = {};
    const count = async (key: string, services: Services): Promise<void> => {
      counted[key] = 0;
      for (let version: string | null = null; !isOver;) {
        const next = String(counted[key]! + 1);
        const options = { ifVersion: version, idempotencyKey: `${key} ${next}` };
        const result = await services.kv.put(key, next, options);
        if (!result.ok) throw new Error(`${key} was changed by somebody else`);
        const again = await all.services[random.below(3)]!.kv.put(key, next, options);
        expect(again).toMatchObject({ ok: true, version: result.version });
        version = result.version;
        counted[key]!++;
        const read = await all.services[random.below(3)]!.kv.get(key);
        expect(read!.text()).toBe(next);
        // The sequencer responds immediately, so this loop would otherwise starve the event loop.
        await elapse(0, "paces the writers");
      }
    };
    const clients = Promise.all(
      ["f1", "g1", "g2", "h3", "n1"].map((key, n) => count(key, all.services[n % 3]!)),
    );
    clients.catch(() => {});
    for (const [source, target, number] of [[eu, us, 1], [us, eu, 2], [eu, us, 3]] as const) {
      await all.timers.advance(random.below(20));
      await move(all, source, target, number);
    }
    isOver = true;
    await within(all, clients);
    const expected = Object.fromEntries(Object.entries(counted).map(([key, n]) => [key, String(n)]));
    expect(await texts(all.services[1]!)).toEqual(expected);
    expect(Math.min(...Object.values(counted))).toBeGreaterThan(2);
  }
});

test(
  "another node resumes a move where the first one stopped, and the first can do no harm",
  reaching(["move: overtaken by another attempt", "move: a step arrives after the end"], async () => {
    const all = cluster({ topology: twoGroups, nodes: 2 });
    const [a, b] = all.services as [Services, Services];
    for (let n = 0; n < 500; n++) await a.kv.put(`g${n}`, String(n));
    const first = a.moveKeys(journey(eu, us, 1, 1), never);
    first.catch(() => {});
    await a.kv.delete("g7");
    const second = b.moveKeys(journey(eu, us, 1, 2), never);
    expect(await failure(within(all, first))).toMatchObject({ code: "in-progress" });
    await within(all, second);
    switchKeys(all, us);
    // A third does not know that it is over.
    await within(all, a.moveKeys(journey(eu, us, 1, 3), never));
    await within(all, a.clearKeys(eu, journey(eu, us)));
    expect(Object.keys(await texts(b, "g")).length).toBe(499);
    expect(await b.kv.get("g7")).toBe(null);
  }),
);

test("a watch of keys that have moved ends, and can begin again after them", async () => {
  const all = cluster({ topology: twoGroups, nodes: 1 });
  const [a] = all.services as [Services];
  const put = await a.kv.put("g1", "old");
  const moving = a.kv.watch({ prefix: "g" })[Symbol.asyncIterator]();
  const staying = a.kv.watch({ prefix: "f" })[Symbol.asyncIterator]();
  expect(await moving.next()).toMatchObject({ value: { kind: "put" } });
  expect(await moving.next()).toMatchObject({ value: { kind: "caught-up" } });
  expect(await staying.next()).toMatchObject({ value: { kind: "caught-up" } });
  await move(all, eu, us, 1);
  expect(await failure(moving.next())).toMatchObject({ code: "compacted" });
  expect(
    await failure(
      a.kv.watch({ prefix: "g" }, { after: put.ok ? put.version : "" })[Symbol.asyncIterator]().next(),
    ),
  )
    .toMatchObject({
      code: "compacted",
    });
  const again = a.kv.watch({ prefix: "g" })[Symbol.asyncIterator]();
  expect(await again.next()).toMatchObject({ value: { kind: "put" } });
  const level = await again.next();
  expect(level).toMatchObject({ value: { kind: "caught-up" } });
  await a.kv.put("g1", "new");
  expect(await again.next()).toMatchObject({ value: { kind: "put" } });
  await a.kv.put("f1", "stays");
  expect(await staying.next()).toMatchObject({ value: { kind: "put" } });
  await again.return!();
  await staying.return!();
});

test("a watch emits nothing between the hand-over of some of its keys and the topology that shows it", async () => {
  const all = cluster({ topology: twoGroups, nodes: 1 });
  const [a] = all.services as [Services];
  const watching = a.kv.watch({ start: "f", end: "h" })[Symbol.asyncIterator]();
  expect(await watching.next()).toMatchObject({ value: { kind: "caught-up" } });
  await within(all, a.moveKeys(journey(eu, us), never));
  const next = failure(watching.next());
  // A client that resumed after this change would miss earlier ones in the new group.
  await a.kv.put("f1", "stays");
  switchKeys(all, us);
  expect(await next).toMatchObject({ code: "compacted" });
});

test("a watch ends if its keys were elsewhere for a while, even if its node never saw that topology", async () => {
  const all = cluster({ topology: twoGroups, nodes: 1 });
  const [a] = all.services as [Services];
  await a.kv.put("g1", "old");
  const watching = a.kv.watch({ prefix: "g" })[Symbol.asyncIterator]();
  expect(await watching.next()).toMatchObject({ value: { kind: "put" } });
  const staying = a.kv.watch({ prefix: "f" })[Symbol.asyncIterator]();
  const level = await watching.next();
  expect(level).toMatchObject({ value: { kind: "caught-up" } });
  expect(await staying.next()).toMatchObject({ value: { kind: "caught-up" } });
  for (const [source, target, number] of [[eu, us, 1], [us, eu, 2]] as const) {
    const way = journey(source, target, number);
    await within(all, a.moveKeys(way, never));
    await within(all, a.clearKeys(source, way));
  }
  await a.kv.put("g1", "new");
  await a.kv.put("f1", "stays");
  expect(await failure(watching.next())).toMatchObject({ code: "compacted" });
  expect(await staying.next()).toMatchObject({ value: { kind: "put" } });
  const after = (level.value as { readonly position: string }).position;
  const resumed = a.kv.watch({ prefix: "g" }, { after })[Symbol.asyncIterator]();
  expect(await failure(resumed.next())).toMatchObject({ code: "compacted" });
  await staying.return!();
});

test("what was done once under an idempotency key is not done again after the keys have moved", async () => {
  const all = cluster({ topology: twoGroups, nodes: 2 });
  const [a, b] = all.services as [Services, Services];
  const once = (services: Services): Promise<unknown> =>
    services.txn().sum("g1", 5).sum("n", 1).commit({ idempotencyKey: "both" });
  const alone = (services: Services): Promise<unknown> =>
    services.txn().sum("g2", 5).commit({ idempotencyKey: "alone" });
  const refused = (services: Services): Promise<unknown> =>
    services.kv.insert("g1", "no", { idempotencyKey: "refused" });
  const first = [await once(a), await alone(a), await refused(a)];
  const again = first.map((result) => ({ ...result as object, replayed: true }));
  // In the other group, the same idempotency key stands for something else.
  await a.kv.put("m", "1", { idempotencyKey: "alone" });
  await move(all, eu, us, 1);
  expect([await once(b), await alone(a), await refused(b)]).toEqual(again);
  expect(await b.kv.put("m", "1", { idempotencyKey: "alone" })).toMatchObject({ ok: true, replayed: true });
  await move(all, us, eu, 2);
  expect([await once(a), await alone(b), await refused(a)]).toEqual(again);
  expect(await texts(a)).toEqual({ g1: "5", g2: "5", m: "1", n: "1" });
  await settled();
  expect(a.digest()).toEqual(b.digest());
});

slow.test("a backup has each key once, at every stage of a move", async () => {
  const all = cluster({ topology: twoGroups, nodes: 1 });
  const [a] = all.services as [Services];
  const count = 60;
  // Each value fills a page.
  for (let n = 0; n < count; n++) await a.kv.put(`g${n}`, new Uint8Array(pageBytesMax / 2));
  const backups: Promise<Backup>[] = [];
  /** Entries that both groups had together. */
  const seen = new Set<number>();
  const take = (): void => {
    backups.push(a.backup());
    seen.add(a.stats().replicas.reduce((sum, { kv }) => sum + (kv?.entries ?? 0), 0));
  };
  let isOver = false;
  const move = async (): Promise<void> => {
    await a.moveKeys(journey(eu, us), never);
    switchKeys(all, us);
    await a.clearKeys(eu, journey(eu, us));
    isOver = true;
  };
  const stop = onMark((name) => name.startsWith("move: ") && take());
  const moving = move().finally(stop);
  while (!isOver) {
    take();
    for (let turn = 0; turn < 50; turn++) await Promise.resolve();
    if (backups.length % 10 === 0) await all.timers.advance(1);
  }
  await moving;
  take();
  for (const backup of await within(all, Promise.all(backups))) {
    const keys: string[] = [];
    for await (const entries of backup.entries()) keys.push(...entries.map(({ key }) => key));
    backup.close();
    expect([keys.length, new Set(keys).size, backup.keys]).toEqual([count, count, count]);
  }
  // Otherwise this test has shown nothing.
  expect(seen.size).toBeGreaterThan(5);
});

test("entries keep their TTL during a move, even if it is extended meanwhile", async () => {
  const all = cluster({ topology: twoGroups, nodes: 2 });
  const [a, b] = all.services as [Services, Services];
  const known = new Map<string, { readonly version: string; readonly expiresAtMs: number | undefined }>();
  const write = async (key: string, ttlMs: number): Promise<void> => {
    const put = await a.kv.put(key, key, { ttlMs });
    if (put.ok) known.set(key, { version: put.version, expiresAtMs: put.expiresAtMs });
  };
  const renew = async (key: string, ttlMs: number): Promise<void> => {
    const { version } = known.get(key)!;
    const renewed = await a.kv.renew(key, version, ttlMs);
    expect(renewed.ok).toBe(true);
    if (renewed.ok) known.set(key, { version, expiresAtMs: renewed.expiresAtMs });
  };
  for (let n = 0; n < 300; n++) await write(`g${n}`, 1_000 + n);
  await a.kv.put("h", "stays");
  const moving = move(all, eu, us, 1);
  // Once there are copies of all, what changes now has to be copied again.
  while (entriesIn(a, "us") < 301) await Promise.resolve();
  const keys = [...known.keys()];
  await within(
    all,
    Promise.all(keys.map((key, n) => n % 5 === 0 ? write(key, 3_000) : renew(key, 5_000 + n))),
  );
  await moving;
  await settled();
  expect(a.digest()).toEqual(b.digest());
  const { entries } = await b.kv.scan({ prefix: "g" });
  expect(entries.map(({ key, version, expiresAtMs }) => [key, { version, expiresAtMs }])).toEqual(
    [...known].sort(([a], [b]) => a < b ? -1 : 1),
  );
  all.sequencer.pass(4_000_000);
  await a.expiry.end(all.sequencer.now, () => 1);
  const left = (await b.kv.scan({ prefix: "g" })).entries.length;
  expect([left > 0, left < 300]).toEqual([true, true]);
  expect((await a.kv.get("h"))?.expiresAtMs).toBe(undefined);
});

test(
  "a move copies everything again if the history has lost the changes since its first copy",
  reaching(
    ["move: the changes to copy have been evicted", "move: the target has a copy of a deleted key"],
    async () => {
      const all = cluster({
        topology: twoGroups,
        nodes: 1,
        limits: { historyBytes: 500, historyIndexBytes: 500 },
      });
      const a = all.services[0]!;
      const keys = Array.from({ length: 100 }, (_, n) => `g${n}`);
      const write = (value: string): Txn => keys.reduce((txn, key) => txn.put(key, value), a.txn());
      await write("old").put("g", "deleted").commit();
      const moving = move(all, eu, us, 1);
      while (entriesIn(a, "us") === 0) await Promise.resolve();
      await Promise.all([a.kv.delete("g"), write("newer").commit(), write("newest").commit(), moving]);
      expect(await texts(a)).toEqual(Object.fromEntries(keys.map((key) => [key, "newest"])));
    },
  ),
);

test(
  "a move copies a renewal that its driver has only from a checkpoint",
  reaching(["move: the driver has installed a checkpoint"], async () => {
    const all = cluster({ topology: twoGroups, nodes: 2 });
    const [a, b] = all.services as [Services, Services];
    const replicaOf = ({ replicas }: Services): Replica => replicas.find(({ home }) => home === eu)!;
    await a.kv.put("g1", "kept", { ttlMs: 10_000 });
    const { version } = (await a.kv.get("g1"))!;
    const moving = move(all, eu, us, 1);
    while (entriesIn(a, "us") === 0) await Promise.resolve();
    replicaOf(a).suspend();
    const renewed = await b.kv.renew("g1", version, 50_000);
    expect(copy(replicaOf(b), replicaOf(a))).toBe(true);
    replicaOf(a).resume();
    await moving;
    expect(renewed).toMatchObject({ ok: true, expiresAtMs: (await b.kv.get("g1"))!.expiresAtMs });
  }),
);

test("a keep-alive during a move is copied, even if later ones have evicted it", async () => {
  const all = cluster({ topology: twoGroups, nodes: 1, limits: { historyIndexBytes: 32_000 } });
  const a = all.services[0]!;
  const keys = Array.from({ length: 100 }, (_, n) => `etcd/leases/renewed/${n}`);
  const renew = () => keys.reduce((txn, key) => txn.put(key, new Uint8Array(0)), a.txn()).commit();
  await renew();
  const way = { ...journey(eu, us), from: "e", to: "f" };
  const moving = a.moveKeys(way, never);
  while (entriesIn(a, "us") === 0) await Promise.resolve();
  const { position } = await within(all, renew());
  await within(all, moving);
  const { topology } = all.sequencer;
  const { groups } = switchDocument(way)({ ...topology, move: way } as unknown as ClusterDocument);
  replaceTopology(topology, { ...topology, groups });
  a.remap();
  const { entries } = await a.kv.scan({ prefix: "etcd/" });
  expect(entries.map(({ version }) => version)).toEqual(keys.map(() => position));
});

test("a scan or range deletion waits until the topology shows the new group of moved keys", async () => {
  const all = cluster({ topology: twoGroups, nodes: 1 });
  const [a] = all.services as [Services];
  for (const key of ["a", "g1", "h", "l"]) await a.kv.put(key, key);
  await within(all, a.moveKeys(journey(eu, us), never));
  const listed = a.kv.scan({ end: "h" });
  const deleted = a.kv.deleteRange({ start: "h", end: "k" });
  await all.timers.advance(30);
  switchKeys(all, us);
  expect((await within(all, listed)).entries.map(({ key }) => key)).toEqual(["a", "g1"]);
  expect(await within(all, deleted)).toMatchObject({ deleted: 1 });
  await within(all, a.clearKeys(eu, journey(eu, us)));
  expect(Object.keys(await texts(a))).toEqual(["a", "g1", "l"]);
});

test("the history of moved keys starts at the move", async () => {
  const all = cluster({ topology: twoGroups, nodes: 1 });
  const [a] = all.services as [Services];
  await a.kv.put("g1", "old");
  const { position: before } = await a.kv.read("g1");
  await move(all, eu, us, 1);
  const { position: at } = await a.kv.read("g1");
  await a.kv.put("g1", "new");
  expect((await a.kv.get("g1", { at }))?.text()).toBe("old");
  for (const read of [a.kv.get("g1", { at: before }), a.kv.scan({ at: before })]) {
    const error = await failure(read);
    expect(error).toMatchObject({ code: "compacted" });
    expect((await a.kv.get("g1", { at: error.facts!["oldest"] as string }))?.text()).toBe("old");
  }
});
