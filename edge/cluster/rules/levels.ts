/** Refuses what a node of an earlier release would ignore, while one may be in the cluster. */
import { leaseLevel } from "../changes/regions/leases.ts";
import { checkCanClose } from "../changes/restoring.ts";
import type { ClusterDocument } from "../document/document.ts";
import { titleOf } from "../document/policy.ts";
import { shardingFlags } from "../regions/sharding.ts";
import { newJobs } from "./moves.ts";
import { type Facts, postpone } from "./rule.ts";

const needUpgrade = "need all nodes to run 0.3.0, and the upgrade to be finished";

export function checkCommandLevel(
  before: ClusterDocument,
  after: ClusterDocument,
  { commandLevel, down }: Facts,
): void {
  if (commandLevel >= 4) return;
  const silent = before.nodes.filter(({ id }) => down.includes(id)).map(({ name }) => name);
  // A dead node holds the level down until an operator says that it is lost.
  const wait = (action: string, text: string, command: string): never =>
    postpone({
      kind: "command-level",
      action,
      text,
      ...silent.length === 0 ? { next: `carillon ${command}` } : {
        next: `carillon upgrade finish --lost ${silent.join()}`,
        note: "only for nodes that are permanently lost",
      },
    });
  for (const policy of after.regions ?? []) {
    const old = before.regions?.find(({ name }) => name === policy.name);
    if (commandLevel < leaseLevel && policy.localReads !== undefined && old?.localReads === undefined) {
      wait("make reads local yet", "a node cannot be reached, or must be upgraded first", "status");
    }
    if (shardingFlags(policy).length === 0) continue;
    if (shardingFlags(policy, old).length > 0) {
      wait("set shards, spares, together, replaceAfter or balance yet", `they ${needUpgrade}`, "doctor");
    }
    if (before.version === 0) {
      wait(
        "change the cluster yet",
        `the file's settings for shards and repair of ${titleOf(policy)} ${needUpgrade}`,
        "doctor",
      );
    }
  }
  if (newJobs(before, after).length > 0) {
    wait("change the cluster yet", "some nodes have yet to be upgraded", "status");
  }
  if (closedIn(after) > closedIn(before)) checkCanClose(commandLevel);
}

function closedIn(document: ClusterDocument): number {
  return [document, ...document.groups].filter(({ restoring }) => restoring !== undefined).length;
}
