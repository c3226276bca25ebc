/** Compares the hashes of one round, to find the majority and the nodes that have diverged from it. */
import type { NodeId } from "../../../core/ids.ts";
import { majority } from "../../../core/quorum.ts";
import type { StateHash } from "../../../services/integrity/state_hash.ts";

export interface Comparison {
  /** The nodes with another hash than this one, and the parts of the state in which they differ from it. */
  readonly differing: readonly NodeId[];
  readonly parts: readonly string[];
  /** The nodes that agree and are a majority of all replicas; null if there are none. */
  readonly majority: readonly NodeId[] | null;
  /** The nodes that differ from that majority. */
  readonly minority: readonly NodeId[];
}

/** `hashes` includes that of `self`. `members` counts all replicas, also those that have not responded. */
export function compareHashes(
  self: NodeId,
  hashes: ReadonlyMap<NodeId, StateHash>,
  members: number,
): Comparison {
  const nodes = [...hashes.keys()].sort((a, b) => a - b);
  const between = (a: NodeId, b: NodeId): string[] => {
    const [one, other] = [hashes.get(a)!, hashes.get(b)!];
    return Object.keys({ ...one, ...other }).filter((part) => one[part] !== other[part]);
  };
  const agreeing = nodes.map((node) => nodes.filter((other) => between(node, other).length === 0));
  const most = agreeing.find(({ length }) => length >= majority(members)) ?? null;
  return {
    differing: nodes.filter((node) => between(self, node).length > 0),
    parts: [...new Set(nodes.flatMap((node) => between(self, node)))],
    majority: most,
    minority: most === null ? [] : nodes.filter((node) => !most.includes(node)),
  };
}
