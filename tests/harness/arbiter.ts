/** A command stays blocked only if the arbiter is lost together with one of its groups. */
import type { Topology } from "../../core/topology.ts";
import { metaAcceptorsMax, withMeta } from "../../edge/cluster/document/document.ts";

/** Without these nodes, the configuration group has no quorum. */
export const arbiters: readonly string[] = ["arbiter1", "arbiter2", "arbiter3"];

/** Adds the `arbiters`, which have no data. Each is a region, because the cluster would otherwise move their votes. */
export function withArbiters(topology: Topology): Topology {
  const { nodes } = topology;
  const added = arbiters.map((name, at) => ({ ...nodes[0]!, id: nodes.length + 1 + at, name, region: name }));
  const grown = withMeta({ ...topology, nodes: [...nodes, ...added] });
  const acceptors = [...added.map(({ id }) => id), ...grown.meta!.acceptors].slice(0, metaAcceptorsMax);
  return { ...grown, meta: { ...grown.meta!, acceptors, q1: 3, q2: 3 } };
}
