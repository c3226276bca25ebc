/** Makes the same call at several nodes at once. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import type { PeerCall } from "./operations.ts";
import type { Calling, Peers } from "./peers.ts";

/** The timeout in `options` applies to each node. */
export interface Asking<Failure> extends Pick<Calling, "what" | "options"> {
  /** Each node must serve these. Default: none. */
  readonly groups?: readonly GroupId[];
  /** Returns what takes the place of a node's reply, or throws to fail the whole call. Default: null for a `CarillonError`. */
  readonly onFailure?: (error: unknown, node: NodeId) => Failure | Promise<Failure>;
}

/** The replies are in the order of `nodes`, which may include this node. */
export function askNodes<Args, Result, Failure = null>(
  peers: Peers,
  call: PeerCall<Args, Result>,
  nodes: readonly NodeId[],
  args: Args,
  { groups = [], onFailure, ...calling }: Asking<Failure>,
): Promise<(Result | Failure)[]> {
  return Promise.all(
    nodes.map((node) =>
      peers.call(call, groups, args, { ...calling, node }).catch((error: unknown) => {
        if (onFailure !== undefined) return onFailure(error, node);
        if (error instanceof CarillonError) return null as Failure;
        throw error;
      })
    ),
  );
}
