/**
 * All replicas of all its groups must end a multi-group command alike. This observes the replicas, so a run fails at the moment
 * of a split, even if no client reads the keys. It covers all voted commands, and unvoted transactions.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import type { LocalNode } from "../../../edge/node/node.ts";
import { isReadLock, type Parked } from "../../../services/machines/parking/parked.ts";
import type { TxnMachine } from "../../../services/machines/txn/machine.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import { excused } from "../../search/excusing.ts";
import { Violation } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";

interface Command {
  readonly name: string;
  /** The groups at which some replica has received it. */
  readonly received: Set<GroupId>;
  /** Empty if it is unvoted. */
  readonly participants: readonly GroupId[];
  /** A vote may rest on the decision of an earlier command, which has other participants. */
  hasWaited: boolean;
  /** The first replica that has ended it. */
  first: { readonly who: string; readonly isApplied: boolean } | null;
  /** If its groups prepare it: whether each has committed it, by the first replica that has ended it. */
  readonly commits: Map<GroupId, boolean>;
}

export class Atomicity {
  readonly #world: World;
  readonly #commands = new Map<string, Command>();
  readonly #seen = new WeakSet<Parked>();

  constructor(world: World) {
    this.#world = world;
  }

  /** Call before the node's replicas are restored or started. */
  assembled(id: NodeId, node: LocalNode): void {
    const { replicas } = node.components.services.context;
    const observe = (replica: Replica): void => {
      const who = `group ${replica.home} at n${id}`;
      const { events, events: { changed } } = replica.parking;
      events.changed = (parked) => {
        if (!this.#seen.has(parked) && !isReadLock(parked)) this.#observeVoted(who, replica, parked);
        changed(parked);
      };
      const txn = replicas.txns.get(replica.home);
      if (this.#hasUnvoted && txn?.replica === replica) this.#observeUnvoted(who, replica.home, txn.machine);
    };
    replicas.ofUsers.forEach(observe);
    const { onNew } = replicas;
    replicas.onNew = (replica) => {
      observe(replica);
      onNew(replica);
    };
  }

  get #hasUnvoted(): boolean {
    return this.#world.plan.unvotedUntil > 0;
  }

  #observeVoted(who: string, { home, parking }: Replica, parked: Parked): void {
    this.#seen.add(parked);
    const command = this.#receive(parked.name, home, parked.participants);
    command.hasWaited ||= parked.waitsFor.size > 0;
    // The group has refused it.
    if (parking.find(parked.name) !== parked) return this.#end(command, who, false);
    parked.waiters.add((why) => {
      if (why !== "left") return;
      const kept = parking.commits.get(parked.name);
      this.#end(command, who, kept !== undefined && kept.isAbort !== true);
      if (parked.prepares) this.#compareIntact(command, home, parked.outcome === "commit");
    });
  }

  /** Whatever another participant or the arbiter has lost, the groups that have lost nothing must agree. */
  #compareIntact({ name, commits }: Command, home: GroupId, hasCommitted: boolean): void {
    const { losses, loop } = this.#world;
    if (losses.isStruck(home)) return;
    if (!commits.has(home)) commits.set(home, hasCommitted);
    for (const [group, other] of commits) {
      if (other === hasCommitted || losses.isStruck(group)) continue;
      const [yes, no] = hasCommitted ? [home, group] : [group, home];
      const split = `group ${yes} has committed the command ${name}, and group ${no} has not`;
      loop.fail(new Violation("atomicity", `${split}, although no loss has struck either`));
    }
  }

  /** The machine does not tell these from transactions of one group, on which the replicas must agree too. */
  #observeUnvoted(who: string, home: GroupId, machine: TxnMachine): void {
    const [apply, passOver] = [machine.apply.bind(machine), machine.passOver.bind(machine)];
    const end = (position: Position, isApplied: boolean): void =>
      this.#end(this.#receive(formatPosition(position), home, []), who, isApplied);
    machine.apply = (position, ...rest) => {
      const result = apply(position, ...rest);
      if (result.kind !== "unknown") end(position, result.kind === "done");
      return result;
    };
    machine.passOver = (position) => {
      passOver(position);
      end(position, false);
    };
  }

  #receive(name: string, group: GroupId, participants: readonly GroupId[]): Command {
    const command = this.#commands.get(name) ??
      { name, received: new Set(), participants, hasWaited: false, first: null, commits: new Map() };
    this.#commands.set(name, command);
    command.received.add(group);
    return command;
  }

  #end(command: Command, who: string, isApplied: boolean): void {
    const { name, participants, received } = command;
    if (command.first === null) this.#world.coverage.add("commands whose atomicity is checked");
    const first = command.first ??= { who, isApplied };
    // A commit needs the votes of all groups, so each has received its part by now.
    const missing = isApplied ? participants.find((group) => !received.has(group)) : undefined;
    if (first.isApplied === isApplied && missing === undefined) return;
    if (this.#mayBeSplit(command) && excused("split-commands")) return;
    const [applied, other] = isApplied ? [who, first.who] : [first.who, who];
    const split = missing === undefined
      ? `${other} has ended it without effect`
      : `group ${missing} has not received it`;
    this.#world.loop.fail(
      new Violation("atomicity", `${applied} has applied the command ${name}, but ${split}`),
    );
  }

  #mayBeSplit({ participants, received, hasWaited }: Command): boolean {
    const { losses } = this.#world;
    // After an unvoted command, a group's state depends on the logs of other groups.
    const isIndirect = hasWaited || this.#hasUnvoted;
    return [...participants, ...received].some((group) =>
      isIndirect ? losses.reaches(group) : losses.isStruck(group)
    );
  }
}
