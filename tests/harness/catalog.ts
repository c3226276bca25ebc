/** A new cluster with several groups moves its catalog, which takes a command in the first group. */
import { metaId } from "../../core/topology.ts";
import { Catalog } from "../../services/machines/log/catalog.ts";
import type { Services } from "../../services/services.ts";
import { until } from "./until.ts";

/** Resolves when the cluster's own group has the catalog at this node. */
export async function catalogMoved({ replicas }: Services): Promise<void> {
  const { sections } = replicas.find(({ home }) => home === metaId)!;
  await until(
    "the catalog has moved",
    () => sections.some(({ state }) => state instanceof Catalog && state.hasMoved),
  );
}

/** Whether the node can look up logs without asking another. */
export function hasCatalog({ replicas }: Services): boolean {
  return replicas.some(({ home, sections }) =>
    sections.some(({ state }) => state instanceof Catalog && (home !== metaId || state.hasMoved))
  );
}
