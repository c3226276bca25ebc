/**
 * What a call waits for, and whether a fault has reached that. A call must succeed if its node, and a quorum of each of its
 * groups, have been connected and caught up for the time that disturbances.ts states.
 */
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { type GroupSpec, metaId } from "../../../core/topology.ts";
import type { CallSettings } from "../../../edge/client/call.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { kvOperations } from "../../../services/operations/kv.ts";
import type { Api } from "../fronts.ts";
import type { Machine } from "../machine.ts";
import type { World } from "../world.ts";
import { Disturbances } from "./disturbances.ts";
import { Roles } from "./roles.ts";

export interface Scope {
  readonly calledAt: Millis;
  /** The nodes that the caller has addressed. Default: all, as for an operator's command. */
  readonly nodes?: readonly NodeId[] | undefined;
  /** The key, if the call is one operation on it. Any other call may wait for every group. */
  readonly key?: string | undefined;
  /** For a call that is more than that, if its workload can tell. */
  readonly needs?: Needs | undefined;
}

/** All groups and keys that a call addresses. */
export interface Needs {
  readonly groups: readonly GroupId[];
  readonly keys: readonly string[];
}

/** By then, the commands from before the end of an upgrade are over. Votes alone decide those. */
const upgradeMs: Millis = 1_500;

/** A deaf peer may send heartbeats for a second, and then its link must be quiet for 1.5 s: see link/on_demand.ts. */
const noticeMs: Millis = 2_500;

/** No workload names these keys in a multi-group command, which would make their calls wait for its other groups. */
const unsharedKeys = /^[a-z]-(piped-|once-|[rd]\d+-)/;

export class Availability {
  readonly disturbances: Disturbances;
  readonly #world: World;
  #roles: Roles | null = null;
  /** Since when all nodes have had the current command level. */
  #upgradedAt: Millis = Infinity;

  constructor(world: World) {
    this.#world = world;
    this.disturbances = new Disturbances(world);
  }

  observe(isChanging: boolean): void {
    const { machines, plan, loop } = this.#world;
    this.disturbances.observe();
    const topologies = [...machines.values()].flatMap(({ incarnation }) =>
      incarnation?.local?.components.topology ?? []
    );
    this.#roles ??= new Roles(plan.founding ?? plan.topology);
    this.#roles.observe(topologies, isChanging, loop.queue.now);
    const isUpgraded = ({ id, incarnation }: Machine): boolean =>
      this.#world.members.isAbsent(id) || incarnation?.services?.commandLevel() === currentLevel;
    if (this.#upgradedAt === Infinity && machines.values().every(isUpgraded)) {
      this.#upgradedAt = loop.queue.now;
    }
  }

  /**
   * Whether the arbiter ends the commands that could make the call wait for other groups than its own. It must have had its
   * quorum since the present faults began, or their groups may have renounced it. A recovery can exclude it too.
   */
  isArbitrated(scope: Scope): boolean {
    const { plan: { unvotedUntil, topology: { groups, order } }, losses } = this.#world;
    if ((scope.needs ?? scope.key) === undefined || scope.nodes === undefined || losses.any) return false;
    if (unvotedUntil > 0 || order.merge !== "ts" || groups.some(({ spans }) => spans.length > 0)) {
      return false;
    }
    const since = this.disturbances.beganBy(scope.calledAt);
    return this.#upgradedAt + upgradeMs <= since &&
      this.#isServed(scope.nodes, this.#roles!.specsSince(since).get(metaId) ?? [], since);
  }

  /** Whether the call's own keys are moving, or the roles in their groups. */
  isChanging(scope: Scope): boolean {
    const { calledAt, key, needs } = scope;
    const isMoving = (one: string): boolean => this.#roles!.groupsOf(one, calledAt).length > 1;
    return (needs?.keys ?? [key!]).some(isMoving) || this.#ownSpecsOf(scope).some(({ length }) => length > 1);
  }

  /**
   * Whether the call may have been sent to one of these replicas before its node could notice their loss. If it is a write,
   * its outcome is then unknown. The parts of a multi-group command are sent again instead.
   */
  mayBeForwardedTo(replicas: readonly NodeId[], scope: Scope): boolean {
    const { calledAt, needs } = scope;
    if ((needs?.groups.length ?? 1) > 1 || calledAt > this.disturbances.beganBy(calledAt) + noticeMs) {
      return false;
    }
    return this.#ownSpecsOf(scope).flat().some(({ learners }) =>
      learners.some((node) => replicas.includes(node)) &&
      this.#addressed(scope).some((node) => !learners.includes(node))
    );
  }

  /** Whether the call needs only the groups that have its key. Groups wait for each other if they are merged or lack commit votes. */
  isLocal({ key, calledAt }: Scope): boolean {
    const { coverage, plan: { unvotedUntil, topology: { groups } } } = this.#world;
    if (key === undefined || !unsharedKeys.test(key)) return false;
    if (unvotedUntil > 0 || groups.some(({ spans }) => spans.length > 0)) return false;
    // The step of a move can queue behind a multi-group command on another key of its range.
    const owners = this.#roles!.groupsOf(key, calledAt);
    return owners.length <= 1 || !owners.some((group) => coverage.firstMultiGroupAt.has(group));
  }

  groupsOf(scope: Scope): GroupId[] {
    return this.#specsOf(scope).map(([spec]) => spec!.id);
  }

  /** The nodes that may take part in the call. */
  nodesOf(scope: Scope): NodeId[] {
    return [...new Set([...this.#addressed(scope), ...this.#specsOf(scope).flat().flatMap(membersOf)])];
  }

  /** Whether a change of the cluster can concern the call. */
  meetsChange(scope: Scope): boolean {
    return !this.isLocal(scope) || this.#specsOf(scope).flat().length > 1;
  }

  /** Whether its node was disturbed, or had no undisturbed quorum and replica of one of its groups. */
  lacksQuorum(scope: Scope): boolean {
    if (this.#isIntact([...this.#world.machines.keys()], scope.calledAt)) return false;
    if (scope.nodes === undefined) return true;
    const specs = this.isArbitrated(scope) ? this.#ownSpecsOf(scope) : this.#specsOf(scope);
    return !this.#isServed(scope.nodes, specs.flat(), scope.calledAt);
  }

  /** Whether a node that may take part has lately failed or returned, or is slow. One that stays silent does not count. */
  meetsFailOver(scope: Scope): boolean {
    return this.disturbances.some(this.nodesOf(scope), ({ delaysUntil }) => scope.calledAt <= delaysUntil);
  }

  /** The same, also for one that stays silent. Only a disturbance that began at least `forMs` ago counts. */
  meetsDisturbance(scope: Scope, forMs: Millis = 0): boolean {
    const { now } = this.#world.loop.queue;
    return this.disturbances.some(
      this.nodesOf(scope),
      ({ since, until }) => scope.calledAt <= until && since + forMs <= now,
    );
  }

  #isIntact(nodes: readonly NodeId[], since: Millis): boolean {
    return !this.disturbances.some(nodes, ({ until }) => since <= until);
  }

  #isServed(nodes: readonly NodeId[], specs: readonly GroupSpec[], since: Millis): boolean {
    const serves = (node: NodeId, { acceptors, learners, q1, q2 }: GroupSpec): boolean =>
      (learners.includes(node) ? [node] : learners).some((replica) =>
        subsets(acceptors, Math.max(q1, q2)).some((quorum) =>
          this.#isIntact([node, replica, ...quorum], since)
        )
      );
    return nodes.every((node) => this.#isIntact([node], since) && specs.every((spec) => serves(node, spec)));
  }

  #addressed({ nodes }: Scope): readonly NodeId[] {
    return nodes ?? [...this.#world.machines.keys()];
  }

  #specsOf(scope: Scope): GroupSpec[][] {
    return this.isLocal(scope)
      ? this.#ownSpecsOf(scope)
      : [...this.#roles!.specsSince(scope.calledAt).values()];
  }

  #ownSpecsOf({ calledAt, key, needs = { groups: [], keys: [key!] } }: Scope): GroupSpec[][] {
    const all = this.#roles!.specsSince(calledAt);
    const owners = needs.keys.flatMap((one) => this.#roles!.groupsOf(one, calledAt));
    const specs = Array.from(new Set([...needs.groups, ...owners]), (group) => all.get(group));
    // The configuration group orders the steps of a change.
    return [...specs, ...specs.flat().length > 1 ? [all.get(metaId)] : []].filter((some) =>
      some !== undefined
    );
  }
}

const targets = new WeakMap<Api, Api>();

/** Notes what a workload does with the interface during one call. */
export class Uses {
  /** The key of each operation, or undefined for another use. */
  readonly #keys: (string | undefined)[] = [];
  /** That of its last operation on keys. */
  idempotencyKey: string | undefined;

  /** Each call gets a new proxy. A workload that compares interfaces by identity must use this. */
  static targetOf(api: Api): Api {
    return targets.get(api) ?? api;
  }

  /** A remote call that ignores the interface has a client of its own. */
  get isUnused(): boolean {
    return this.#keys.length === 0;
  }

  get soleKey(): string | undefined {
    return this.#keys.length === 1 ? this.#keys[0] : undefined;
  }

  of(api: Api): Api {
    const kv = new Proxy(api.kv, {
      get: (target, name: keyof Api["kv"] & keyof typeof kvOperations) => (...args: unknown[]): unknown => {
        const options = args.at(-1) as CallSettings | null | undefined;
        this.idempotencyKey = options?.idempotencyKey;
        // A strict call also waits for the other groups to pass its position.
        const isStrict = options?.strict === true;
        this.#keys.push(kvOperations[name].scope === "key" && !isStrict ? args[0] as string : undefined);
        return Reflect.apply(target[name], target, args);
      },
    });
    const proxy = new Proxy(api, {
      get: (target, name: keyof Api): unknown => {
        if (name === "kv") return kv;
        this.#keys.push(undefined);
        const member = target[name];
        return typeof member === "function" ? member.bind(target) : member;
      },
    });
    targets.set(proxy, api);
    return proxy;
  }
}

function membersOf({ acceptors, learners, next }: GroupSpec): NodeId[] {
  return [...acceptors, ...learners, ...next?.learners ?? []];
}

function subsets(nodes: readonly NodeId[], size: number): NodeId[][] {
  if (size === 0) return [[]];
  return nodes.flatMap((node, at) => subsets(nodes.slice(at + 1), size - 1).map((rest) => [node, ...rest]));
}
