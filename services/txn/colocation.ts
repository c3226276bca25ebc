/**
 * Checks that this node replicates all groups of a transaction, and otherwise reports which nodes do. That is required
 * only where commands cannot be relayed: with the merge `rr`, and while a node runs an earlier release.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { groupById, type GroupSpec } from "../../core/topology.ts";
import type { Context } from "../call/context.ts";

/**
 * Throws `no-spanning-group` if no node can commit the transaction, and `unreachable` if only other nodes
 * can; `nodes` in the facts lists them. `hasLogs`: the groups of some logs may still be unknown.
 */
export function checkColocated(
  { orderer: { topology, self } }: Context,
  ids: Iterable<GroupId>,
  hasLogs: boolean,
): void {
  const groups = [...new Set(ids)].map((id) => groupById(topology, id));
  if (groups.length > 1 && topology.order.merge !== "ts") {
    throw apart('that requires cluster.merge = "ts"', groups);
  }
  const needed = new Set(groups);
  // The catalog is in the first of these groups. A node without it cannot tell which group a log is in.
  const ordinary = topology.groups.filter(({ spans }) => spans.length === 0);
  const [catalog] = ordinary;
  if (hasLogs && catalog !== undefined) {
    for (const group of catalog.learners.includes(self) ? [catalog] : ordinary) needed.add(group);
  }
  const missing = [...needed].find(({ learners }) => !learners.includes(self));
  if (missing === undefined) return;
  const able = topology.nodes.filter(({ id }) => [...needed].every(({ learners }) => learners.includes(id)));
  // One node has to evaluate all checks.
  if (able.length === 0) {
    throw apart("no node replicates all of them, which is required until all nodes are upgraded", [
      ...needed,
    ]);
  }
  throw new CarillonError(
    "unreachable",
    `Cannot commit a transaction here: this node has no replica of group "${missing.name}"`,
    { facts: { group: missing.name, nodes: able.map(({ name }) => name) } },
  );
}

function apart(why: string, groups: readonly GroupSpec[]): CarillonError {
  const names = groups.map(({ name }) => name);
  return new CarillonError(
    "no-spanning-group",
    `Cannot commit a transaction over the groups ${names.join(", ")}: ${why}`,
    { facts: { groups: names } },
  );
}
