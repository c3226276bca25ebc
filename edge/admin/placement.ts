/** `place` and `locate` at the node in this process. A call that starts a move is audited. */
import { CarillonError } from "../../core/errors.ts";
import type { Placement } from "../../services/api.ts";
import type { PrefixPlacer } from "../cluster/controllers/prefix_placer.ts";
import type { Identity } from "./api.ts";
import { auditedRequest } from "./audited.ts";
import { withErasure } from "./erasure.ts";
import type { AdminSources } from "./local.ts";

export function localPlacement(
  { cluster, audit }: Pick<AdminSources, "cluster" | "audit">,
  caller: Identity,
): Placement {
  const placer = (): PrefixPlacer => {
    if (cluster?.placer !== undefined) return cluster.placer;
    throw new CarillonError(
      "config",
      "Cannot place or locate a prefix: this node has no configuration group",
    );
  };
  return {
    place: async (prefix, region, options = {}) =>
      await placer().place(
        prefix,
        region,
        options,
        (start) => audit.record(auditedRequest(caller, "place", prefix, { region }), start),
      ).then((placed) => withErasure(placed, { prefix }, region, options.dryRun)),
    locate: async (prefix, options = {}) => await placer().locate(prefix, options),
  };
}
