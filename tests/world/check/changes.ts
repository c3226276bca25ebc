/** Every change that the cluster has accepted must complete after healing. */
import type { Reason } from "../../../core/reasons.ts";
import { allGroups } from "../../../core/topology.ts";
import { excused } from "../../search/excusing.ts";
import type { World } from "../world.ts";

/** The incomplete changes, as the operator and the remaining nodes see them. */
export function owedChanges(world: World): string[] {
  const staying = world.reachable();
  const configs = staying.map((node) => world.machines.get(node)!.incarnation?.member?.control.config());
  const atNodes = staying.flatMap((node, index) => {
    const config = configs[index];
    if (config === undefined) return [`n${node} to start`];
    const members = config.nodes.filter(({ id, state }) =>
      state !== "invited" && !world.faults.broken.has(id)
    ).map(({ id }) => id);
    return [
      ...config.pendingReasons.filter((reason) => !needsBroken(world, reason)).map(({ text }) => text),
      ...members.join() === staying.join() ? [] : [`the members are ${members}`],
      ...configs.some((other) => other && other.version > config.version) ? ["the configuration is old"] : [],
    ].map((sentence) => `n${node}, where ${sentence}`);
  });
  return [
    ...Array.from(world.operator.orders.open, ({ what }) => `the response to ${what}`),
    ...atNodes,
    ...world.topology.groups.filter(({ isNew }) => isNew).map(({ name }) => `group ${name} to begin`),
    ...world.members.isChanging ? ["the operator to change the members"] : [],
  ];
}

/** The message for changes that do not complete. */
export function describeHang(world: World): string {
  return `still waiting for ${owedChanges(world).join("; ")}`;
}

/** Whether the run must continue without this pending change. */
function needsBroken(world: World, { kind, subject }: Reason): boolean {
  const { broken } = world.faults;
  if (broken.size === 0 || kind !== "acceptors-changing" && kind !== "learners-changing") return false;
  const group = allGroups(world.topology).find(({ name }) => name === subject);
  if (group === undefined) return false;
  const { acceptors, learners, next } = group;
  const awaited = kind === "acceptors-changing"
    ? acceptors
    : next?.learners.filter((node) =>
      !next.ready.includes(node) && (!learners.includes(node) || next.learners.length < 3)
    ) ?? [];
  return awaited.some((node) => broken.has(node) && !world.members.departs(node)) &&
    excused("role-of-broken-node");
}
