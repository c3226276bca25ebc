/**
 * Keeps logs out of a group that is being removed, or that their prefix has left, even if their creator has an old configuration
 * (docs/design/placement.md#removing-a-group and docs/design/placement.md#move-jobs).
 *
 * A fence has the version of its configuration, and a creator that sees the group open in a later version lifts it. So a late
 * fence cannot close a group permanently.
 */
import { mark } from "../../core/mark.ts";
import { errorFrom } from "../../core/reasons.ts";
import { groupName, isOpen, type Topology } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { ready } from "../call/ready.ts";
import { type CatalogResult, encodeFence, type Fenced, type Outdated } from "../machines/log/catalog.ts";

export type Configuration = Topology & { readonly version?: number };

/**
 * Orders a command of the catalog through `order`. It lifts the fence of a group that has opened again, and throws `joining`
 * for any other.
 */
export async function pastFence<Result extends CatalogResult | Outdated>(
  { orderer: { topology } }: Context,
  bytes: Uint8Array,
  what: () => string,
  order: (bytes: Uint8Array) => Promise<Result | Fenced>,
): Promise<Result> {
  for (;;) {
    // Each proposal writes its own header.
    const result = await order(bytes.slice());
    if (result.kind !== "fenced") return result;
    const { group, rank } = result;
    if (rank >= rankOf(topology) || !isOpen(topology, group)) {
      MARK: mark?.("group removal: the catalog refuses a late log", true, group);
      const [text, remark] = [
        `group "${groupName(topology, group)}" is being removed`,
        "; nothing was written",
      ];
      throw errorFrom("joining", { kind: "being-removed", action: what(), text, remark }, {
        retryable: true,
      });
    }
    MARK: mark?.("group removal: the fence of a reopened group is lifted", true, group);
    await order(encodeFence(group, rankOf(topology), false));
  }
}

/** Resolves when this node has every earlier change of the configuration, and of the command level. */
export async function readConfiguration(
  context: Context,
  what: () => string,
  options: CallOptions | undefined,
): Promise<void> {
  await ready(context, context.replicas.ownCatalog().replica, options, what);
  for (const adopt of context.adopters) await adopt();
}

/** Orders the configurations of a cluster. A recovery may lose versions, so its epoch comes first. */
export function rankOf({ meta, version = 0 }: Configuration): number {
  return (meta?.forcedEpoch ?? 0) * 2 ** 32 + version;
}
