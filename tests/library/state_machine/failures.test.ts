/** A replica stops with a clear error rather than skip a command, or continue with a state that is not its peers'. */
import { expect, test } from "bun:test";
import { Buffer } from "node:buffer";
import { writeFileSync } from "node:fs";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { durable, listing, Process, type Served, startNode, startRegions, type Store } from "./kit.ts";

onVirtualTime();

async function errorOf(served: Served) {
  await until("the replica has stopped", () => served.error !== undefined);
  return served.error!;
}

test("an `apply` that throws stops its replica, commits nothing of it, and is applied after the repair", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const store: Store = { cursor: null, list: [] };
  const cause = new Error("no such column");
  const machine = durable(store);
  const served = await process.serve("a/m", {
    ...machine,
    apply(command) {
      machine.list.push(command);
      if (command === "bad") throw cause;
      return "fine";
    },
  });
  const options = { timeoutMs: 2_000 };
  const [good, bad] = [
    process.machine.call("a/m", "good"),
    failure(process.machine.call("a/m", "bad", options)),
  ];
  expect(await good).toBe("fine");
  const message =
    'Cannot continue the replica of "a/m": `apply` at offset 1 has failed (no such column). No command was skipped';
  expect(await errorOf(served)).toMatchObject({
    cause,
    facts: { reason: "machine-failed", offset: 1 },
    message: expect.stringContaining(message),
  });
  expect(await bad).toMatchObject({ outcome: "applied", message: expect.stringContaining(message) });
  expect(store.list).not.toContain("bad");
  const repaired = durable(store);
  await process.serve("a/m", { ...repaired, apply: (command) => repaired.list.push(command) && "fine" });
  await process.machine.call("a/m", "next");
  expect(repaired.list).toEqual(["good", "bad", "next"]);
});

test("a replica with another result stops before it commits or takes a snapshot", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const { replica } = await process.serve("a/m", listing());
  await process.callAll("a/m", 3);
  await replica.stop();
  const snapshots = async () => (await cluster.node("n1").log("a/m/snapshots").info()).next;
  const before = await snapshots();
  const store: Store = { cursor: null, list: [] };
  const error = await errorOf(
    await process.serve("a/m", { ...durable(store), apply: () => 2 }, { snapshotEvery: 1 }),
  );
  expect(error).toMatchObject({ code: "corrupt", facts: { reason: "diverged", offset: 0 } });
  expect(error.message).toMatch(/it has computed \{.*"result":2\}, and another replica \{.*"result":1\}/);
  expect([store.cursor, await snapshots()]).toEqual([null, before]);
  await process.serve("a/m", listing());
  expect(await process.machine.call("a/m", "next")).toBe(4);
});

test("a replica that would exchange another value than its peer stops", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  await (await process.serve("b/m", listing())).replica.stop();
  await process.serve("a/m", listing());
  const call = process.machine.call(["a/m", "b/m"], { say: "right" });
  await cluster.sleep(100);
  const wrong = await process.serve("a/m", {
    ...listing(),
    apply: (_, { exchange }) => exchange("wrong").catch(() => "caught"),
  });
  expect((await errorOf(wrong)).message).toContain(
    'it would send "wrong" to an exchange, and another replica has sent "right"',
  );
  await process.serve("b/m", listing());
  expect((await call)["b/m"]).toEqual({ "a/m": "right", "b/m": "right" });
});

test("a `restore` that throws or stops early fails the start", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const { replica } = await process.serve("a/m", listing());
  await process.callAll("a/m", 2);
  await replica.snapshot();
  const early = await failure(process.serve("a/m", { ...listing(), restore() {} }));
  expect(early.message).toContain("`restore` has failed (it has returned before the last item");
  const thrown = await failure(
    process.serve("a/m", { ...listing(), restore: () => Promise.reject(new Error("full")) }),
  );
  expect(thrown).toMatchObject({ facts: { reason: "machine-failed" } });
});

slow.test("after a recovery from a lagging copy, replicas with lost commands stop, and a new one serves", async () => {
  await using cluster = await Cluster.start(
    withMeta(parseTopology({
      nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
      groups: [
        { name: "far", acceptors: ["n3"], learners: ["n2", "n3"], keys: [{ to: "m" }] },
        { name: "near", acceptors: ["n1", "n2"], learners: ["n1", "n2"], keys: [{ from: "m" }] },
      ],
    })),
    { durability: "sync", delayMs: () => 1 },
  );
  await cluster.settled();
  using process = new Process(await cluster.client("n1"));
  const store: Store = { cursor: null, list: [] };
  const running = await process.serve("a/m", listing());
  const stopped = await process.serve("a/m", durable(store));
  await process.callAll("a/m", 2, "kept");
  await cluster.sleep(500);
  await cluster.stop("n2");
  await cluster.sleep(3_000);
  await process.callAll("a/m", 2, "lost");
  await cluster.sleep(300);
  await stopped.replica.stop();
  cluster.kill("n3");
  await cluster.open("n2");
  await cluster.sleep(5_000);
  expect(await cluster.carillon("n1", ["recover", "--lose", "n3"])).toMatchObject({ code: 0 });

  // The log grows past the lost offsets before the durable replica returns.
  const fresh = listing();
  const { replica } = await process.serve("a/m", fresh);
  await process.callAll("a/m", 3, "new");
  expect(fresh.list).toEqual(["kept0", "kept1", "new0", "new1", "new2"]);
  const rolledBack = { code: "compacted", facts: { reason: "rolled-back" } };
  expect(await errorOf(running)).toMatchObject(rolledBack);
  expect(await failure(process.serve("a/m", durable(store)))).toMatchObject(rolledBack);

  // A snapshot must not silently replace that state either, once the log no longer reaches back to it.
  for (let snapshots = 0; snapshots < 2; snapshots++) {
    await process.callAll("a/m", 1, "later");
    await replica.snapshot();
  }
  expect(await failure(process.serve("a/m", durable(store)))).toMatchObject(rolledBack);
});

test("a backup restores a partition with its snapshot and an open exchange, and a later cursor is refused", async () => {
  const store: Store = { cursor: null, list: [] };
  let backup: Uint8Array;
  {
    await using cluster = await startNode();
    using process = new Process(cluster.node("n1"));
    const { replica } = await process.serve("a/m", durable(store), { snapshotEvery: 2 });
    await (await process.serve("b/m", listing())).replica.stop();
    await process.callAll("a/m", 9);
    const open = process.machine.call(["a/m", "b/m"], { say: "open" });
    await cluster.sleep(200);
    backup = Buffer.concat(await Array.fromAsync(cluster.node("n1").admin.backup()));
    await process.serve("b/m", listing());
    await open;
    await process.callAll("a/m", 1, "lost");
    await replica.stop();
  }
  await using cluster = await startNode();
  const file = `${cluster.directory("n1")}.backup`;
  writeFileSync(file, backup);
  expect(await cluster.carillon("n1", ["backup", "restore", file])).toMatchObject({ code: 0 });
  using process = new Process(cluster.node("n1"));
  const restored = listing();
  await process.serve("a/m", restored);
  await process.serve("b/m", listing());
  expect(await process.machine.call("a/m", "new")).toBe(11);
  expect(restored.list.slice(8)).toEqual(["c8", { "a/m": "open", "b/m": "open" }, "new"]);
  await process.callAll("a/m", 3);
  expect(await failure(process.serve("a/m", durable(store)))).toMatchObject({
    facts: { reason: "rolled-back" },
  });
});

test(
  "the result of a lost command, appended after a rollback, reaches no caller and stops no replica",
  reaching([
    "state machine: a replica finds the result of another command",
    "state machine: a caller finds the result of another command",
  ], async () => {
    await using cluster = await startNode();
    using process = new Process(cluster.node("n1"));
    const served = await process.serve("a/m", listing());
    await cluster.node("n1").log("a/m/results").append('{"id":"lost","result":"wrong"}');
    expect(await failure(process.machine.call("a/m", "first"))).toMatchObject({
      code: "compacted",
      outcome: "unknown",
    });
    expect([await process.machine.call("a/m", "second"), served.error]).toEqual([2, undefined]);
  }),
);

test("logs that someone has deleted, trimmed or given a retention policy are named", async () => {
  await using cluster = await startRegions();
  const node = cluster.node("na");
  using process = new Process(node);
  const served = await process.serve("a/m", listing());
  await process.callAll("a/m", 3);
  await node.log("a/m/commands").trim(2);
  expect((await failure(process.serve("a/m", listing()))).message).toContain(
    "records that no snapshot replaces were trimmed",
  );
  await node.log("a/m/commands").retain({ ageMs: 86_400_000 });
  const { message } = await failure(process.serve("a/m", listing()));
  expect(await cluster.carillon("na", message.split("carillon ")[1]!.split(" "))).toMatchObject({ code: 0 });
  await node.log("a/m/commands").delete();
  expect(await errorOf(served)).toMatchObject({ facts: { reason: "rolled-back" } });
});

test("closing the handle ends its replicas without an error", async () => {
  await using cluster = await startNode();
  for (const handle of [await cluster.client("n1"), cluster.node("n1")]) {
    using process = new Process(handle);
    const { replica } = await process.serve("a/m", listing());
    await process.callAll("a/m", 1);
    await handle.close();
    expect(await replica.done).toBeUndefined();
  }
});

test("a machine is not served twice, since it would apply its commands again", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const machine = listing();
  await failure(process.serve("a/m", machine, { signal: AbortSignal.abort() }));
  const { replica } = await process.serve("a/m", machine);
  await process.callAll("a/m", 1);
  expect((await failure(process.serve("b/m", machine))).message).toContain("needs its own state");
  await replica.stop();
  expect((await failure(process.serve("a/m", machine))).message).toContain("create a new one");
});

test("a replica that is stopped finishes a slow command, reports a failed commit, and refuses a snapshot", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const store: Store = { cursor: null, list: [] };
  const machine = durable(store);
  const slow = await process.serve("a/m", {
    ...machine,
    apply: (command) => cluster.sleep(5_000).then(() => machine.list.push(command)),
  });
  const call = process.machine.call("a/m", "slow").catch(({ code }) => code);
  await cluster.sleep(100);
  await slow.replica.stop();
  expect([await call, store.list]).toEqual([1, ["slow"]]);

  const commit = () => cluster.sleep(1_000).then(() => Promise.reject(new Error("disk full")));
  const served = await process.serve("a/m", { ...durable(store), commit });
  await process.callAll("a/m", 1);
  await cluster.sleep(1_500);
  const stopped = served.replica.stop();
  await cluster.sleep(100);
  const snapshot = served.replica.snapshot().catch(({ code }) => code);
  await stopped;
  expect(await Promise.race([snapshot, cluster.sleep(5_000)])).toBe("closed");
  expect(served.error?.message).toContain("`commit` has failed (disk full)");
});

test("callers are told why the only replica has failed in a replay, or in its restore", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const told = async () => (await failure(process.machine.call("a/m", "", { timeoutMs: 1_500 }))).message;
  const { replica } = await process.serve("a/m", listing());
  await process.callAll("a/m", 2);
  await replica.snapshot();
  await process.callAll("a/m", 2);
  await replica.stop();

  const merging = listing(["stray"]);
  merging.restore = async (items) => void merging.list.push(...await Array.fromAsync(items));
  expect(await errorOf(await process.serve("a/m", merging))).toMatchObject({ facts: { offset: 2 } });
  expect(await told()).toContain("`snapshot` and `restore` do not reproduce the state");

  await failure(process.serve("a/m", { ...listing(), restore: (items) => void new Set(items as never) }));
  expect(await told()).toContain("must read its items with `for await`");
});
