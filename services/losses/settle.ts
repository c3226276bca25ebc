/**
 * A recovered group reports the commands that it has lost as absent, and the other participants then abort them. So before a group is
 * forced, no node may commit with its old votes any more, and each commit that any node has decided must be in the logs of all intact
 * participants (docs/design/recovery.md). The survivor asks all nodes in rounds, until their reports show that.
 *
 * Querying the votes again would not suffice, since a group that cannot log its decision still answers yes. Closing the forced
 * group would need the configuration group, which may be lost too, and commands that were proposed earlier would pass.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId, NodeId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { isNewGroup, isOpen, type Topology } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { orderAt } from "../call/ordering/order_at.ts";
import { ready } from "../call/ready.ts";
import { itemsMax } from "../commit/exchange.ts";
import { parkingService } from "../machines/command.ts";
import { encodeResolve } from "../machines/parking/command.ts";
import { isReadLock, type Parked } from "../machines/parking/parked.ts";
import type { Replica } from "../replica/replica.ts";

const what = "log the decisions of multi-group commands";

/** Commands are given by name. */
export interface Round {
  /** The groups without a quorum. */
  readonly lost: readonly GroupId[];
  /** What the earlier rounds have found undecided in some log. */
  readonly open: readonly string[];
  /** Those of them that some node has decided to commit. */
  readonly committed: readonly string[];
}

export interface Report extends Omit<Round, "lost"> {
  /** The intact groups whose logs this node has read to the end, and which have the commits of the round. */
  readonly settled: readonly GroupId[];
}

/** Collects the reports of the rounds. */
export class Settlement {
  readonly #lost: readonly GroupId[];
  readonly #open = new Set<string>();
  readonly #committed = new Set<string>();
  /** Every node had raised its fence when the last round ended. */
  #isFenced = false;

  constructor(lost: readonly GroupId[]) {
    this.#lost = lost;
  }

  get round(): Round {
    return { lost: this.#lost, open: [...this.#open], committed: [...this.#committed] };
  }

  /** Takes one report of each node, or null if it gave none. Returns whether they can be the last. */
  add(reports: readonly (Report | null)[]): boolean {
    const known = this.#open.size + this.#committed.size;
    for (const report of reports) {
      for (const name of report?.open ?? []) this.#open.add(name);
      for (const name of report?.committed ?? []) this.#committed.add(name);
    }
    const wasFenced = this.#isFenced;
    this.#isFenced = !reports.includes(null);
    return wasFenced && this.#isFenced && this.#open.size + this.#committed.size === known;
  }
}

/** The groups that some node must report as settled. `nodes` are those that give reports. */
export function groupsToSettle(
  { orderer, orderer: { topology } }: Context,
  lost: readonly GroupId[],
  nodes: readonly NodeId[],
): readonly GroupId[] {
  // These have no data, and may never get a quorum.
  const isVacant = (id: GroupId): boolean =>
    (isNewGroup(topology, id) || !isOpen(topology, id)) && orderer.coordinatorOf(id) === 0;
  return topology.groups.filter(({ id, spans, learners }) =>
    spans.length === 0 && !lost.includes(id) && !isVacant(id) && learners.some((node) => nodes.includes(node))
  ).map(({ id }) => id);
}

/** Whether a merge of these groups stops until the recovery. A spanning append waits for all the groups that it addresses. */
export function awaitsLost(
  topology: Topology,
  groups: readonly GroupId[],
  lost: readonly GroupId[],
): boolean {
  return topology.groups.some(({ id, spans }) =>
    groups.includes(id) && [id, ...spans].some((one) => lost.includes(one))
  );
}

/** One node's part in a round, after it has raised its fence. `isStalled`: only the recovery can let this group continue. */
export async function reportOn(
  context: Context,
  round: Round,
  isStalled: (group: GroupId) => boolean,
  options: CallOptions,
): Promise<Report> {
  const { replicas, peers, orderer: { self } } = context;
  const committed = new Set(round.committed);
  const healthy = (): readonly Replica[] => replicas.ofUsers.filter(({ isHealthy }) => isHealthy);
  // A replica that lags must not draft an abort meanwhile.
  for (const replica of healthy()) {
    for (const parked of openIn(replica, round.lost)) {
      if (parked.decision !== null || !committed.has(parked.name)) continue;
      MARK: mark?.("recovery: a replica is told of another's commit", true, replica.home);
      replica.parking.decide(parked, true, false);
      replica.parking.events.changed(parked);
    }
  }
  const settled = await Promise.all(
    groupsToSettle(context, round.lost, [self]).map(async (group) => {
      const own = replicas.ofUsers.filter(({ home }) => home === group);
      const isUsable = (): boolean => own.length > 0 && own.every((replica) => healthy().includes(replica));
      if (!isUsable() || peers.lags(group)) return [];
      try {
        await settle(context, group, own, round, options);
        return isUsable() ? [group] : [];
      } catch (error) {
        if (error instanceof CarillonError) return isStalled(group) ? [group] : [];
        throw error;
      }
    }),
  );
  const open = healthy().flatMap((replica) => openIn(replica, round.lost)).map(({ name }) => name);
  const all = healthy();
  return {
    open: [...new Set(open)],
    committed: [...new Set([...round.open, ...open])].filter((name) =>
      all.some((replica) => hasCommitted(replica, name))
    ),
    settled: settled.flat(),
  };
}

async function settle(
  context: Context,
  group: GroupId,
  replicas: readonly Replica[],
  { lost, committed }: Round,
  options: CallOptions,
): Promise<void> {
  const moving = replicas.filter(({ groups }) => !awaitsLost(context.orderer.topology, groups, lost));
  const catchUp = (): Promise<unknown> =>
    Promise.all(moving.map((replica) => ready(context, replica, options, () => what)));
  const open = (): readonly Parked[] => replicas.flatMap((replica) => openIn(replica, lost));
  await catchUp();
  // An acceptor of 0.5.0 may not have synced a logged commit.
  const isAffected = open().length > 0 ||
    committed.some((name) => replicas.some((one) => hasCommitted(one, name)));
  if (!isAffected) return;
  const wanted = new Set(committed);
  const all = open().filter(({ name, decision }) => decision === true || wanted.has(name))
    .map(({ position, origin }) => ({ position, origin, step: { kind: "end", ending: "commit" } } as const));
  // Even an empty command follows any decision that a node has proposed before it stopped.
  for (let from = 0; from === 0 || from < all.length; from += itemsMax) {
    const bytes = encodeResolve({ decisions: all.slice(from, from + itemsMax), progress: [] });
    await orderAt(context, { service: parkingService, group, bytes, what }, true, options);
  }
  await catchUp();
}

/** A group gives up a read lock without the others. A command that its groups prepare needs no settling. */
function openIn({ parking }: Replica, lost: readonly GroupId[]): readonly Parked[] {
  return [...parking.all].filter((parked) =>
    parked.outcome === null && !isReadLock(parked) && !parked.prepares && parked.participants.length > 1 &&
    parked.participants.some((id) => lost.includes(id))
  );
}

function hasCommitted({ parking }: Replica, name: string): boolean {
  const parked = parking.find(name);
  if (parked === undefined) return (parking.commits.get(name) ?? { isAbort: true }).isAbort !== true;
  return parked.outcome === null ? parked.decision === true : parked.outcome === "commit";
}
