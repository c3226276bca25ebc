/**
 * What a call waits for, and whether a fault has reached that. A call must succeed if its node, and a quorum of each of its
 * groups, have been connected and caught up for the time that disturbances.ts states.
 */
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { type GroupSpec, metaId } from "../../../core/topology.ts";
import type { CallSettings } from "../../../edge/client/call.ts";
import { kvOperations } from "../../../services/operations/kv.ts";
import type { Api } from "../fronts.ts";
import type { World } from "../world.ts";
import { Disturbances } from "./disturbances.ts";
import { Roles } from "./roles.ts";

export interface Scope {
  readonly calledAt: Millis;
  /** The nodes that the caller has addressed. Default: all, as for an operator's command. */
  readonly nodes?: readonly NodeId[] | undefined;
  /** The key, if the call is one operation on it. Any other call may wait for every group. */
  readonly key?: string | undefined;
}

/** No workload names these keys in a multi-group command, which would make their calls wait for its other groups. */
const unsharedKeys = /^[a-z]-(piped-|once-|[rd]\d+-)/;

export class Availability {
  readonly disturbances: Disturbances;
  readonly #world: World;
  #roles: Roles | null = null;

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
    const isIntact = (nodes: readonly NodeId[]): boolean =>
      !this.disturbances.some(nodes, ({ until }) => scope.calledAt <= until);
    if (isIntact([...this.#world.machines.keys()])) return false;
    if (scope.nodes === undefined || !scope.nodes.every((node) => isIntact([node]))) return true;
    const serves = (node: NodeId, { acceptors, learners, q1, q2 }: GroupSpec): boolean =>
      (learners.includes(node) ? [node] : learners).some((replica) =>
        subsets(acceptors, Math.max(q1, q2)).some((quorum) => isIntact([node, replica, ...quorum]))
      );
    const specs = this.#specsOf(scope).flat();
    return !scope.nodes.every((node) => specs.every((spec) => serves(node, spec)));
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

  #addressed({ nodes }: Scope): readonly NodeId[] {
    return nodes ?? [...this.#world.machines.keys()];
  }

  #specsOf(scope: Scope): GroupSpec[][] {
    const all = this.#roles!.specsSince(scope.calledAt);
    if (!this.isLocal(scope)) return [...all.values()];
    const groups = this.#roles!.groupsOf(scope.key!, scope.calledAt);
    const specs = groups.map((group) => all.get(group));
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
