/** `kv.revert` on whole nodes. */
import { expect, spyOn, test } from "bun:test";
import type { Kv, Reverted } from "../../../services/api.ts";
import * as scans from "../../../services/kv/scan.ts";
import { root, tokenFor } from "../../edge/security/credentials/callers.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { startThreeRegions } from "../../harness/three_regions.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { fill, lines, now, started, state } from "./kit.ts";

onVirtualTime();

const versions = async (kv: Kv, ...keys: string[]): Promise<unknown[]> =>
  (await kv.getMany(keys)).map((entry) => entry?.version);

slow.test.each(["embedded", "over HTTP"])(
  "it restores values and types, and touches nothing else (%s)",
  async (how) => {
    await using cluster = await started(1);
    const { kv } = how === "embedded" ? cluster.node("n1") : await cluster.client("n1");
    const binary = Uint8Array.of(116, 47, 255);
    for (const key of ["t/changed", "t/deleted", "t/equal", "t/rewritten", "t/typed", "u", binary]) {
      await kv
        .put(key, "1");
    }
    const to = await now(kv);
    for (const key of ["t/changed", "t/created", "t/passing", "t/rewritten", "u"]) await kv.put(key, "2");
    await kv.put("t/rewritten", "1");
    await kv.put("t/typed", { json: 1 });
    for (const key of ["t/deleted", "t/passing", binary]) await kv.delete(key);
    const [before, untouched] = [await state(kv), await versions(kv, "t/equal", "t/rewritten", "u")];

    const dry = await kv.revert({ prefix: "t/" }, to, { dryRun: true });
    expect(lines(dry)).toEqual([
      "restored t/changed",
      "deleted t/created",
      "recreated t/deleted",
      "restored t/typed",
      "recreated t/\ufffd",
    ]);
    expect(await state(kv)).toEqual(before);

    const done = await kv.revert({ prefix: "t/" }, to);
    expect(done).toMatchObject({
      to,
      restored: 2,
      recreated: 2,
      deleted: 1,
      skipped: 0,
      transactions: 1,
      cursor: null,
    });
    expect(done.changes).toEqual(dry.changes);
    expect(Object.values(await state(kv))).toEqual(["1", "1", "1", "1", "1", "1", "2"]);
    expect((await kv.get("t/typed"))!.type).toBe("text/plain;charset=utf-8");
    expect(await versions(kv, "t/equal", "t/rewritten", "u")).toEqual(untouched);
    expect((await kv.get(binary))!.version).toBe(done.position);

    expect(await kv.revert({ prefix: "t/" }, to)).toMatchObject({ transactions: 0, changes: [] });
    expect(lines(await kv.revert({ key: "t/changed" }, done.from))).toEqual(["restored t/changed"]);
    await kv.revert({ everything: true }, done.from);
    expect(await state(kv)).toEqual(before);
  },
);

test("an entry gets its old expiry time, and one that would have expired stays away", async () => {
  await using cluster = await started(1);
  const { kv } = cluster.node("n1");
  for (const key of ["deleted", "persisted"]) await kv.put(key, "v", { ttlMs: 60_000 });
  for (const key of ["expired", "renewed"]) await kv.put(key, "v", { ttlMs: 2_000 });
  await kv.put("shortened", "v");
  const [to, { expiresAtMs }] = [await now(kv), (await kv.get("deleted"))!];
  await kv.delete("deleted");
  await kv.put("persisted", "v");
  await kv.put("shortened", "v", { ttlMs: 60_000 });
  await kv.renew("renewed", (await kv.get("renewed"))!.version, 60_000);
  await cluster.sleep(5_000);
  expect(lines(await kv.revert({ everything: true }, to)))
    .toEqual(["recreated deleted", "skipped expired expired", "restored persisted", "restored shortened"]);
  for (const key of ["deleted", "persisted"]) {
    expect(Math.abs((await kv.get(key))!.expiresAtMs! - expiresAtMs!)).toBeLessThan(100);
  }
  expect((await kv.get("shortened"))!.expiresAtMs).toBeUndefined();
  expect((await kv.revert({ everything: true }, to)).transactions).toBe(0);
});

test("locks, etcd's leases, and the keys of ended and new leases are left alone", async () => {
  await using cluster = await started(1);
  const { kv } = cluster.node("n1");
  const leased = { bytes: new Uint8Array(), type: "application/x-etcd;v=1;version=1;lease=00000000000000aa" };
  const first = await kv.lock("job");
  await kv.put("etcd/keys/left", leased);
  await kv.put("etcd/keys/plain", "1");
  const to = await now(kv);
  await first.release();
  await using second = await kv.lock("job");
  await kv.deleteRange({ prefix: "etcd/keys/" });
  await kv.put("etcd/keys/joined", leased);
  await kv.put("etcd/leases/granted/00000000000000aa", { json: { ttl: 60 } });
  expect(lines(await kv.revert({ everything: true }, to))).toEqual([
    "skipped etcd/keys/joined lease",
    "skipped etcd/keys/left lease",
    "recreated etcd/keys/plain",
    `skipped job.lock/${first.token} lock`,
    `skipped job.lock/${second.token} lock`,
  ]);
  expect((await kv.revert({ everything: true }, to)).transactions).toBe(0);
});

slow.test("a write during the revert is kept", async () => {
  await using cluster = await started(1);
  const node = cluster.node("n1");
  const { kv } = node;
  const to = await fill(node, "k", 1_002, () => "old");
  await fill(node, "k", 1_005, () => "bad");
  const first = await kv.revert({ start: "k", end: "l" }, to, { paged: true });
  await node.txn().put("k01000", "new").put("k01002", "new").delete("k01001").put("k01009", "new").commit();
  expect(lines(await kv.revert({ start: "k", end: "l" }, to, { cursor: first.cursor! }))).toEqual([
    "skipped k01000 written",
    "skipped k01001 written",
    "skipped k01002 written",
    "deleted k01003",
    "deleted k01004",
  ]);
  expect(await state(kv, "k01")).toEqual({ k01000: "new", k01002: "new", k01009: "new" });
});

test("1 000 changes among many equal keys are one transaction, and large values take several", async () => {
  await using cluster = await started(1);
  const node = cluster.node("n1");
  await fill(node, "k", 3_000, () => "old");
  for (const key of ["v1", "v2", "v3"]) await node.kv.put(key, key[1]!.repeat(1 << 20));
  const [to, before] = [await now(node.kv), await state(node.kv)];
  await node.kv.deleteRange({ start: "k00700", end: "k01700" });
  await node.kv.deleteRange({ start: "v", end: "w" });
  expect(await node.kv.revert({ start: "k", end: "l" }, to)).toMatchObject({
    recreated: 1_000,
    transactions: 1,
  });
  expect(await node.kv.revert({ start: "v", end: "w" }, to)).toMatchObject({ recreated: 3, transactions: 3 });
  expect(await state(node.kv)).toEqual(before);
});

slow.test("its own writes do not evict the history that it needs, even if it is interrupted and repeated", async () => {
  await using cluster = await started(1, { serviceLimits: { historyBytes: 2 << 20 } });
  const { kv } = await cluster.client("n1");
  const to = await fill(cluster.node("n1"), "k", 4_000, (index) => `old ${index}`);
  const before = await state(kv);
  await fill(cluster.node("n1"), "k", 4_000, () => "x".repeat(1_000));
  let cursor = {};
  for (let step = 0; step < 3; step++) {
    cursor = { cursor: (await kv.revert({ start: "k", end: "l" }, to, { paged: true, ...cursor })).cursor };
    await cluster.sleep(1_000);
  }
  expect(await kv.revert({ start: "k", end: "l" }, to)).toMatchObject({ restored: 1_000, transactions: 1 });
  expect(await state(kv)).toEqual(before);
  // Its hold has ended.
  await fill(cluster.node("n1"), "k", 1_000, () => "x".repeat(1_000));
  await cluster.sleep(2_000);
  expect(await failure(kv.get("k00000", { at: to }))).toMatchObject({ code: "compacted" });
});

slow.test.each(["a dry run", "a repeat that fails"])(
  "%s leaves an interrupted revert the history that it needs",
  async (between) => {
    await using cluster = await started(1, { serviceLimits: { historyBytes: 2 << 20 } });
    const node = cluster.node("n1");
    const { kv } = node;
    const to = await fill(node, "k", 4_000, (index) => `old ${index}`);
    const before = await state(kv);
    await fill(node, "k", 4_000, () => "x".repeat(1_000));
    let cursor = {};
    for (let step = 0; step < 3; step++) {
      cursor = { cursor: (await kv.revert({ start: "k", end: "l" }, to, { paged: true, ...cursor })).cursor };
    }
    if (between === "a dry run") await kv.revert({ start: "k", end: "l" }, to, { dryRun: true });
    else await failure(kv.revert({ start: "k", end: "l" }, to, { signal: AbortSignal.abort() }));
    await cluster.sleep(2_000);
    expect(await kv.revert({ start: "k", end: "l" }, to)).toMatchObject({ restored: 1_000 });
    expect(await state(kv)).toEqual(before);
  },
);

test.each(["embedded", "over HTTP", "with a token"])(
  "a time before all keys of a range is refused (%s)",
  async (how) => {
    await using cluster = await started(1, { options: () => ({ token: root }) });
    const own = cluster.node("n1").kv;
    const token = how === "with a token"
      ? await tokenFor(cluster.node("n1"), "app", ["keys t/*=write"])
      : root;
    const { kv } = how === "embedded" ? cluster.node("n1") : await cluster.client("n1", token);
    await own.put("other", "v");
    await cluster.sleep(4_000);
    await own.put("t/a", "v");
    await own.put("t/b", "v");
    expect(await failure(kv.revert({ prefix: "t/" }, "2s ago", { dryRun: true }))).toMatchObject({
      code: "bad-request",
    });
    const { code, outcome, facts } = await failure(kv.revert({ prefix: "t/" }, "2s ago"));
    expect([code, outcome, await state(own, "t/")]).toEqual(["bad-request", "none", {
      "t/a": "v",
      "t/b": "v",
    }]);
    expect(lines(await kv.revert({ key: "t/a" }, "2s ago"))).toEqual(["deleted t/a"]);
    expect(lines(await kv.revert({ prefix: "t/" }, facts!["to"] as string))).toEqual(["deleted t/b"]);
    expect(lines(await kv.revert({ prefix: "t/" }, "2s ago"))).toEqual([]);
  },
);

test("a time before the first write is beyond the history, as in a new or restored cluster", async () => {
  await using cluster = await started(1);
  const { kv } = cluster.node("n1");
  const { position } = await cluster.node("n1").txn().put("t/a", "v").commit();
  expect(await kv.revert({ prefix: "u/" }, "1h ago")).toMatchObject({ transactions: 0 });
  await kv.put("t/b", "v");
  expect(await failure(kv.revert({ prefix: "t/" }, "1h ago")))
    .toMatchObject({ code: "compacted", outcome: "none", facts: { oldest: position } });
  expect(await state(kv)).toEqual({ "t/a": "v", "t/b": "v" });
  expect(lines(await kv.revert({ prefix: "t/" }, position))).toEqual(["deleted t/b"]);
});

const twoGroups = { groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }] };

test("if the history of one group falls short, it says how far that reaches and changes nothing", async () => {
  await using cluster = await started(1, { serviceLimits: { historyBytes: 256 << 10 } }, twoGroups);
  const { kv } = await cluster.client("n1");
  const to = await fill(cluster.node("n1"), "a", 1_100, () => "old");
  await kv.deleteRange({ start: "a", end: "b" });
  for (let round = 0; round < 100; round++) await kv.put("z", "v".repeat(20_000));
  const { code, outcome, message, facts } = await failure(kv.revert({ everything: true }, to));
  const time = new Date(facts!["oldestAtMs"] as number).toISOString();
  expect([code, outcome, message]).toEqual([
    "compacted",
    "none",
    `Cannot revert these keys that far: their history reaches back only to ${
      facts!["oldest"]
    } (${time}); nothing was changed`,
  ]);
  expect(await state(kv, "a")).toEqual({});
  expect((await kv.revert({ start: "a", end: "b" }, to)).recreated).toBe(1_100);
});

test("under the merge rr, it takes a position, and one transaction for each group", async () => {
  await using cluster = await started(1, {}, { ...twoGroups, merge: "rr" });
  const { kv } = cluster.node("n1");
  for (const key of ["a", "z"]) await kv.put(key, "old");
  const to = await now(kv);
  for (const key of ["a", "b", "z"]) await kv.put(key, "new");
  const done = await kv.revert({ everything: true }, to);
  expect([done.transactions, done.toAtMs, await state(kv)]).toEqual([2, undefined, { a: "old", z: "old" }]);
});

slow.test("it is atomic across regions, also at a node that has none of the replicas", async () => {
  await using cluster = await startThreeRegions("a");
  const { kv } = await cluster.client("a");
  const [to, before] = [new Date(Date.now()), await state(kv)];
  await cluster.node("a").txn().delete("b/0").put("c/0", "bad").put("c/1", "bad").commit();
  const done = await kv.revert({ start: "b" }, to);
  expect([done.transactions, lines(done)]).toEqual([1, ["recreated b/0", "restored c/0", "deleted c/1"]]);
  expect(await versions(kv, "b/0", "c/0")).toEqual([done.position, done.position]);
  expect(await state(kv)).toEqual(before);
});

slow.test("a lost region stops it before it writes, or else its error names the position that completes it", async () => {
  await using cluster = await startThreeRegions("a");
  const { kv } = cluster.node("a");
  await fill(cluster.node("b"), "b/", 1_200, () => "old");
  const [to, before] = [await now(kv), await state(kv)];
  await kv.deleteRange({ start: "b" });
  const options = { timeoutMs: 1_000 };

  let heal = cluster.partition(["c"]);
  expect(await failure(kv.revert({ start: "b" }, to, options))).toMatchObject({ outcome: "none" });
  expect(await state(kv, "b")).toEqual({});
  heal();
  await cluster.sleep(5_000);

  const reverting = failure(kv.revert({ start: "b" }, to, options));
  for await (const { kind } of cluster.node("b").kv.watch({ prefix: "b/" })) if (kind === "put") break;
  heal = cluster.partition(["c"]);
  expect(await reverting).toMatchObject({ outcome: "unknown", facts: { to } });
  heal();
  await cluster.sleep(5_000);
  expect(await kv.revert({ start: "b" }, to)).toMatchObject({ recreated: 202 });
  expect(await state(kv)).toEqual(before);
});

test("it needs the right to write the range, and a cursor does not widen that", async () => {
  await using cluster = await started(1, { options: () => ({ token: root }) });
  const admin = await cluster.client("n1", root);
  const clientWith = async (name: string, grant: string): Promise<Kv> =>
    (await cluster.client("n1", await tokenFor(admin, name, [grant]))).kv;
  const [writer, reader] = [
    await clientWith("writer", "keys t/*=write"),
    await clientWith("reader", "keys t/*=read"),
  ];
  await fill(admin, "a", 1_001, () => "old");
  const { position: to } = await admin.txn().put("t/k", "old").put("u", "old").commit();
  await admin.kv.deleteRange({ everything: true });
  for (
    const refused of [reader.revert({ prefix: "t/" }, to), writer.revert({ start: "t", end: "u" }, to)].map(
      failure,
    )
  ) {
    expect(await refused).toMatchObject({ code: "forbidden" });
  }
  const { cursor }: Reverted = await admin.kv.revert({ everything: true }, to, { paged: true, dryRun: true });
  await writer.revert({ prefix: "t/" }, to, { cursor: cursor! });
  expect(await state(admin.kv)).toEqual({ "t/k": "old" });
});

slow.test.each([0, 1_500])(
  "what fits one transaction is all or nothing, also among %d skipped keys",
  async (skipped) => {
    await using cluster = await started(2, { delayMs: () => 20 });
    const node = cluster.node("n1");
    const { kv } = await cluster.client("n2");
    const { position: to } = await node.txn().sum("t/a", 100).sum("t/b", 100).sum("t/c", 100).commit();
    for (const name of ["t/0", "t/a"]) await fill(node, `${name}.lock/000000000000000`, skipped, () => "");
    await node.txn().sum("t/a", -50).sum("t/b", 50).commit();
    const balances = async () => (await kv.getMany(["t/a", "t/b", "t/c"])).map((one) => one!.json());
    const transfers: Promise<unknown>[] = [];
    const timer = setInterval(() => transfers.push(node.txn().sum("t/b", 1).sum("t/c", -1).commit()), 10);
    const refused = await failure(kv.revert({ prefix: "t/" }, to).finally(() => clearInterval(timer)));
    const { length } = await Promise.all(transfers);
    expect(refused).toMatchObject({ code: "check-failed", outcome: "none", facts: { to } });
    expect(await balances()).toEqual([50, 150 + length, 100 - length]);
    expect(await kv.revert({ prefix: "t/" }, to)).toMatchObject({
      restored: 3,
      skipped: 2 * skipped,
      transactions: 1,
    });
    expect(await balances()).toEqual([100, 100, 100]);
  },
);

slow.test("keys that expire during the revert do not make it fail", async () => {
  await using cluster = await started(3, { delayMs: () => 100 });
  const node = cluster.node("n2");
  const to = await fill(node, "k", 100, () => "old");
  const before = await state(node.kv);
  await Promise.all(Object.keys(before).map((key, at) => node.kv.put(key, "bad", { ttlMs: 10 + at * 50 })));
  await cluster.sleep(1_000);
  expect(await node.kv.revert({ start: "k", end: "l" }, to)).toMatchObject({ skipped: 0, transactions: 1 });
  expect(await state(node.kv)).toEqual(before);
});

test("it does not read the keys between two changes", async () => {
  await using cluster = await started(1);
  const node = cluster.node("n1");
  const to = await fill(node, "k", 8_000, () => "old");
  await node.txn().delete("k00000").put("k05000", "bad").put("k05001", "bad").commit();
  using pages = spyOn(scans, "scanGroup");
  expect(lines(await node.kv.revert({ start: "k", end: "l" }, to))).toEqual([
    "recreated k00000",
    "restored k05000",
    "restored k05001",
  ]);
  expect(pages).toHaveBeenCalledTimes(5);
});

test("renewals stay in force: those before the mistake, and those before a repeat", async () => {
  await using cluster = await started(1, { simulation: { stepMs: 100 } });
  const node = cluster.node("n1");
  const { kv } = node;
  const keys = ["deleted", "ended", "overwritten"];
  const { position: to } = await keys.reduce((txn, key) => txn.put(key, "good", { ttlMs: 3_000 }), node.txn())
    .commit();
  for (const key of keys) await kv.renew(key, to, key === "ended" ? 6_000 : 60_000);
  const { expiresAtMs } = (await kv.get("overwritten"))!;
  await cluster.sleep(4_000);
  await node.txn().delete("deleted").put("ended", "bad").put("overwritten", "bad").commit();
  await cluster.sleep(3_000);
  const done = await kv.revert({ everything: true }, to);
  expect(lines(done)).toEqual(["recreated deleted", "deleted ended", "restored overwritten"]);
  expect(Math.abs((await kv.get("overwritten"))!.expiresAtMs! - expiresAtMs!)).toBeLessThan(500);
  await kv.renew("overwritten", done.position, 600_000);
  expect(lines(await kv.revert({ everything: true }, to))).toEqual(["skipped ended expired"]);
});
