/** Checks that moves, recoveries and arbitrations leave no data behind that users cannot see. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { ReplicaStats } from "../../../services/services.ts";
import { Violation } from "../../sim/oracle/violation.ts";
import type { Incarnation } from "../machine.ts";
import type { World } from "../world.ts";

const retryMs: Millis = 100;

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
    const only = listed < log.records ? "only " : "";
    throw new Violation(
      "moves",
      `group ${group} stores ${log.records} records, but its logs have ${only}${listed}`,
    );
  }
}

/** Resolves when every move has ended. Throws if a group then has entries that users cannot see. */
export async function checkCleanedUp(world: World): Promise<void> {
  const incarnation = () => world.machines.get(world.reachable()[0]!)!.incarnation!;
  while (incarnation().member!.control.config().moves!.length > 0) await world.loop.sleep(50);
  const services = incarnation().services!;
  // A late write or an expiry may fall between the scan and the counts. A copy that was left behind stays.
  for (let tries = 1;; tries++) {
    const entries = await retried(world, () => Array.fromAsync(services.kv.list({ keysOnly: true })));
    const stored = replicaOfEach(world).reduce((sum, { kv }) => sum + (kv?.entries ?? 0), 0);
    if (stored === entries.length) return;
    if (tries === 5) {
      throw new Violation("moves", `the groups store ${stored} entries, but a scan finds ${entries.length}`);
    }
    await world.loop.sleep(100);
  }
}

/** Resolves when no node's replica of the arbiter has a record. */
export async function checkArbiterForgets(world: World): Promise<void> {
  const hasRecords = (node: NodeId): boolean =>
    world.machines.get(node)!.incarnation?.services?.context.replicas.arbiter?.machine.isBlank === false;
  while (world.reachable().some(hasRecords)) await world.loop.sleep(retryMs);
}

/**
 * Even after healing, a connection may break or wait for a retransmission, and a node may not have noticed yet that its disk
 * has space. The caller's deadline bounds the retries.
 */
export async function retried<T>(world: World, read: () => Promise<T>): Promise<T> {
  for (;;) {
    const attempt = { who: "a check", calledAt: world.loop.queue.now, kind: "final read" } as const;
    try {
      return await read();
    } catch (error) {
      if (!world.errors.caught(attempt, error).retryable) throw error;
      await world.loop.sleep(retryMs);
    }
  }
}

/** The statistics of one replica of each data group. */
function replicaOfEach(world: World): ReplicaStats[] {
  const at = (node: NodeId): Incarnation => world.machines.get(node)!.incarnation!;
  return at(world.reachable()[0]!).member!.control.config().groups.flatMap(({ name }) =>
    at(world.learnersOf(name)[0]!).services!.stats().replicas.filter(({ group }) => group === name)
  );
}
