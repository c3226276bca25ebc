/** An operator who moves logs between groups and cancels moves, and the plans for that. */
import { cancelLogMoves } from "../../edge/cluster/log_moves.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import type { LogSelection } from "../../services/log/selection.ts";
import { Violation } from "../sim/oracle/violation.ts";
import type { Prng } from "../sim/prng.ts";
import { order, provideGroup, replicaOfEach, retried } from "./moves.ts";
import type { Plan, PlannedLogMove } from "./plan.ts";
import type { World } from "./world.ts";

/** The logs of the clients in work/. */
const selections: readonly LogSelection[] = [
  { prefix: "" },
  { prefix: "" },
  { prefix: "first-" },
  { prefix: "second-" },
  ...["first-g1", "second-g2", "queue", "fleeting", "saved-ledger"].map((name) => ({ name })),
];

/** Adds log moves among these groups to a plan that has `moves`, and the clients that use logs. */
export function withLogMoves(plan: Plan, prng: Prng, groups: readonly string[] = ["g1", "g2", "g3"]): Plan {
  const count = Math.ceil(plan.safetyMs / 300);
  const logMoves = Array.from({ length: count }, (_, turn): PlannedLogMove => ({
    at: 200 + prng.range(turn, turn + 1) * (plan.safetyMs - 200) / count,
    selection: prng.pick(selections),
    group: prng.pick(groups),
    ...prng.chance(0.3) && { cancelAfterMs: prng.range(0, 400) },
  }));
  return { ...plan, logMoves, work: { ...plan.work, appenders: 3, consumers: 2 } };
}

export function beginLogMoves(world: World): void {
  const { queue } = world.loop;
  for (const { at, selection, group, cancelAfterMs } of world.plan.logMoves ?? []) {
    const what = `logs ${JSON.stringify(selection)} to ${group}`;
    const cancel = async (control: ClusterControl): Promise<readonly string[]> =>
      (await control.change(cancelLogMoves(selection, group), false)).pending;
    const move = async (control: ClusterControl): Promise<readonly string[]> => {
      await provideGroup(control, group);
      const { pending, logMoves } = await control.moveLogs(selection, undefined, group, false);
      if (logMoves!.length > 0) world.counts.logMoves++;
      if (cancelAfterMs !== undefined) {
        queue.after(cancelAfterMs, () => void order(world, `cancel ${what}`, cancel));
      }
      return pending;
    };
    queue.at(at, () => void order(world, `move ${what}`, move));
  }
}

/** Resolves when every log move has ended. Throws if a group then has records that users cannot see. */
export async function checkLogsCleanedUp(world: World): Promise<void> {
  const incarnation = () => world.machines.get(world.reachable()[0]!)!.incarnation!;
  while (incarnation().member!.control.config().logMoves!.length > 0) await world.loop.sleep(50);
  const services = incarnation().services!;
  const logs = await retried(world, () => services.logs());
  for (const { group, log } of replicaOfEach(world)) {
    const listed = logs.filter((one) => one.group === group).reduce(
      (sum, { first, next }) => sum + next - first,
      0,
    );
    if (log === null || log.records === listed) continue;
    throw new Violation("moves", `group ${group} stores ${log.records} records, but its logs have ${listed}`);
  }
}
