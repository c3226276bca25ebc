/**
 * A wipe is allowed if all nodes vote in the groups that they know of. One that is being added is not among those yet, so most of
 * its acceptors can lose their disks before it begins. It then needs an operator, who follows the advice of `carillon recover`.
 */
import type { NodeId } from "../../../core/ids.ts";
import type { GroupView } from "../../../core/view.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";

/** Only for a group that has never had a ballot. */
export function hasLostFounders(world: World, { group, acceptors, recovering }: GroupView): boolean {
  const { plan: { topology: { groups, meta } }, faults: { dataLoss }, wipes, isHealed } = world;
  if (!isHealed || wipes !== null || [...groups, meta].some((one) => one?.id === group)) return false;
  const wiped = recovering.filter((node) => acceptors.includes(node) && dataLoss.wipedAt.has(node));
  return 2 * wiped.length > acceptors.length;
}

export async function recoverUnbegun(world: World, node: NodeId): Promise<void> {
  const { operator, faults: { dataLoss } } = world;
  const stage = "the recovery of a group that has not begun";
  await operator.until(
    stage,
    async () => (await operator.at(node).admin.recoveryStatus()).emptied !== undefined,
  );
  const advice = await operator.advice(node);
  const [, lose, giveUp] = /carillon recover --lose (\S+)(?: --give-up (\S+))?/.exec(advice) ?? [];
  demand(
    lose !== undefined,
    "recovery",
    () => `nothing is advised for a group that has not begun: ${advice}`,
  );
  world.say(() => `an operator is advised: ${advice}`);
  dataLoss.mayLoseWrites = true;
  await operator.until(
    stage,
    () => operator.recover(node, { lose: lose!, ...giveUp && { "give-up": giveUp } }),
  );
}
