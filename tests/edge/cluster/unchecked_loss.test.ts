/** After a recovery, moves wait until the groups have been compared. */
import { expect, test } from "bun:test";
import { ownerOf } from "../../../core/key_ranges.ts";
import { reasonOf } from "../../../core/reasons.ts";
import { advanceMove, startMove } from "../../../edge/cluster/changes/keys.ts";
import { endBatch } from "../../../edge/cluster/changes/log_moves.ts";
import { advanceJobs, queueJob } from "../../../edge/cluster/changes/move_jobs.ts";
import { removeGroup } from "../../../edge/cluster/changes/removal.ts";
import { type ClusterDocument, movesOf } from "../../../edge/cluster/document/document.ts";
import { markChecked, uncheckedGroups } from "../../../edge/cluster/document/unchecked.ts";
import { giveUpGroups } from "../../../edge/cluster/recovery/give_up.ts";
import { assertChange } from "../../../edge/cluster/rules/invariants.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { after, allUp, judged, keyMove, logMove, moving, plain } from "./documents.ts";
import { loseSin, move, startLagging, stopCopies } from "./lagging.ts";

/** The node that recovers fails before the repair. */
async function interruptRecovery(cluster: Cluster): Promise<void> {
  await loseSin(cluster);
  await cluster.control("iad").recovery.recover(["sin"]);
  await cluster.sleep(500);
  await cluster.control("fra").recovery.removeLost(["sin"]);
  await cluster.sleep(8_000);
}

const recovered = (document: ClusterDocument, forcedEpoch = 1) => ({
  ...document,
  meta: { ...document.meta, forcedEpoch },
});
const giveUp = (...ids: number[]) =>
  giveUpGroups(ids, { self: 1, now: 0, incarnations: allUp }, (same) => same);

slow.test("a move does not overwrite the only copy before the repair", async () => {
  await using cluster = await startLagging();
  const { kv, admin } = cluster.node("fra");
  await kv.put("sin/t/plan", "pro");
  await stopCopies(cluster);
  await move(cluster, "syd", "sin/t/");
  await interruptRecovery(cluster);
  expect(reasonOf(await failure(admin.moveKeys("sin", { prefix: "sin/t/" }))))
    .toMatchObject({ kind: "unchecked-loss", next: "carillon recover --repair" });
  await move(cluster, "iad", "elsewhere/");
  await admin.repair();
  await move(cluster, "sin", "sin/t/");
  expect((await kv.get("sin/t/plan"))?.text()).toBe("pro");
});

slow.test("if nothing needs a repair, moves resume without an operator", async () => {
  await using cluster = await startLagging();
  await stopCopies(cluster);
  await interruptRecovery(cluster);
  expect((await cluster.node("fra").place("t/", "sin")).group).toBe("sin");
});

test("a recovered configuration gives out no number of a move, and removes no group", () => {
  const held = after(recovered(plain), queueJob({ from: "a", to: "b", target: "b" }), advanceJobs);
  expect(movesOf(held)).toEqual([]);
  expect(movesOf(after(held, markChecked(held), advanceJobs))).toHaveLength(1);
  for (const change of [endBatch(logMove, true), startMove("a", "b", "b"), removeGroup("c")]) {
    expect(() => judged(change, { actor: "reconciler" })(recovered(moving))).toThrow("has lost history");
  }
});

test("a check does not cover the losses after its start", () => {
  const later = after(recovered(plain, 3), giveUp(2), markChecked(recovered(plain)));
  expect(uncheckedGroups(later).map(({ name }) => name).sort()).toEqual(["+cluster", "b"]);
});

test.each([[[2]], [[4, 2]]])(
  "keys keep an owner if their move loses its source, and then the groups %j",
  (ids) => {
    const before = after(moving, advanceMove(keyMove, "committed"), giveUp(1));
    const document = giveUp(...ids)(before);
    assertChange(before, document);
    expect([ownerOf(document.groups, "c")?.name, movesOf(document)]).toEqual(["b", []]);
  },
);
