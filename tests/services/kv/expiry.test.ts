/** TTLs: when entries expire, which node expires them, and renewals. */
import { afterEach, expect, test } from "bun:test";
import { wallBeginsAtMs } from "../../../core/ids.ts";
import { parsePosition } from "../../../core/position.ts";
import { replaceTopology } from "../../../core/topology.ts";
import type { Change } from "../../../services/api.ts";
import { expiredPerCommand } from "../../../services/machines/kv/machine.ts";
import type { Services } from "../../../services/services.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach, type ServicesCluster, twoGroups } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);

/** Lets time pass, and the first node do what is due then. */
async function pass({ sequencer, services: [first] }: ServicesCluster, ms: number): Promise<void> {
  sequencer.pass(ms * 1_000);
  await first!.expiry.end(sequencer.now, () => 1);
  await settled();
}

const keysOf = async ({ kv }: Services): Promise<string[]> => (await kv.scan()).entries.map(({ key }) => key);

test("an entry expires after its TTL, on all nodes and in watches", async () => {
  const all = cluster({ topology: twoGroups });
  const [a, b] = all.services as [Services, Services];
  const put = await a.kv.put("k", "soon", { ttlMs: 1_000 });
  if (!put.ok) throw new Error("refused");
  const expiresAtMs = wallBeginsAtMs + Math.ceil(parsePosition(put.version)!.major / 1_000) + 1_000;
  expect(put.expiresAtMs).toBe(expiresAtMs);
  await a.kv.put("stays", "");
  await a.kv.put("z", "later", { ttlMs: 3_000.5 });
  expect(await b.kv.get("k")).toMatchObject({ expiresAtMs });
  expect((await b.kv.scan({ keysOnly: true })).entries.map((entry) => entry.expiresAtMs !== undefined))
    .toEqual([
      true,
      false,
      true,
    ]);
  const watch = b.kv.watch({ key: "k" })[Symbol.asyncIterator]();
  expect(await watch.next()).toMatchObject({ value: { kind: "put", entry: { expiresAtMs } } });
  await watch.next();
  const next = watch.next();
  await pass(all, 990);
  expect(await keysOf(a)).toEqual(["k", "stays", "z"]);
  await pass(all, 11);
  expect(await keysOf(a)).toEqual(["stays", "z"]);
  expect(await next).toMatchObject({ value: { kind: "delete", key: "k" } });
  await pass(all, 3_000);
  expect([await keysOf(a), a.expiry.next]).toEqual([["stays"], null]);
  expect(a.digest()).toEqual(b.digest());
});

test("an entry does not expire together with one that is due just before it", async () => {
  const all = cluster();
  const [a] = all.services as [Services];
  await a.kv.put("due", "", { ttlMs: 1_000 });
  await a.kv.put("next", "", { ttlMs: 1_010 });
  await pass(all, 1_005);
  expect(await keysOf(a)).toEqual(["next"]);
});

test("a later write decides whether the entry expires, and only its own deadline applies", async () => {
  const all = cluster();
  const [a] = all.services as [Services];
  for (const key of ["stays", "longer", "shorter", "again"]) await a.kv.put(key, "", { ttlMs: 100 });
  await a.kv.put("stays", "");
  await a.kv.put("longer", "", { ttlMs: 1_000 });
  await a.kv.update("shorter", "", { ttlMs: 10 });
  await a.kv.delete("again");
  await a.kv.insert("again", "");
  await pass(all, 11);
  expect(await keysOf(a)).toEqual(["again", "longer", "stays"]);
  await pass(all, 200);
  expect(await keysOf(a)).toEqual(["again", "longer", "stays"]);
  await pass(all, 1_000);
  expect(await keysOf(a)).toEqual(["again", "stays"]);
  // A lost condition changes no deadline either.
  expect((await a.kv.insert("stays", "", { ttlMs: 1 })).ok).toBe(false);
  expect(a.expiry.next).toBe(null);
});

test("an entry does not expire early because timestamps are ahead of the clocks, as they are after a crash", async () => {
  const all = cluster();
  const { sequencer, services: [a] } = all;
  await a!.kv.put("short", "v", { ttlMs: 1_000 });
  await a!.kv.put("long", "v", { ttlMs: 3_000 });
  const now = sequencer.now + 2_000_000;
  sequencer.pass(6_000_000);
  await a!.expiry.end(now, () => 1);
  expect([await a!.kv.get("short"), (await a!.kv.get("long"))?.text()]).toEqual([null, "v"]);
  await a!.expiry.end(now + 1_500_000, () => 1);
  expect(await a!.kv.get("long")).toBeNull();
});

test("an entry is renewed if it still has the version, and a renewal never shortens its TTL", async () => {
  const all = cluster();
  const [a, b] = all.services as [Services, Services];
  const put = await a.kv.put("k", "value", { ttlMs: 100 });
  const version = put.ok ? put.version : "";
  await pass(all, 90);
  const renewed = await b.kv.renew("k", version, 100);
  expect(renewed).toMatchObject({ ok: true });
  expect(await b.kv.renew("k", version, 1)).toMatchObject({
    ok: true,
    expiresAtMs: renewed.ok && renewed.expiresAtMs,
  });
  await pass(all, 90);
  const entry = await a.kv.get("k");
  expect([entry?.version, entry?.text(), entry?.expiresAtMs]).toEqual([
    version,
    "value",
    renewed.ok ? renewed.expiresAtMs : 0,
  ]);
  const other = await a.kv.put("k", "other", { ttlMs: 100 });
  expect(await b.kv.renew("k", version, 100)).toMatchObject({
    ok: false,
    current: { version: other.ok && other.version },
  });
  await pass(all, 101);
  expect(await b.kv.renew("k", other.ok ? other.version : "", 100)).toMatchObject({
    ok: false,
    current: null,
  });
  // An entry without a TTL does not get one.
  const stays = await a.kv.put("stays", "");
  const answer = await a.kv.renew("stays", stays.ok ? stays.version : "", 100);
  expect(answer).toMatchObject({ ok: true });
  expect("expiresAtMs" in answer).toBe(false);
  expect(a.expiry.next).toBe(null);
});

test("invalid TTLs are rejected, and so are all with the merge rr", async () => {
  const [a] = cluster().services as [Services];
  for (const ttlMs of [0, -1, NaN, Infinity, "5" as unknown as number, 1e14]) {
    expect(await failure(a.kv.put("k", "", { ttlMs }))).toMatchObject({ code: "bad-request" });
  }
  const [rr] = cluster({ topology: { merge: "rr" } }).services as [Services];
  expect(await failure(rr.kv.put("k", "", { ttlMs: 5 }))).toMatchObject({ code: "bad-request" });
  expect(await keysOf(rr)).toEqual([]);
});

test("only the coordinator expires entries, unless it cannot, and a group without a quorum blocks no other", async () => {
  const all = cluster({ topology: twoGroups });
  const [a, b] = all.services as [Services, Services];
  await a.kv.put("a", "", { ttlMs: 10 });
  await a.kv.put("z", "", { ttlMs: 10 });
  all.sequencer.pass(11_000);
  await b.expiry.end(all.sequencer.now, () => 1);
  await a.expiry.end(all.sequencer.now, () => 0);
  expect(await keysOf(a)).toEqual(["a", "z"]);
  await b.expiry.end(all.sequencer.now, (group) => group === 1 ? 2 : 1);
  expect(await keysOf(a)).toEqual(["z"]);
  all.sequencer.pass(1_000_000);
  await b.expiry.end(all.sequencer.now, () => 1);
  expect(await keysOf(a)).toEqual([]);
});

test("many entries expire in steps, and the node is notified of the next deadline", async () => {
  const all = cluster();
  const [a] = all.services as [Services];
  let heard = 0;
  a.expiry.onNext = () => heard++;
  await Promise.all(Array.from({ length: 5_000 }, (_, n) => a.kv.put(`k${n}`, "", { ttlMs: 1_000 + n })));
  expect(heard).toBeGreaterThan(0);
  const before = all.sequencer.ordered.length;
  const deletions: Change[] = [];
  const watching = (async () => {
    for await (const change of a.kv.watch({ prefix: "k" }, { after: a.position() })) {
      if (change.kind === "delete") deletions.push(change);
      if (deletions.length === 5_000) return;
    }
  })();
  await settled();
  await pass(all, 10_000);
  await watching;
  expect(await keysOf(a)).toEqual([]);
  const steps = 5_000 / expiredPerCommand;
  // The last one finds that there are no more.
  expect(all.sequencer.ordered.length - before).toBe(steps + 1);
  // One position for each step, and only its last change names it as a position to resume from.
  const last = deletions.filter((change) => change.kind === "delete" && change.more === undefined);
  expect(last.length).toBe(steps);
  expect(new Set(deletions.map((change) => change.kind === "delete" && change.position)).size).toBe(steps);
});

test("a watch that resumes after its last position gets every change once, or a whole position again", async () => {
  const all = cluster();
  const [a, b] = all.services as [Services, Services];
  for (let n = 0; n < 9; n++) await a.kv.put(`k${n}`, "");
  const begin = a.position();
  await a.kv.deleteRange({ start: "k", end: "l" });
  await a.kv.put("k", "after");
  const seen: string[] = [];
  let after = begin;
  // The first watches stop among the deletions.
  for (let tries = 0; !seen.includes("k"); tries++) {
    expect(tries).toBeLessThan(3);
    let count = [3, 7, 10][tries]!;
    for await (const change of (tries % 2 === 0 ? a : b).kv.watch({}, { after })) {
      if (change.kind === "caught-up") continue;
      seen.push(change.kind === "put" ? change.entry.key : change.key);
      if (change.more === undefined) after = change.kind === "put" ? change.entry.version : change.position;
      if (--count === 0) break;
    }
  }
  expect(new Set(seen)).toEqual(new Set(["k", ...Array.from({ length: 9 }, (_, n) => `k${n}`)]));
  expect(seen.filter((key) => key === "k")).toEqual(["k"]);
});

test("a range is deleted as asked, and everything only by name", async () => {
  const all = cluster({ topology: twoGroups });
  const [a, b] = all.services as [Services, Services];
  const keys = ["a", "b/1", "b/2", "c", "n", "z"];
  const fill = async (): Promise<void> => {
    for (const key of keys) await a.kv.put(key, "");
  };
  await fill();
  expect(await b.kv.deleteRange({ prefix: "b/" })).toMatchObject({ deleted: 2 });
  expect(await keysOf(a)).toEqual(["a", "c", "n", "z"]);
  const { deleted, position } = await b.kv.deleteRange({ start: "c", end: "z" });
  expect([deleted, await keysOf(a), position > (await a.kv.get("z"))!.version]).toEqual([
    2,
    ["a", "z"],
    true,
  ]);
  for (const range of [{}, { prefix: "" }, { start: "" }, null, { everything: false }]) {
    expect(await failure(a.kv.deleteRange(range as { prefix: string }))).toMatchObject({
      code: "bad-request",
    });
  }
  await fill();
  expect(await a.kv.deleteRange({ everything: true })).toMatchObject({ deleted: 6 });
  expect(await keysOf(b)).toEqual([]);
  await settled();
  expect(a.digest()).toEqual(b.digest());
});

test("with very many entries a range is deleted in steps", async () => {
  const all = cluster();
  const [a] = all.services as [Services];
  await Promise.all(Array.from({ length: 20_001 }, (_, n) => a.kv.put(`k${n}`, "")));
  const before = all.sequencer.ordered.length;
  expect(await a.kv.deleteRange({ start: "k", end: "l" })).toMatchObject({ deleted: 20_001 });
  expect([await keysOf(a), all.sequencer.ordered.length - before]).toEqual([[], 3]);
});

test("added entries get keys in the order of their positions, also when they are sent twice", async () => {
  const all = cluster({ topology: twoGroups });
  const [a, b] = all.services as [Services, Services];
  const added = await Promise.all([a, b, a, b].map(({ kv }, n) => kv.add("jobs/", String(n), { ttlMs: 50 })));
  const first = await a.kv.add("jobs/", "once", { idempotencyKey: "x" });
  expect(await b.kv.add("jobs/", "once", { idempotencyKey: "x" })).toEqual({ ...first, replayed: true });
  for (const { key, version } of added) expect(key).toBe(`jobs/${version}`);
  const { entries } = await a.kv.scan({ prefix: "jobs/" });
  expect(entries.map(({ key, version }) => ({ key, version }))).toEqual(
    [...added, first].map(({ key, version }) => ({ key, version })).sort((x, y) =>
      x.version < y.version ? -1 : 1
    ),
  );
  await pass(all, 51);
  expect(await keysOf(a)).toEqual([first.key]);
});

test("a node that is catching up with a group does not expire its entries", async () => {
  const { services: [a, b], sequencer: { topology } } = cluster();
  const { groups: [main], ...rest } = structuredClone(topology);
  const learnedBy = (learners: readonly number[], next?: readonly number[]): void =>
    replaceTopology(topology, {
      ...rest,
      groups: [{
        ...main!,
        learners,
        ...(next === undefined ? {} : { next: { learners: next, ready: [] } }),
      }],
    });
  learnedBy([1], [1, 2]);
  let looks = 0;
  b!.expiry.onNext = () => looks++;
  await a!.kv.put("ends", "x", { ttlMs: 1_000 });
  await settled();
  expect([looks, b!.expiry.next]).toEqual([1, null]);

  learnedBy([1, 2]);
  b!.remap();
  expect([looks, b!.expiry.next]).toEqual([2, a!.expiry.next]);
});
