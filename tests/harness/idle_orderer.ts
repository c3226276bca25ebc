/** An `Orderer` that orders nothing and sees no faults. Test orderers override the parts that they model. */
import type { Cursor } from "../../core/effects.ts";
import { CarillonError } from "../../core/errors.ts";
import type { GroupId, NodeId, Origin } from "../../core/ids.ts";
import { lanesOf } from "../../core/lanes.ts";
import type { Position } from "../../core/position.ts";
import { noTimes } from "../../core/timekeeper.ts";
import type { Topology } from "../../core/topology.ts";
import type { Trust } from "../../core/view.ts";
import type {
  GroupOutage,
  MultiGroupOrderer,
  Orderer,
  SessionOrder,
  SubscribeOptions,
  Subscription,
  Timekeeping,
} from "../../services/replica/orderer.ts";

type Refused = (error: CarillonError) => void;

export class IdleOrderer implements Orderer {
  readonly self: NodeId;
  readonly topology: Topology;
  readonly origin: Origin;
  readonly startedEmpty = false;
  readonly session: SessionOrder = { latest: () => 0, follow() {} };
  readonly timekeeping: Timekeeping = { times: () => noTimes, now: () => 0, onLeap() {} };
  readonly multiGroup: MultiGroupOrderer = {
    propose: (_attempt, refused) => refuse(refused),
    onMiss() {},
    beforeTick: (callback) => void Promise.resolve().then(callback),
    timing: () => null,
    lanes: () => lanesOf(this.topology, this.self),
    clock: () => ({ mono: 0, stamp: 0 }),
    observe() {},
  };

  constructor(self: NodeId, topology: Topology, origin: Origin) {
    this.self = self;
    this.topology = topology;
    this.origin = origin;
  }

  propose(_group: GroupId, _payload: Uint8Array, refused: Refused): void {
    refuse(refused);
  }

  subscribe(_options: SubscribeOptions): Subscription {
    return { more() {}, close() {} };
  }

  cursor(_subscription: Subscription): Cursor | null {
    return null;
  }

  confirm(
    _subscription: Subscription,
    _groups: readonly GroupId[],
    _confirmed: (position: Position) => void,
    _atLeast?: Position,
  ): () => void {
    return () => {};
  }

  underLease(): null {
    return null;
  }

  outage(_group: GroupId): GroupOutage | null {
    return null;
  }

  isLeftBehind(_group: GroupId): boolean {
    return false;
  }

  laggingGroups(): ReadonlySet<GroupId> | undefined {
    return undefined;
  }

  groupsBehind(): readonly GroupId[] {
    return [];
  }

  trustIn(_group: GroupId): Trust {
    return "valid";
  }

  leaderless(): readonly string[] {
    return [];
  }

  hasGlobalData(): boolean {
    return false;
  }

  nodesToStart(): string | null {
    return null;
  }

  coordinatorOf(_group: GroupId): NodeId {
    return 0;
  }

  heardNodes(): readonly NodeId[] {
    return this.topology.nodes.map(({ id }) => id).filter((id) => id !== this.self);
  }

  report(error: unknown): void {
    throw error;
  }

  tell(_nodes: readonly NodeId[], _bytes: Uint8Array): void {}

  listen(_onNote: (from: NodeId, bytes: Uint8Array) => void): void {}

  blocked(_subscription: Subscription): { readonly group: GroupId; readonly forMs: number } | null {
    return null;
  }
}

function refuse(refused: Refused): void {
  refused(new CarillonError("draining", "Cannot order a command: this test's orderer orders none"));
}
