/** What a node reports when another asks whether some nodes may stop, and the answer. */
import type { GroupId, Instance, NodeId } from "../../../core/ids.ts";
import { about, list, object, one, type Static, texts } from "../../util/schema.ts";
import type { Change } from "../document/change.ts";
import { reason } from "../document/config_view.ts";
import type { Domains } from "../document/domains.ts";

export type StopAnswer = Static<typeof StopAnswer>;
export const StopAnswer = object({
  answer: about(
    one("yes", "not-yet", "pause"),
    "`pause`: some group cannot work without these nodes, waiting does not change that, and nothing else is in the way.",
  ),
  nodes: about(texts, "The nodes that the name stands for."),
  reasons: list(reason, "Empty for `yes`. The subject of most is a group."),
}, "Whether some nodes may stop together.");

/** `names`: as in selection.ts. */
export interface Stops {
  mayStop(names: string): Promise<StopAnswer>;
  /** Lets a change find the hosts and zones among the names. */
  withHosts(names: string, change: Change): Promise<Change>;
  /** Whether the readiness probe of this node's pod fails, which lets Kubernetes evict it. */
  failsPodProbe(condition: Condition): Promise<boolean>;
}

/** By the checks of `/readyz`. `ending`: the node is shutting down, or its journal has failed. */
export type Condition = "ready" | "unready" | "ending";

/**
 * What Kubernetes sees of a node's pod. It may evict any but a `ready` one without asking the disruption budget.
 * `starting`: not probed yet. `failing`: the probe fails, which Kubernetes has seen once it is `evictable`. `uncertain`:
 * the probe passes, but has just failed or may be about to.
 */
export type PodState = "starting" | "failing" | "evictable" | "uncertain" | "ready";

export interface Fitness {
  /** Of the newest configuration that it knows. */
  readonly version: number;
  /** It may have yet to announce them. */
  readonly domains?: Domains;
  /** Why no group can rely on it. It follows the node's name in a sentence. */
  readonly trouble: string | null;
  /** Includes the node itself. */
  readonly reaches: readonly NodeId[];
  readonly groups: readonly GroupFitness[];
  /** Absent if nothing probes the node as a pod. */
  readonly pod?: PodState;
}

export interface GroupFitness {
  readonly id: GroupId;
  readonly hasCoordinator: boolean;
  readonly decided: Instance;
  readonly isBehind: boolean;
  readonly trimmed: Instance;
  readonly voting: boolean;
  /** The acceptors that are in effect at the node, which may not be the configured ones yet. */
  readonly epoch: {
    readonly number: number;
    readonly acceptors: readonly NodeId[];
    readonly isSettled: boolean;
  };
  /** These two come only from the coordinator. A node that keeps freezing takes all others for sick, and itself for fit. */
  readonly sick?: readonly { readonly node: NodeId; readonly trouble: string }[];
  readonly leaseHolders?: readonly NodeId[];
}
