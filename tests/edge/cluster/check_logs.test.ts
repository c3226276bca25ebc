/** A recovery brings groups and the catalog into line if they have missed the move, creation or deletion of a log. */
import { expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import { assignLog } from "../../../services/move/logs/holdings.ts";
import { headerBytes, logMoveService, logService } from "../../../services/machines/command.ts";
import { encodeCopy } from "../../../services/machines/log/catalog.ts";
import {
  opCancel,
  opClear,
  opHandOver,
  opOwn,
  opReclaim,
} from "../../../services/machines/log/move_command.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import {
  before,
  expectFine,
  fra,
  movesEnded,
  recover,
  recoverWithoutRepair,
  rememberConfiguration,
  repair,
  sin,
  startLagging,
  stopCopies,
  syd,
} from "./lagging.ts";
import { sweepTombstones } from "../../../services/log/sweep.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import { orderAt } from "../../../services/call/ordering/order_at.ts";
import { encodeSweep } from "../../../services/machines/log/command.ts";

async function create(cluster: Cluster, group: string, ...names: string[]): Promise<void> {
  for (const name of names) {
    await cluster.node("fra").log(name).create({ group });
    await cluster.node("fra").log(name).append("old");
  }
}

async function move(cluster: Cluster, group: string, prefix?: string): Promise<void> {
  await cluster.node("fra").admin.moveLogs(group, prefix === undefined ? {} : { prefix });
  await movesEnded(cluster);
}

/** Also shows that the log can be written. */
async function records(cluster: Cluster, name: string): Promise<string[]> {
  const log = cluster.node("fra").log(name);
  await log.append("probe");
  return (await log.read()).records.map((record) => record.text()).slice(0, -1);
}

function heldBySin(cluster: Cluster): { records: number; retentions: number } {
  const { replicas } = cluster.at("iad").context;
  return {
    records: replicas.log(sin).machine.stats().records,
    retentions: replicas.retentions.get(sin)!.machine.all.size,
  };
}

slow.test("a copy that missed moves out and deletions drops these logs with their retention", async () => {
  await using cluster = await startLagging();
  const node = cluster.node("fra");
  await create(cluster, "sin", "out/a", "deleted", "again");
  await node.log("out/empty").create({ group: "sin" });
  await node.log("out/a").retain({ records: 100 });
  await stopCopies(cluster);
  await move(cluster, "fra", "out/");
  await node.log("out/a").append("new");
  for (const name of ["deleted", "again"]) await node.log(name).delete();
  await create(cluster, "sin", "again", "created");
  expect(await recover(cluster)).toEqual([
    'Group sin has deleted its copy of the deleted log "again"',
    'Group sin has deleted its copy of the deleted log "deleted"',
    'Group sin has deleted its copy of log "out/a", which is in group fra',
    'Group sin has deleted its copy of log "out/empty", which is in group fra',
  ]);
  expect(heldBySin(cluster)).toEqual({ records: 0, retentions: 0 });
  for (const name of ["again", "created"]) expect(await records(cluster, name)).toEqual([]);
  await move(cluster, "sin", "out/");
  // A late duplicate of the repair's command.
  await assignLog(cluster.at("fra").context, sin, { name: "out/a", moves: 1, home: fra }, 1);
  expect(await records(cluster, "out/a")).toEqual(["old", "new"]);
});

slow.test("a copy that missed a move in, its end, or a move back serves what it has", async () => {
  await using cluster = await startLagging();
  await create(cluster, "fra", "in/new", "copied");
  await create(cluster, "sin", "in/back");
  await move(cluster, "fra", "in/back");
  const own = before(cluster, logMoveService, opOwn);
  await cluster.node("fra").admin.moveLogs("sin", { name: "copied" });
  await own;
  await stopCopies(cluster);
  (await own)();
  await move(cluster, "sin", "in/");
  expect(await recover(cluster)).toEqual([
    expect.stringMatching(/"copied".* ends before offset 1/),
    expect.stringMatching(/"in\/back".* Its records, consumers and retention are lost/),
    expect.stringMatching(/"in\/new".* Its records, consumers and retention are lost/),
  ]);
  await cluster.stop("iad");
  await cluster.open("iad");
  await cluster.ready("iad");
  await move(cluster, "fra", "copied");
  expect(await records(cluster, "copied")).toEqual(["old"]);
  for (const name of ["in/back", "in/new"]) expect(await records(cluster, name)).toEqual([]);
});

slow.test("copies that missed a cancel take the log back, and can move it again", async () => {
  await using cluster = await startLagging();
  const { admin } = cluster.node("fra");
  await create(cluster, "sin", "a");
  const [handOver, cancel, reclaim] = [opHandOver, opCancel, opReclaim].map((op) =>
    before(cluster, logMoveService, op)
  );
  await admin.moveLogs("syd", { name: "a" });
  await handOver;
  await admin.cancelLogMoves("syd", { name: "a" });
  (await handOver!)();
  (await cancel!)();
  await reclaim;
  await stopCopies(cluster);
  (await reclaim!)();
  await movesEnded(cluster);
  expect(await recover(cluster)).toHaveLength(2);
  await move(cluster, "syd", "a");
  expect(await records(cluster, "a")).toEqual(["old"]);
});

slow.test("if both groups missed a move, the only copy is served, or set aside if the log has new records", async () => {
  await using cluster = await startLagging();
  await create(cluster, "sin", "idle", "used");
  await stopCopies(cluster);
  await move(cluster, "syd");
  await recoverWithoutRepair(cluster);
  await cluster.node("fra").log("used").append("new");
  const { found, repaired } = await repair(cluster);
  expect(found).toEqual(["missing-log syd", "unowned-log sin"]);
  expect(repaired).toContain(
    'Group sin had other records of log "used", which are now in log "used.recovered-1"',
  );
  expect(await records(cluster, "idle")).toEqual(["old"]);
  expect(await records(cluster, "used")).toEqual(["new"]);
  expect(await records(cluster, "used.recovered-1")).toEqual(["old"]);
});

slow.test("a log whose target is lost before the source's clean-up keeps its records", async () => {
  await using cluster = await startLagging();
  await create(cluster, "fra", "a");
  const clear = before(cluster, logMoveService, opClear);
  await stopCopies(cluster);
  await cluster.node("fra").admin.moveLogs("sin", { name: "a" });
  (await clear)("lost");
  await recover(cluster);
  expect(await records(cluster, "a")).toEqual(["old"]);
});

slow.test.each(["lost", undefined] as const)(
  "a committed move ends after the recovery of its source (own: %p)",
  async (fate) => {
    await using cluster = await startLagging();
    await create(cluster, "sin", "a");
    const own = before(cluster, logMoveService, opOwn);
    await stopCopies(cluster);
    await cluster.node("fra").log("a").append("new");
    await cluster.node("fra").admin.moveLogs("fra", { name: "a" });
    (await own)(fate);
    await recover(cluster);
    expect((await records(cluster, "a"))[0]).toBe("old");
    expect(heldBySin(cluster).records).toBe(0);
  },
);

slow.test("a catalog that went back lists the logs that were created, recreated and moved since", async () => {
  await using cluster = await startLagging();
  const node = cluster.node("fra");
  await create(cluster, "fra", "moved", "again");
  await cluster.sleep(100);
  const earlier = cluster.at("fra").context.replicas.catalog().machine.entries("", 10);
  const goBack = await rememberConfiguration(cluster);
  await move(cluster, "sin", "moved");
  await node.log("moved").append("new");
  await node.log("again").delete();
  await create(cluster, "syd", "again", "created", "deleted");
  await node.log("deleted").delete();
  await move(cluster, "sin", "created");
  await goBack();
  for (const id of cluster.ids) {
    const { machine } = cluster.at(id).context.replicas.catalog();
    machine.clear!(start, new DataFiles());
    machine.apply(start, new Reader().reset(encodeCopy("", earlier, true), headerBytes));
  }
  expect((await repair(cluster)).found).toEqual(
    expect.arrayContaining(["forgotten-move sin", "unlisted-log syd", "missing-log fra"]),
  );
  const listed = await cluster.at("fra").logMover.list({ prefix: "" });
  expect(listed.map(({ name, home }) => [name, home])).toEqual([["again~1", syd], ["created", sin], [
    "moved",
    sin,
  ]]);
  await move(cluster, "fra");
  await expectFine(cluster);
  expect(await records(cluster, "moved")).toEqual(["old", "new"]);
  for (const name of ["again", "created"]) expect(await records(cluster, name)).toEqual(["old"]);
});

slow.test("the only copy is set aside although the log has moved on without it", async () => {
  await using cluster = await startLagging();
  await create(cluster, "sin", "a");
  await stopCopies(cluster);
  await move(cluster, "syd");
  await recoverWithoutRepair(cluster);
  await cluster.node("fra").log("a").append("new");
  await move(cluster, "fra");
  await repair(cluster);
  expect([await records(cluster, "a"), await records(cluster, "a.recovered-1")]).toEqual([["new"], ["old"]]);
});

slow.test("after a sweep, older logs still move, and a copy that missed a deletion is set aside", async () => {
  await using cluster = await startLagging();
  const node = cluster.node("fra");
  await create(cluster, "sin", "moved", "missed");
  await node.log("unwritten").create({ group: "syd" });
  await move(cluster, "fra", "moved");
  await stopCopies(cluster);
  for (const name of ["moved", "missed"]) await node.log(name).delete();
  const { context } = cluster.at("fra");
  await sweepTombstones(context, fra);
  expect([
    context.replicas.log(fra).machine.tombstones,
    context.replicas.logMoves.get(fra)!.machine.heldBytes,
  ]).toEqual([0, 0]);
  await move(cluster, "fra", "unwritten");
  await recover(cluster);
  await expectFine(cluster);
  expect((await node.logs()).map(({ name }) => name)).toEqual(["missed.recovered-1", "unwritten"]);
  expect([await records(cluster, "missed.recovered-1"), await records(cluster, "unwritten")]).toEqual([[
    "old",
  ], []]);
});

test("a catalog that has lost a sweep gets the floor back", async () => {
  await using cluster = await startLagging();
  const bytes = encodeSweep([{ name: "old", home: fra }], 7);
  await orderAt(cluster.at("fra").context, { service: logService, group: fra, bytes, what: "sweep" }, true);
  expect((await repair(cluster)).found).toEqual(["unlisted-log fra"]);
  expect((await cluster.node("fra").log("old").create({ group: "syd" })).generation).toBe(7);
});
