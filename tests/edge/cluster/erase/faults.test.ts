/** `erase` with crashes, pauses, outages, moves and writers. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { failure } from "../../../harness/failure.ts";
import { reaching } from "../../../harness/marks.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { amounts, fill, prefix, start } from "./kit.ts";

onVirtualTime();

slow.test(
  "another node finishes the erase of one that has crashed",
  reaching(["erase: is taken over"], async () => {
    await using cluster = await start({ fra: 3 }, { durability: "async" });
    const db = cluster.node(2);
    for (const [step, node] of [["is recorded", 3], ["has deleted", 1]] as const) {
      await fill(db, prefix);
      const at = (await db.kv.get(`${prefix}k0`))!.version;
      const paused = cluster.pauseAt(`erase: ${step}`, [node]);
      void cluster.node(node).erase(prefix);
      await paused;
      cluster.kill(node);
      await cluster.sleep(10_000);
      expect(await amounts(db)).toEqual([0, 0]);
      expect((await failure(db.kv.get(`${prefix}k0`, { at }))).code).toBe("compacted");
      await cluster.open(node);
      await cluster.settled();
    }
  }),
);

test("a single node resumes an erase after its restart", async () => {
  await using cluster = await start({ fra: 1 }, { durability: "sync", hasPageCache: true });
  await fill(cluster.node(1), prefix);
  const paused = cluster.pauseAt("erase: is recorded");
  void cluster.node(1).erase(prefix);
  await paused;
  cluster.cutPower(1);
  await cluster.open(1);
  await cluster.sleep(6_000);
  expect(await amounts(cluster.node(1))).toEqual([0, 0]);
});

slow.test("a late step deletes nothing that is written after the erase", async () => {
  await using cluster = await start({ fra: 3 });
  const [db, late] = [cluster.node(1), cluster.at(3)];
  const log = late.log(`${prefix}events`);
  spyOn(late, "log").mockReturnValue(log);
  // neighbours.test.ts has the step that deletes keys.
  const steps = [[late.kv, "scan", 1], [log, "delete", 1]];
  for (
    const [target, method, keys] of steps as [
      Record<string, (...args: unknown[]) => unknown>,
      string,
      number,
    ][]
  ) {
    await fill(db, prefix, keys);
    const [reached, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const original = target[method]!;
    target[method] = async function (...args) {
      target[method] = original;
      reached.resolve();
      await released.promise;
      return original.apply(this, args);
    };
    const slow = cluster.node(3).erase(prefix);
    await reached.promise;
    const result = await db.erase(prefix);
    await fill(db, prefix, keys, "new");
    released.resolve();
    expect([method, await slow, await amounts(db)]).toEqual([method, result, [keys, 1]]);
  }
});

slow.test("a writer neither blocks an erase nor goes unnoticed, and keeps its region", async () => {
  await using cluster = await start({ fra: 1, sin: 1 }, { delayMs: () => 5 });
  const db = cluster.node(1);
  await db.place(prefix, "sin");
  await fill(db, prefix, 200);
  let isWriting = true;
  const writer = (async () => {
    for (; isWriting; await cluster.sleep(5)) await cluster.node(2).kv.put(`${prefix}k1`, "new");
  })();
  const { code, stdout, stderr } = await cluster.carillon(1, ["erase", prefix, "--unplace", "--json"]);
  isWriting = false;
  await writer;
  expect(JSON.parse(stdout)).toMatchObject({ keys: 200, left: { keys: 1, logs: 0 }, returnedTo: null });
  expect([code === 0, stderr]).toEqual([
    false,
    expect.stringMatching(/Written meanwhile.*carillon erasure e1/s),
  ]);
  expect((await db.locate(prefix)).region).toBe("sin");
});

slow.test("a tenant that is moving does not come back", async () => {
  await using cluster = await start({ fra: 1, sin: 1 }, { delayMs: () => 5 });
  const db = cluster.node(1);
  for (const [at, afterMs] of [0, 20, 60, 120].entries()) {
    await fill(db, prefix, 150);
    const moving = db.place(prefix, at % 2 === 0 ? "sin" : "fra");
    await cluster.sleep(afterMs);
    await Promise.all([cluster.node(2).erase(prefix), moving]);
    expect(await amounts(db)).toEqual([0, 0]);
  }
});

slow.test("an erase that waits for a region says so, becomes overdue, and ends without its caller", async () => {
  await using cluster = await start({ fra: 1, iad: 1, sin: 1 });
  const [db, client] = [cluster.node(1), await cluster.client(1)];
  await fill(db, prefix);
  const heal = cluster.partition(["sin-1"]);
  const unbegun = await failure(client.erase("sin/tenant/4/", { timeoutMs: 3_000 }));
  expect([unbegun.outcome, unbegun.message]).toEqual(["none", expect.stringContaining("Nothing was erased")]);
  const error = await failure(client.erase(prefix, { timeoutMs: 12_000 }));
  expect(error).toMatchObject({ code: "timeout", outcome: "unknown", facts: { isErasing: true } });
  expect(error.message).toMatch(/are deleted.*waits for group sin\. The erase continues/);
  expect(await amounts(db)).toEqual([0, 0]);

  const isOverdue = async () => (await db.admin.unmet()).unmet.some(({ kind }) => kind === "erasure-overdue");
  expect(await isOverdue()).toBe(false);
  const [store, key] = [cluster.at(1).cluster!, `erase/${prefix}`];
  // This is also the stored format.
  const job = {
    format: 1,
    prefix,
    keys: 1,
    logs: 1,
    node: 1,
    sinceMs: 0,
    forcedEpoch: 0,
    unplace: false,
    calls: [],
  };
  await store.put(key, { json: job });
  await cluster.sleep(5_000);
  expect(await isOverdue()).toBe(true);
  heal();
  await cluster.sleep(10_000);
  await until("the erase has finished", async () => !await isOverdue());
  expect((await store.get(key))!.json<object>()).toMatchObject({ prefix, result: { keys: 1, logs: 1 } });
  await store.put(key, { json: { ...job, result: {} } });
  await until("an old result is dropped", async () => await store.get(key) === null);
});

test("a tenant that has filled the disks can be erased", async () => {
  await using cluster = await start({ fra: 3 });
  const db = await cluster.client(2);
  await fill(db, prefix, 200);
  for (const { disks, orderer } of cluster.ids.map((id) => cluster.running(id))) {
    orderer.full = true;
    disks.setFull(true);
  }
  await cluster.sleep(500);
  await db.erase(prefix);
  expect([await amounts(db), (await failure(db.kv.put("other", "x"))).code]).toEqual([[0, 0], "disk-full"]);
});

test("jobs that cannot purge yet keep no other from deleting", async () => {
  await using cluster = await start({ fra: 1 });
  const [db, { kv }, released] = [cluster.node(1), cluster.at(1), Promise.withResolvers<void>()];
  const purge = kv.purge.bind(kv);
  kv.purge = (...args) => released.promise.then(() => purge(...args));
  const prefixes = Array.from({ length: 20 }, (_, at) => `tenant/${at}/`);
  await Promise.all(prefixes.map((one) => fill(db, one)));
  const erased = Promise.all(prefixes.map((one) => db.erase(one)));
  await cluster.sleep(1_000);
  expect(await amounts(db, "tenant/")).toEqual([0, 0]);
  released.resolve();
  await erased;
});

test("a recovery that reopens a finished erase suspends it, and spares the new tenant", async () => {
  await using cluster = await start({ fra: 3 });
  const [db, store, key] = [cluster.node(1), cluster.at(1).cluster!, `erase/${prefix}`];
  const { admin } = db;
  await db.erase(prefix, { idempotencyKey: "first" });
  await fill(db, prefix, 1, "new");
  // The survivor's copy lacks the end of the job.
  await store.put(key, { json: { ...(await store.get(key))!.json<object>(), result: undefined } });
  const lost = ["fra-2", "fra-3"];
  cluster.kill(...lost);
  await cluster.sleep(5_000);
  for (const step of [admin.forceRecovery, admin.finishRecovery]) {
    await step(lost);
    await cluster.sleep(7_000);
    expect(await amounts(db)).toEqual([1, 1]);
    expect((await admin.unmet()).unmet.filter(({ kind }) => kind === "erasure-overdue")).toMatchObject([{
      needsOperator: true,
    }]);
  }
  expect((await failure(db.erase(prefix, { idempotencyKey: "first" }))).message).toContain(
    "has suspended it",
  );
  expect(await db.erase(prefix)).toMatchObject({ keys: 1, left: { keys: 0, logs: 0 } });
});

slow.test(
  "no erase begins or reports its end in a recovery that may be abandoned",
  reaching(["erase: meets an unfinished recovery"], async () => {
    await using cluster = await start({ fra: 3 }, { durability: "sync" });
    const [db, store, key] = [cluster.node(1), cluster.at(1).cluster!, `erase/${prefix}`];
    await db.erase(prefix, { idempotencyKey: "first" });
    const finished = (await store.get(key))!.json<object>();
    const lost = ["fra-2", "fra-3"];
    await fill(db, prefix);
    await store.put(key, { json: { ...finished, result: undefined } });
    cluster.kill(...lost);
    await cluster.sleep(5_000);
    await db.admin.forceRecovery(lost);
    await cluster.sleep(1_000);
    // The old quorum has the job as unfinished, and would run it if it returned.
    expect(await failure(db.erase(prefix))).toMatchObject({
      outcome: "none",
      facts: { because: { kind: "unfinished-recovery", next: "carillon doctor" } },
    });
    expect(await amounts(db)).toEqual([1, 1]);
    // The forced epoch has decided the job's last write.
    await store.put(key, { json: finished });
    expect((await failure(db.erase(prefix, { idempotencyKey: "first" }))).message).toContain("do not reuse");
    await db.admin.finishRecovery(lost);
    expect(await db.erase(prefix)).toMatchObject({ keys: 1, left: { keys: 0, logs: 0 } });
  }),
);

slow.test.each(["started", "removed"])(
  "if a recovery only lacks its next epoch, an erase names the acceptor that has to be %s",
  async (remedy) => {
    await using cluster = await start({ fra: 3 }, { durability: "sync" });
    const db = cluster.node(1);
    await fill(db, prefix);
    cluster.kill("fra-2", "fra-3");
    await cluster.sleep(5_000);
    await db.admin.forceRecovery(["fra-2", "fra-3"]);
    await cluster.sleep(1_000);
    await cluster.control(1).recovery.removeLost(["fra-2"]);
    await cluster.sleep(1_000);
    expect(await failure(db.erase(prefix))).toMatchObject({
      message: expect.stringContaining("waits for fra-3"),
      facts: { because: { kind: "unfinished-recovery", next: "carillon recover --lose fra-3" } },
    });
    if (remedy === "started") await cluster.open("fra-3");
    else expect((await cluster.carillon(1, ["recover", "--lose", "fra-3"])).code).toBe(0);
    await cluster.sleep(5_000);
    expect(await db.erase(prefix)).toMatchObject({ keys: 1, left: { keys: 0, logs: 0 } });
  },
);

slow.test("an abandoned recovery deletes nothing that was written after a finished erase", async () => {
  const topology = withMeta(parseTopology({
    nodes: ["n1", "n2", "n3", "n4", "n5"].map((name) => ({ name })),
    groups: [{ name: "main", acceptors: ["n4"], learners: ["n4"], keys: [{}] }, {
      name: "side",
      acceptors: ["n1", "n2", "n3", "n5"],
    }],
  }));
  await using cluster = await Cluster.start(topology, {
    durability: "sync",
    delayMs: () => 1,
    options: () => ({ onCrash: () => {} }),
  });
  await cluster.settled();
  const [db, lost] = [cluster.node("n4"), ["n1", "n2", "n5"]];
  const reuse = () => db.erase(prefix).then(() => db.kv.put(`${prefix}k`, "new"));
  await db.kv.put(`${prefix}k`, "old");
  const paused = cluster.pauseAt("erase: is recorded", ["n1"]);
  void cluster.node("n1").erase(prefix);
  await paused;
  await cluster.sleep(50);
  cluster.kill(...lost);
  await cluster.sleep(5_000);
  for (const node of ["n3", "n4"]) await cluster.node(node).admin.forceRecovery(lost);
  await cluster.sleep(3_000);
  const isReused = await reuse().then(() => true, () => false);
  await cluster.restart(["n4"], async () => {
    cluster.kill("n3");
    await cluster.open(...lost);
    await cluster.sleep(6_000);
    await cluster.node("n1").admin.abandonRecovery();
  });
  await cluster.sleep(20_000);
  const { kv } = cluster.node("n4");
  expect((await kv.get(`${prefix}k`))?.text()).toBe(isReused ? "new" : undefined);
  await cluster.node("n4").erase(prefix);
});
