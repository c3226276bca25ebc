/** Range checks, range deletions, generated keys and counts, compared with a model. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { Prng } from "../../../core/prng.ts";
import { replaceTopology } from "../../../core/topology.ts";
import type { Txn, TxnResult } from "../../../services/api.ts";
import { encodeTxn } from "../../../services/machines/txn/command.ts";
import { failure } from "../../harness/failure.ts";
import { closedAfterEach, type ServicesCluster } from "../../harness/services_cluster.ts";
import { sample } from "../../harness/exhaustive.ts";
import { slow } from "../../harness/slow.ts";
import { withoutHistory } from "../../harness/older_checkpoint.ts";

const newCluster = closedAfterEach(afterEach);

/** With `votes`, replicas park multi-group transactions. Without, they decide them as in old journals. */
function cluster(options: Parameters<typeof newCluster>[0], votes = true): ServicesCluster {
  const all = newCluster(options);
  all.sequencer.votes = votes;
  return all;
}

const topology = { groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }] };

async function within<T>({ timers }: ServicesCluster, promise: Promise<T>): Promise<T> {
  let isOver = false;
  const done = promise.finally(() => isOver = true);
  done.catch(() => {});
  while (!isOver) await timers.advance(5);
  return await done;
}

/** Versions by key. */
type State = ReadonlyMap<string, string>;
type Range = { readonly start: string; readonly end: string };

const inRange = (state: State, { start, end }: Range): string[] =>
  [...state].filter(([key]) => key >= start && key < end).map(String).sort();

test.each(sample(2, [1, 2, 3, 4, 5, 6]))(
  "concurrent range transactions are serializable (seed %d)",
  async (seed) => {
    const all = cluster({ topology, seed }, seed > 1);
    const prng = new Prng(seed);
    const pick = <T>(items: readonly T[]): T => items[prng.below(items.length)]!;
    const letter = (): string => pick([..."abclmnyz"]);
    const range = (): Range => ({ start: letter(), end: `${letter()}~` });
    const snapshots = [{
      position: (await all.services[0]!.txn().delete("a").commit()).position,
      state: new Map<string, string>(),
    }];
    const seen = new Set<boolean>();
    for (let round = 0; round < 40; round++) {
      const plans = Array.from({ length: 3 }, () => ({
        checked: pick([null, range()]),
        since: pick(snapshots.slice(-4)),
        erased: pick([null, null, range()]),
        key: letter(),
        verb: pick(["put", "put", "add", "delete"] as const),
        absent: pick([null, letter()]),
      }));
      const results = await within(
        all,
        Promise.all(plans.map(({ checked, since, erased, key, verb, absent }) => {
          const txn: Txn = pick(all.services).txn();
          if (checked !== null) txn.checkRange(checked, since.position);
          if (absent !== null) txn.check(absent, null);
          if (erased !== null) txn.deleteRange(erased);
          return (verb === "delete" ? txn.delete(key) : txn[verb](key, "x")).commit();
        })),
      );
      const ordered = plans.map((plan, at) => ({ ...plan, result: results[at] as TxnResult }))
        .sort((a, b) => a.result.position < b.result.position ? -1 : 1);
      for (const { checked, since, erased, key, verb, absent, result } of ordered) {
        const state = new Map(snapshots.at(-1)!.state);
        const isSame = checked === null ||
          inRange(state, checked).join() === inRange(since.state, checked).join();
        expect(result.ok).toBe(isSame && !state.has(absent ?? ""));
        if (checked !== null) seen.add(isSame);
        if (!result.ok) continue;
        if (erased !== null) {
          expect(result.results[0]).toEqual({ kind: "deleteRange", deleted: inRange(state, erased).length });
          for (const one of [...state.keys()]) if (one >= erased.start && one < erased.end) state.delete(one);
        }
        const written = verb === "add" ? key + result.position : key;
        expect(result.results.at(-1)).toMatchObject(
          verb === "delete"
            ? { existed: state.delete(key) }
            : verb === "add"
            ? { key: written }
            : { kind: "put" },
        );
        if (verb !== "delete") state.set(written, result.position);
        snapshots.push({ position: result.position, state });
      }
      const [counted, past, { kv }] = [range(), pick(snapshots), pick(all.services)];
      expect((await within(all, kv.count(counted))).count).toBe(
        inRange(snapshots.at(-1)!.state, counted).length,
      );
      expect(await within(all, kv.count({ ...counted, at: past.position })))
        .toEqual({ count: inRange(past.state, counted).length, position: past.position });
    }
    expect(seen.size).toBe(2);
    await within(all, Promise.all(all.services.map((one) => one.barrier())));
    expect(all.services[0]!.digest()).toEqual(all.services[1]!.digest());
  },
);

slow.test.each(["l", "m"])(
  "a watch sees every key of a deletion that exceeds the history (keys from %s)",
  async (second) => {
    const all = cluster({ topology, limits: { historyBytes: 64 << 10 } });
    const { kv, txn } = all.services[0]!;
    for (let batch = 0; batch < 11; batch++) {
      const puts: Txn = txn();
      for (let n = 0; n < 1_000; n++) {
        puts.put(`${batch === 0 ? second : "k"}/${batch}/${n}`, "", {
          ttlMs: 1e7,
        });
      }
      await within(all, puts.commit());
    }
    const { count, position } = await within(all, kv.count());
    expect([count, (await kv.count({ start: "k/1/5", end: "k/7/" })).count]).toEqual([11_000, 6_555]);
    const changes = kv.watch({}, { after: position })[Symbol.asyncIterator]();
    expect((await within(all, changes.next())).value.kind).toBe("caught-up");
    const result = await within(all, txn().deleteRange({ everything: true }).commit());
    expect(result).toMatchObject({ results: [{ deleted: 11_000 }] });
    await kv.put("k", "x".repeat(5_000));
    const keys = new Set<string>();
    for (let more = true; more;) {
      const { value } = await changes.next();
      if (value.kind === "caught-up") continue;
      if (value.position === result.position) keys.add(value.key);
      more = value.more === true;
    }
    expect(keys.size).toBe(11_000);
    // The history returns to its limit, and a check that needs it fails.
    for (let n = 0; n < 40; n++) await kv.put("k", "x".repeat(5_000));
    expect(await failure(kv.watch({}, { after: position })[Symbol.asyncIterator]().next())).toMatchObject({
      code: "compacted",
    });
    expect((await txn().checkRange({ prefix: "a" }, position).put("a", "").commit()).ok).toBe(false);
  },
);

test("reads and checks wait for a parked range deletion", async () => {
  const all = cluster({ topology });
  const { txn } = all.services[0]!;
  const { position } = await within(all, txn().put("a", "").put("z", "").commit());
  const [deletion, read, check] = await within(
    all,
    Promise.all([
      txn().deleteRange({ everything: true }).commit(),
      txn().get("a").get("z").commit(),
      txn().check("a", position).check("z", position).commit(),
    ]),
  );
  expect([read.position > deletion.position, check.position > deletion.position]).toEqual([true, true]);
  expect([read, check]).toMatchObject([{ results: [{ entry: null }, { entry: null }] }, { ok: false }]);
});

test("a session scan waits for a parked write if its replica has no state from before it", async () => {
  const all = cluster({ topology });
  const { txn, kv, replicas } = all.services[0]!;
  const replica = replicas.find(({ home }) => home === 1)!;
  const { parking } = replica;
  const take = parking.take.bind(parking);
  // Keeps the decision from this node.
  spyOn(parking, "take").mockImplementationOnce((command) => (all.orderers[0]!.pause(), take(command)));
  const pending = txn().put("a", "").put("z", "").commit();
  await all.timers.advance(20);
  // A checkpoint of 0.1.2 holds the parked command, but no old versions.
  withoutHistory(replica);
  const [snapshot, restore] = [replica.snapshot(), replica.restore(replica.applied)];
  for (let bytes; (bytes = snapshot.next(200)) !== null;) restore.add(bytes);
  for (const _ of restore.takeOwn());
  restore.finish();
  expect(parking.isEmpty).toBe(false);
  const executedUpTo = parking.executedUpTo.bind(parking);
  // A scan that repeats itself without waiting would never yield to the test's timeout.
  let looks = 0;
  spyOn(parking, "executedUpTo").mockImplementation((...args) => {
    expect(++looks).toBeLessThan(1_000);
    return executedUpTo(...args);
  });
  const scanned = kv.scan({ end: "m", consistency: "session" });
  await all.timers.advance(20);
  all.orderers[0]!.resume();
  const [page] = await within(all, Promise.all([scanned, pending]));
  expect(page.entries.map(({ key }) => key)).toEqual(["a"]);
});

test("a range check fails after one of its keys is deleted", async () => {
  const { txn, kv } = cluster({ topology }).services[0]!;
  const { position } = await txn().put("a/1", "").put("a/2", "").commit();
  await kv.delete("a/1");
  expect(await txn().checkRange({ prefix: "a/" }, position).put("b", "").commit()).toMatchObject({
    ok: false,
  });
});

test("a retry replays a transaction whose range it has changed", async () => {
  const { services: [a, b] } = cluster({ topology });
  const { position } = await a!.txn().put("a/1", "").commit();
  const commit = (txn: Txn): Promise<TxnResult> =>
    txn.checkRange({ prefix: "a/" }, position).deleteRange({ prefix: "a/" }).add("a/", "", { suffix: "!" })
      .commit({ idempotencyKey: "once" });
  const first = await commit(a!.txn());
  expect(first).toMatchObject({ results: [{ deleted: 1 }, { key: `a/${first.position}!` }] });
  expect(await commit(b!.txn())).toEqual({ ...first, replayed: true });
});

test("range steps wait for keys that are moving, and then follow them", async () => {
  const all = cluster({ topology });
  const { services, sequencer } = all;
  const { txn, moveKeys } = services[0]!;
  await txn().put("a", "").put("g1", "").put("k", "").commit();
  const move = { source: 1, target: 2, from: "g", to: "i", number: 1, attempt: 1 };
  await within(all, moveKeys(move, new AbortController().signal));
  const pending = txn().deleteRange({ end: "j" }).add("g", "").commit();
  await all.timers.advance(50);
  const keys = [[{ from: "", to: "g" }, { from: "i", to: "m" }], [{ from: "g", to: "i" }, {
    from: "m",
    to: null,
  }]];
  const groups = sequencer.topology.groups.map((group, at) => ({ ...group, keys: keys[at]! }));
  replaceTopology(sequencer.topology, { ...sequencer.topology, groups });
  for (const one of services) one.remap();
  const { position, ...result } = await within(all, pending);
  expect(result).toMatchObject({ results: [{ deleted: 2 }, {}] });
  expect((await within(all, services[1]!.kv.scan())).entries.map(({ key }) => key)).toEqual([
    `g${position}`,
    "k",
  ]);
});

test("the bytes of the range operations never change", () => {
  const common = { number: 1, group: 2, key: "a" };
  const bytes = encodeTxn([
    { ...common, kind: "put", micros: 3, content: { type: "", bytes: Uint8Array.of(9) }, suffix: "s" },
    { ...common, kind: "unchanged", to: "b", since: { major: 4, group: 5, minor: 0 }, count: 6 },
    { ...common, kind: "erase", to: null },
  ]);
  expect(Buffer.from(bytes).toString("hex")).toBe(
    "0000000000000003000b01000200010061030000000000000100000000090100730c010002000100610101006204000000000000050000060000000000000d0100020001006100",
  );
});

test("the bytes of a check for renewals never change", () => {
  const since = { major: 4, group: 5, minor: 0 };
  const bytes = encodeTxn([{
    number: 1,
    group: 2,
    key: "a",
    kind: "unchanged",
    to: "b",
    since,
    count: 6,
    deadlines: 7,
  }]);
  expect(Buffer.from(bytes).toString("hex")).toBe(
    "000000000000000100110100020001006101010062040000000000000500000600000000000007000000000000",
  );
});

test("the bytes of a put that keeps the TTL never change", () => {
  const content = { type: "", bytes: Uint8Array.of(9) };
  const bytes = encodeTxn([{
    number: 1,
    group: 2,
    key: "a",
    kind: "put",
    micros: 3,
    content,
    keepTtl: true,
  }]);
  expect(Buffer.from(bytes).toString("hex")).toBe(
    "00000000000000" + "0100" + "12" + "0100" + "0200" + "010061" + "03000000000000" + "01000000" + "00" +
      "09",
  );
});
