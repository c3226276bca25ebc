/** When the balancer waits. balancer.test.ts has the cases that need whole nodes. */
import { expect, test } from "bun:test";
import type { NodeView } from "../../../core/view.ts";
import { type ClusterDocument, withGroupReplaced } from "../../../edge/cluster/document/document.ts";
import { obstacleTo } from "../../../edge/cluster/controllers/balancer/obstacles.ts";
import { placed } from "../../../edge/cluster/changes/regions/roles.ts";
import { copied, founded, withFields, withShard } from "./regional.ts";

const sharded = copied(withShard(founded({ fra: 7 }, { regions: [{ name: "fra", shards: "auto" }] }))!);
const second = sharded.groups.at(-1)!;

function waitsFor(document: ClusterDocument, { forced = 0 } = {}) {
  const groups = document.groups.map(({ id, epoch }) => ({
    group: id,
    epoch: (epoch?.number ?? 0) + (id === forced ? 1 : 0),
  }));
  return obstacleTo(document, document.regions![0]!, { groups } as unknown as NodeView)
    ?.description.replace("No keys move until ", "");
}

test("the balancer waits for a restore, a recovery, a repair and an emptying shard", () => {
  const silent = second.acceptors.slice(-1);
  const repaired = placed(sharded, sharded.regions![0]!, silent, false, second.id, silent);
  expect([
    waitsFor(sharded),
    waitsFor(withGroupReplaced(sharded, { ...second, restoring: "a backup" })),
    waitsFor(sharded, { forced: second.id }),
    waitsFor(withGroupReplaced(sharded, repaired)),
    waitsFor(withFields(sharded, { emptying: second.id })),
  ]).toEqual([
    undefined,
    "the region is restored, or opened without that; try: carillon doctor",
    "the recovery is complete",
    "the replicas of all shards are in place",
    "shard fra.2 has been emptied and removed",
  ]);
});
