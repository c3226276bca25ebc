/**
 * Strict calls. After one returns, any new operation, on any node and in any group, gets a later position.
 * Without `strict`, that holds only for operations on the same node, or that share a group with the call.
 */
import { CarillonError, factsWithoutReason, type Outcome } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { allGroups, type GroupSpec, metaId } from "../../../core/topology.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../context.ts";
import { peerCall } from "../peers/operations.ts";
import { passed } from "../ready.ts";
import { learns, unreachableGroup } from "../../replica/replicas.ts";

/** Call before a strict call does any work. Throws `unreachable` if this node lacks a group and cannot ask its replicas. */
export function checkStrict(context: Context, options: CallOptions | undefined): void {
  if (options?.strict !== true || context.peers.isReady) return;
  const [missing] = remoteGroups(context);
  if (missing !== undefined) throw unreachableGroup(context.orderer, missing.id);
}

function remoteGroups({ orderer }: Context): readonly GroupSpec[] {
  return allGroups(orderer.topology).filter(({ id }) => id !== metaId && !learns(orderer, id));
}

const passedCall = peerCall(
  "strict",
  async (context, { group, position }: { group: GroupId; position: Position }, options) => {
    context.replicas.messages(group);
    const replicas = context.replicas.ofUsers.filter(({ home }) => home === group);
    await Promise.all(
      replicas.map((replica) => passed(context, replica, position, options, () => "wait for all groups")),
    );
  },
);

/**
 * Resolves once every group has passed the position, or immediately if the call is not strict. `outcome`: the
 * outcome of the call so far.
 */
export async function passedByAll(
  context: Context,
  position: Position,
  outcome: Outcome,
  what: () => string,
  options: CallOptions | undefined,
): Promise<void> {
  if (options?.strict !== true) return;
  try {
    checkStrict(context, options);
    const { replicas: { ofUsers }, peers } = context;
    await Promise.all([
      ...ofUsers.map((replica) => passed(context, replica, position, options, what)),
      ...remoteGroups(context).map(({ id }) =>
        peers.call(passedCall, [id], { group: id, position }, { what, options })
      ),
    ]);
  } catch (error) {
    if (outcome === "none" || !(error instanceof CarillonError)) throw error;
    const { code, retryAfterMs } = error;
    const facts = factsWithoutReason(error);
    const text = "it was applied, but not every group has passed its position in time";
    throw errorFrom(
      code,
      { kind: "not-passed", action: `${what()} strictly`, text },
      { outcome, facts, cause: error, ...(retryAfterMs === undefined ? {} : { retryAfterMs }) },
    );
  }
}
