/**
 * An operator who moves keys between groups, cancels moves and changes learners, through the real administration code.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import { type Change, setGroup } from "../../edge/cluster/changes.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import { cancelMoves, startMove } from "../../edge/cluster/keys.ts";
import { canVote } from "../../edge/cluster/refusals.ts";
import type { ReplicaStats } from "../../services/services.ts";
import { Violation } from "../sim/oracle/violation.ts";
import type { Incarnation } from "./machine.ts";
import type { LearnerChange, PlannedMove } from "./plan.ts";
import type { World } from "./world.ts";

/** Delay before the operator retries, possibly at another node. */
const retryMs: Millis = 100;
/** At the end, how often every node is told to replicate every group. */
const lastOrdersMs: Millis = 500;

export function beginMoves(world: World): void {
  const { queue } = world.loop;
  const { moves = [], learnerChanges = [], safetyMs } = world.plan;
  for (const planned of moves) {
    const { from, to, group } = planned;
    queue.at(planned.at, () => {
      world.counts.moves++;
      void order(world, `move ${from} … ${to} to ${group}`, (control) => move(world, control, planned));
    });
  }
  for (const learnerChange of learnerChanges) {
    const { learners, group } = learnerChange;
    queue.at(
      learnerChange.at,
      () =>
        void order(world, `let ${learners} learn ${group}`, (control) => setLearners(control, learnerChange)),
    );
  }
  // During membership changes this would hide changes that never complete, so it runs after them.
  if (learnerChanges.length > 0 && world.members === null) {
    queue.at(safetyMs, () => replicateEverywhere(world));
  }
}

/** In the end every node must serve every request. This repeats, because earlier commands may still be in flight. */
export function replicateEverywhere(world: World): void {
  const learners = world.plan.topology.nodes.map(({ name }) => name);
  for (const group of ["g1", "g2", "g3"]) {
    void order(
      world,
      `let everybody learn ${group}`,
      (control) => setLearners(control, { at: 0, group, learners }),
    );
  }
  if (!world.work.finished) world.loop.queue.after(lastOrdersMs, () => replicateEverywhere(world));
}

/** Sends the command to one node after another, until one accepts it or the faults have been healed. */
export async function order(
  world: World,
  what: string,
  give: (control: ClusterControl) => Promise<readonly string[]>,
): Promise<void> {
  const { queue } = world.loop;
  const members = world.reachable().map((node) => world.machines.get(node)!).flatMap(({ incarnation }) =>
    incarnation?.up && incarnation.member ? [incarnation.member] : []
  );
  const member = members[Math.floor(queue.now) % Math.max(1, members.length)];
  // Orders are drawn blindly. For example, one move cannot take keys from several groups.
  const attempt = { who: `an operator (${what})`, calledAt: queue.now, expects: ["bad-request"] } as const;
  try {
    if (member !== undefined) {
      const pending = await give(member.control);
      return world.say(() => `an operator has ordered: ${what}; pending: ${pending}`);
    }
  } catch (error) {
    if (!(error instanceof CarillonError)) return world.loop.fail(error);
    world.errors.judge(attempt, error);
    if (error.code === "bad-request") return;
  }
  if (queue.now < world.plan.safetyMs) queue.after(retryMs, () => void order(world, what, give));
}

export async function provideGroup(control: ClusterControl, group: string): Promise<void> {
  const { nodes, groups } = control.config();
  if (groups.some(({ name }) => name === group)) return;
  await control.addGroup(group, { acceptors: nodes.slice(0, 3).map(({ name }) => name) }, false);
}

async function move(world: World, control: ClusterControl, planned: PlannedMove): Promise<readonly string[]> {
  const { from, to, group, cancelAfterMs } = planned;
  await provideGroup(control, group);
  const { pending } = await control.change(startMove(from, to, group), false);
  if (cancelAfterMs !== undefined) {
    const give = (control: ClusterControl) => cancel(world, control, planned);
    world.loop.queue.after(
      cancelAfterMs,
      () => void order(world, `cancel ${from} … ${to} to ${group}`, give),
    );
  }
  return pending;
}

async function cancel(
  world: World,
  control: ClusterControl,
  { from, to, group }: PlannedMove,
): Promise<readonly string[]> {
  let isNew = false;
  const { pending } = await control.change((document) => {
    const next = cancelMoves(from, to, group)(document);
    isNew = next !== document;
    return next;
  }, false);
  if (isNew) world.counts.cancels++;
  return pending;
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
export function replicaOfEach(world: World): ReplicaStats[] {
  const at = (node: NodeId): Incarnation => world.machines.get(node)!.incarnation!;
  return at(world.reachable()[0]!).member!.control.config().groups.flatMap(({ name }) =>
    at(world.learnersOf(name)[0]!).services!.stats().replicas.filter(({ group }) => group === name)
  );
}

async function setLearners(
  control: ClusterControl,
  { group, learners }: LearnerChange,
): Promise<readonly string[]> {
  const made: Change = (document) => {
    const { acceptors } = document.groups.find(({ name }) => name === group) ??
      { acceptors: [] as readonly number[] };
    const voters = document.nodes.filter(({ id }) => acceptors.includes(id)).map(({ name }) => name);
    const members = learners.filter((name) =>
      document.nodes.some((node) => node.name === name && canVote(node))
    );
    return voters.length === 0 ? document : setGroup(group, { learners: [...voters, ...members] })(document);
  };
  return (await control.change(made, false)).pending;
}
