/**
 * Keeps the positions of a move's steps in the order in which they were taken. A backup reads both groups at one position,
 * and would lose or repeat the keys if it saw a later step without an earlier one.
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { hasGroup } from "../../../core/topology.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { passed, ready } from "../../call/ready.ts";
import { learns } from "../../replica/replicas.ts";

const what = (): string => "move keys";

const latestCall = peerCall("move-latest", async (context, { group }: { group: GroupId }, options) => {
  const { replica } = context.replicas.kv(group);
  await ready(context, replica, options, what);
  return replica.applied;
});

const passCall = peerCall(
  "move-pass",
  (context, { group, position }: { group: GroupId; position: Position }, options) =>
    passed(context, context.replicas.kv(group).replica, position, options, what),
);

/**
 * Resolves when new commands of `later` get positions after all that `earlier` has completed. A caller that knows the position
 * of the last step there saves a round trip.
 */
export async function orderAfter(
  context: Context,
  earlier: GroupId,
  later: GroupId,
  known?: Position,
): Promise<void> {
  const { orderer, peers } = context;
  // A group that was given up is in no backup.
  if (!hasGroup(orderer.topology, earlier) || !hasGroup(orderer.topology, later)) return;
  // A node's proposals already follow what it has delivered.
  if (learns(orderer, earlier) && learns(orderer, later)) return;
  const position = known ?? await peers.call(latestCall, [earlier], { group: earlier }, { what });
  await peers.call(passCall, [later], { group: later, position }, { what });
}
