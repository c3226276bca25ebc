/** Stored configurations of clusters with several regions. */
import { type ClusterDocument, initialDocument, withMeta } from "../../../edge/cluster/document.ts";
import { type ClusterInput, parseCluster } from "../../../edge/cluster/regions/input.ts";

/** The number of nodes by region. */
type Counts = Readonly<Record<string, number>>;

/** `fra-1`, `fra-2`, … */
export function nodesIn(counts: Counts): { name: string; region: string }[] {
  return Object.entries(counts).flatMap(([region, count]) =>
    Array.from({ length: count }, (_, index) => ({ name: `${region}-${index + 1}`, region }))
  );
}

export function founded(counts: Counts, input: Omit<ClusterInput, "nodes"> = {}): ClusterDocument {
  return initialDocument(withMeta(parseCluster({ nodes: nodesIn(counts), ...input })), {});
}
