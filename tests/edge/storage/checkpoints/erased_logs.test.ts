/** The erasure of log records, and the call that tells when one erasure is complete. */
import { expect, spyOn, test } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { runtime } from "#runtime";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { checkedText } from "../../../../edge/formats/checked_text.ts";
import { Leftovers } from "../../../../edge/storage/checkpoints/leftovers.ts";
import { formatErasureId, parseErasureId } from "../../../../services/erasure/id.ts";
import { opHandOver } from "../../../../services/machines/kv/moves.ts";
import { opHandOver as opHandOverLogs } from "../../../../services/machines/log/move_command.ts";
import { LogMoves } from "../../../../services/machines/log/moves.ts";
import { namedIn } from "../../../../services/machines/log/named_in.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { failure } from "../../../harness/failure.ts";
import { startRegional } from "../../../harness/regional_cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { stallMovesAt } from "../../../harness/stalled_moves.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { hurried, kindsWith, pendingAt } from "./erasure_kit.ts";

onVirtualTime();

const secret = "ERASE-ME";
const wait = { waitMs: 40_000 };

/** The group `side` lies in the region eu, and has no keys. Only eu1 has replicas of it and of `eu`. */
function start(regions: Record<string, number>): Promise<Cluster> {
  return startRegional({
    regions,
    durability: "async",
    segmentBytes: 64 << 10,
    serviceLimits: { dataFileBytes: 4_000 },
    options: hurried(),
    groups: ([eu, ...others]) => {
      const own = { ...eu!, learners: ["eu1"] };
      return [own, ...others, { ...own, name: "side", acceptors: ["eu1"], keys: [] }];
    },
  });
}

/** Closes the group's data file with live records, which keep it from being compacted for its waste. */
async function seal(cluster: Cluster, group = "eu"): Promise<void> {
  const log = cluster.node("eu1").log(`other/${group}`);
  await log.create({ group });
  await log.append("live".repeat(2_000));
}

/** A log whose first record is the secret, in a data file of its own. */
async function written(cluster: Cluster, name: string, group = "eu") {
  const log = cluster.node("eu1").log(name);
  await log.create({ group });
  await log.appendAll([secret, "kept"]);
  await seal(cluster, group);
  return log;
}

async function expectErased(cluster: Cluster, id: string | undefined, ...nodes: string[]): Promise<void> {
  expect(await cluster.node("eu1").erasure(id!, wait)).toMatchObject({ complete: true, remaining: [] });
  expect(kindsWith(cluster, secret, ...nodes)).toEqual([]);
}

async function remainingOf(cluster: Cluster, id: string | undefined): Promise<string[]> {
  const { remaining } = await cluster.node("eu1").erasure(id!);
  return remaining.map(({ kind, node = "" }) => `${kind} ${node}`.trim());
}

slow.test("a purge erases the records of deleted, recreated and trimmed logs, in any group", async () => {
  await using cluster = await start({ eu: 1 });
  await (await written(cluster, "t/deleted")).delete({ insist: true });
  await (await written(cluster, "t/elsewhere", "side")).delete({ insist: true });
  for (let generation = 0; generation < 2; generation++) {
    await (await written(cluster, "t/again")).delete({ insist: true });
  }
  await (await written(cluster, "t/run")).trim(1);
  const tail = cluster.node("eu1").log("t/tail");
  await tail.create();
  await tail.appendAll([secret, "kept"]);
  await tail.trim(1);
  const { erasure, groups } = await cluster.node("eu1").kv.purge({ prefix: "t/" });
  expect([groups, await remainingOf(cluster, erasure)]).toEqual([["eu", "side"], ["erasing eu1"]]);
  await expectErased(cluster, erasure, "eu1");

  await cluster.restart(["eu1"]);
  await cluster.ready();
  expect(await remainingOf(cluster, erasure)).toEqual([]);
  for (const name of ["t/run", "t/tail"]) {
    const { records } = await cluster.node("eu1").log(name).read({ from: 1 });
    expect(records.map((record) => record.text())).toEqual(["kept"]);
  }
});

slow.test("one log's trimmed records leave the active data file, and its replica stays equal", async () => {
  await using cluster = await startRegional({ regions: { eu: 1 }, durability: "async", options: hurried() });
  const log = cluster.node("eu1").log("audit");
  await log.create();
  await log.appendAll([secret, "k".repeat(70_000)]);
  await log.trim(1);
  const digest = () => cluster.node("eu1").components.services.movingMachines.logs.get(1)!.machine.digest();
  const before = digest();
  const { code, stderr } = await cluster.carillon("eu1", ["log", "purge", "audit", "--wait"]);
  expect([code, stderr]).toEqual([0, expect.stringContaining("The erasure is complete on every node")]);
  expect([kindsWith(cluster, secret, "eu1"), digest()]).toEqual([[], before]);
  expect((await log.read({ from: 1 })).records[0]!.text()).toBe("k".repeat(70_000));
});

test("a purge erases the ids, reasons and schedules of a deleted queue", async () => {
  await using cluster = await start({ eu: 1 });
  const log = (await cluster.client("eu1")).log("t/jobs");
  await log.create({ consumers: ["mail"] });
  await log.append("retried");
  await seal(cluster);
  const { jobs } = await log.consumer("mail").take();
  // Each gets a data file of its own.
  const writes = {
    reason: (reason: string) =>
      log.consumer("mail").settle({ retry: [jobs[0]!.id], afterMs: 3_600_000, reason }),
    schedule: (value: string) => log.schedule("yearly", { cron: "0 0 1 7 *" }, value),
    id: (id: string) => log.append("waiting", { delayMs: 3_600_000, id }),
  };
  for (const [name, write] of Object.entries(writes)) {
    await write(secret + name);
    await seal(cluster);
    await until(
      `the ${name} is in a data file`,
      () => kindsWith(cluster, secret + name, "eu1").includes("data"),
    );
  }
  await log.delete({ insist: true });
  await expectErased(cluster, (await cluster.node("eu1").kv.purge({ key: "t/jobs" })).erasure, "eu1");
});

slow.test("silence and copies count only at nodes that have or had a role in a group with the data", async () => {
  await using cluster = await start({ eu: 2, us: 3, za: 1 });
  const { kv, admin, place } = cluster.node("eu1");
  await kv.put("t/a", secret);
  await admin.setGroup("eu", { acceptors: ["eu1"] });
  const ids = [(await kv.purge({ prefix: "t/" })).erasure, (await place("t/", "za")).erasure];
  await cluster.sleep(1_000);
  for (const node of ["eu2", "us3"]) await cluster.kill(node);
  for (const node of ["eu1", "us2"]) writeFileSync(join(cluster.directory(node), "aside-1"), "");
  expect((await cluster.node("eu1").erasure(ids[0]!)).elsewhere.at(-1)!.text).toStartWith(
    "us2 has set aside",
  );
  for (const id of ids) {
    expect((await remainingOf(cluster, id)).filter((one) => one !== "erasing eu1")).toEqual([
      "copy eu1",
      "unreachable eu2",
    ]);
  }
});

slow.test("an erasure keeps its age across restarts that keep it from finishing", async () => {
  await using cluster = await start({ eu: 1 });
  const { erasure } = await cluster.node("eu1").kv.purge({ prefix: "t/" });
  for (let restarts = 0; restarts < 3; restarts++) {
    await cluster.sleep(5_000);
    await cluster.restart(["eu1"]);
    await cluster.ready();
  }
  expect(pendingAt(cluster, "eu1")?.forMs).toBeGreaterThan(9_000);
  await expectErased(cluster, erasure, "eu1");
  await cluster.node("eu1").kv.purge({ prefix: "t/" });
  await cluster.sleep(1_000);
  expect(pendingAt(cluster, "eu1")?.forMs).toBeLessThan(2_000);
});

slow.test("a tenant without keys that leaves the region takes its deleted logs along, unasked", async () => {
  await using cluster = await start({ eu: 1, us: 1 });
  await (await written(cluster, "t/chat")).delete({ insist: true });
  await (await written(cluster, "t/elsewhere", "side")).delete({ insist: true });
  await cluster.node("eu1").components.checkpoints.makeAll();
  await cluster.restart(["eu1"]);
  await cluster.ready();
  const { erasure } = await cluster.node("eu1").place("t/", "us");
  await cluster.sleep(20_000);
  expect([kindsWith(cluster, secret, "eu1"), await remainingOf(cluster, erasure)]).toEqual([[], []]);
  await cluster.node("eu1").place("t/", "eu");
  expect((await cluster.carillon("eu1", ["erasure", erasure!, "--wait"])).code).toBe(4);
  expect(await remainingOf(cluster, erasure)).toEqual(["superseded"]);
});

slow.test("a purge reaches the logs of a spanned group, and the journals of the spanning one", async () => {
  const nodes = [{ name: "eu1" }, { name: "eu2" }];
  const own = { acceptors: ["eu1"], learners: ["eu1"] };
  const groups = [{ name: "eu", keys: [{}], ...own }, { name: "side", ...own }, {
    name: "both",
    spans: ["eu", "side"],
    acceptors: ["eu1", "eu2"],
    learners: ["eu1"],
  }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    durability: "async",
    serviceLimits: { dataFileBytes: 4_000 },
    options: hurried(),
  });
  await cluster.settled();
  const logs = [await written(cluster, "t/a"), await written(cluster, "t/b", "side")];
  await cluster.node("eu1").append(["t/a", "t/b"], [secret]);
  for (const log of logs) await log.delete({ insist: true });
  await cluster.sleep(1_000);
  expect(kindsWith(cluster, secret, "eu2")).toEqual(["journal"]);
  await expectErased(cluster, (await cluster.node("eu1").kv.purge({ prefix: "t/" })).erasure, "eu1", "eu2");
});

slow.test("an erasure that waits for store.history says so", async () => {
  const options = hurried({ store: { history: "1h" } });
  await using cluster = await startRegional({ regions: { eu: 1, us: 1 }, durability: "async", options });
  await cluster.node("eu1").kv.put("t/a", secret);
  const { erasure } = await cluster.node("eu1").place("t/", "us");
  const { remaining } = await cluster.node("eu1").erasure(erasure!, { waitMs: 5_000 });
  expect([remaining[0]!.text, pendingAt(cluster, "eu1")?.waitsFor]).toEqual([
    expect.stringContaining("store.history"),
    "retention",
  ]);
});

slow.test("a purge waits for a move that has copied records before their trim", async () => {
  await using cluster = await start({ eu: 1 });
  const log = await written(cluster, "t/chat");
  const { apply } = LogMoves.prototype;
  let isStalled = false;
  using stall = spyOn(LogMoves.prototype, "apply").mockImplementation(
    function (this: LogMoves, position, reader) {
      if (reader.bytes[reader.at] !== opHandOverLogs) return apply.call(this, position, reader);
      isStalled = true;
      return { kind: "early" };
    },
  );
  const moving = cluster.carillon("eu1", ["log", "move", "side", "t/chat", "--wait"]);
  await until("the records are copied", () => isStalled);
  await seal(cluster, "side");
  await log.trim(1);
  const { erasure } = await cluster.node("eu1").kv.purge({ prefix: "t/" });
  const { remaining } = await cluster.node("eu1").erasure(erasure!, { waitMs: 15_000 });
  expect(remaining[0]?.text).toContain("the moves of these keys have ended");
  stall.mockRestore();
  await expectErased(cluster, erasure, "eu1");
  expect(await moving).toMatchObject({ code: 0, stderr: expect.stringContaining("complete on every node") });
});

slow.test("an upgraded node erases the records that its earlier purges have left", async () => {
  await using cluster = await startRegional({
    regions: { eu: 1 },
    durability: "async",
    serviceLimits: { dataFileBytes: 4_000 },
    options: hurried(),
  });
  await (await written(cluster, "t/chat")).delete({ insist: true });
  using older = spyOn(Leftovers.prototype, "areIn").mockResolvedValue(false);
  const { erasure } = await cluster.node("eu1").kv.purge({ prefix: "t/" });
  await cluster.node("eu1").erasure(erasure!, wait);
  older.mockRestore();
  await cluster.kill("eu1");
  const file = join(cluster.directory("eu1"), "erasure");
  const { logs: _, inherited: __, ...facts } = JSON.parse(readFileSync(file, "utf8").split("\n")[0]!);
  writeFileSync(file, checkedText(facts, runtime.crc32));
  expect([facts.isDue, kindsWith(cluster, secret, "eu1")]).toEqual([false, ["data"]]);
  await cluster.restart(["eu1"]);
  await cluster.ready();
  await expectErased(cluster, erasure, "eu1");
});

slow.test("a log that moves leaves no earlier generation behind", async () => {
  await using cluster = await start({ eu: 1, us: 1 });
  await (await written(cluster, "chat")).delete({ insist: true });
  await written(cluster, "chat");
  const { erasure } = await (await cluster.client("us1")).admin.moveLogs("us", { name: "chat" });
  await expectErased(cluster, erasure, "eu1");
});

slow.test("an erasure is incomplete while a node is down, or has the values in its journal or in a copy", async () => {
  await using cluster = await start({ eu: 3 });
  const client = await cluster.client("eu1");
  await client.kv.put("t/a", secret);
  await client.kv.delete("t/a");
  await cluster.sleep(1_000);
  await cluster.kill("eu3");
  const { erasure } = await client.kv.purge({ prefix: "t/" });
  expect(await client.erasure(erasure!, { waitMs: 20_000 })).toMatchObject({
    complete: false,
    remaining: [{ kind: "unreachable", node: "eu3" }],
    elsewhere: [{ kind: "backups" }],
  });
  await cluster.restart(["eu3"]);
  await cluster.ready();
  expect([kindsWith(cluster, secret, "eu3"), await remainingOf(cluster, erasure)]).toEqual([["journal"], [
    "erasing eu3",
  ]]);
  await expectErased(cluster, erasure, "eu1", "eu2", "eu3");

  const copy = join(cluster.directory("eu2"), "aside-20260101T000000Z");
  writeFileSync(copy, "");
  const { code, stdout } = await cluster.carillon("eu1", ["erasure", erasure!]);
  expect([code, stdout]).toEqual([4, expect.stringContaining("eu2 has set aside aside-20260101T000000Z")]);
  rmSync(copy);
  const unordered = formatErasureId({ kind: "purge", from: "u/", to: "u0", groups: [[1, 1]] });
  expect(await remainingOf(cluster, unordered)).toEqual(["lost eu1"]);
});

slow.test("later purges and the reverts of others do not postpone an erasure", async () => {
  await using cluster = await start({ eu: 2, us: 1 });
  const { kv, admin } = cluster.node("eu1");
  await kv.put("first", "1");
  const { version: at } = (await kv.get("first"))!;
  await Promise.all(Array.from({ length: 1_001 }, (_, key) => kv.put(`other/${key}`, "")));
  for (const key of ["t/a", "u/a"]) await kv.put(key, secret);
  await kv.delete("u/a");
  // Both are abandoned after one step, and so keep their holds.
  expect((await kv.revert({ start: "o", end: "u" }, at, { dryRun: true, paged: true })).cursor).not
    .toBeNull();
  expect((await kv.revert({ prefix: "other/" }, at, { paged: true })).cursor).not.toBeNull();
  using stall = stallMovesAt(opHandOver);
  const ids = [
    (await admin.moveKeys("us", { prefix: "t/" })).erasure,
    (await kv.purge({ prefix: "u/" })).erasure,
  ];
  expect(await remainingOf(cluster, ids[0])).toEqual(["move"]);
  stall.end();
  const remaining = async () => (await Promise.all(ids.map((id) => remainingOf(cluster, id)))).flat();
  for (let seconds = 0; seconds < 30 && (await remaining()).length > 0; seconds += 2) {
    await kv.purge({ prefix: "u/" });
    await cluster.sleep(2_000);
  }
  expect([await remaining(), kindsWith(cluster, secret, "eu1", "eu2")]).toEqual([[], []]);
});

test("a purge with nothing to erase ends no history, and its id covers an earlier one", async () => {
  await using cluster = await start({ eu: 1 });
  const { kv } = cluster.node("eu1");
  await kv.put("t/a/key", secret);
  await kv.delete("t/a/key");
  await kv.purge({ prefix: "t/a/" });
  await kv.put("t/b/key", "old");
  const { version: at } = (await kv.get("t/b/key"))!;
  await kv.put("t/b/key", "new");
  await kv.put("t/c/key", "current");
  for (const prefix of ["t/c/", "t/nobody/"]) await kv.purge({ prefix });
  const { erasure } = await kv.purge({ prefix: "t/a/" });
  expect((await kv.scan({ prefix: "t/", at })).entries.map((entry) => entry.text())).toEqual(["old"]);
  await expectErased(cluster, erasure, "eu1");
  await kv.purge({ prefix: "t/b/" });
  expect((await failure(kv.scan({ prefix: "t/", at }))).code).toBe("compacted");
});

test("an id is refused unless it is well formed, and its prefix lies within its range", () => {
  const id = { kind: "purge", from: "\0\xff", to: null, groups: [[1, 2 ** 50]] } as const;
  expect(parseErasureId(formatErasureId(id))).toEqual(id);
  const wider = formatErasureId({ kind: "prefix", from: "t", to: "t\0", target: "eu" });
  for (
    const text of [
      "",
      "e1",
      "e1e30",
      formatErasureId(id).slice(0, -2),
      formatErasureId({ ...id, groups: [] }),
      wider,
    ]
  ) {
    expect(() => parseErasureId(text)).toThrow("its id is invalid");
  }
});

test("a range names all generations of its logs, and no others", () => {
  const names = ["a", "a-b", "a/b", "a/b~2", "a~1", "b"];
  const found = (
    from: string,
    to: string,
  ) => [...namedIn((from) => names.filter((name) => name >= from), { from, to })];
  expect([found("a", "a\0"), found("a/", "a0"), found("a/", "b")]).toEqual([["a", "a~1"], ["a/b", "a/b~2"], [
    "a/b",
    "a/b~2",
  ]]);
});
