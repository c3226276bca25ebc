/** One node's part of the status of an erasure (docs/design/store.md#knowing-that-it-is-complete). */
import type { GroupId } from "../../../../core/ids.ts";
import type { Position } from "../../../../core/position.ts";
import { metaId } from "../../../../core/topology.ts";
import { leavesRegion } from "../../../../services/erasure/residency.ts";
import { encloses, type KeyRange, overlap } from "../../../../services/machines/keys.ts";
import type { KvMachine } from "../../../../services/machines/kv/machine.ts";
import { mayHaveHad } from "../../../../services/machines/log/named_in.ts";
import type { Gaps } from "../../../../services/replica/gaps.ts";
import type { ErasureHealth } from "../../../health/health.ts";
import type { Pending } from "../backlog.ts";
import type { ErasureLedger, LedgerOptions } from "./ledger.ts";

type Stage = ErasureHealth["waitsFor"];

export interface ErasureQuery extends KeyRange {
  /** The groups that may have values, each with the major of its purge. It is 0 for a move, whose steps the node must have applied. */
  readonly groups: readonly (readonly [GroupId, number])[];
  /** After a move: who has the keys now, and the group that has got the logs. */
  readonly owners?: readonly (KeyRange & { readonly group: GroupId })[];
  readonly logsAt?: GroupId;
  /** The version of the receipt, if the erasure has been complete. */
  readonly receipt?: string;
}

export interface ErasureReport {
  /** Null if the node's replicas have nothing left to erase. */
  readonly state: Stage | "behind" | "lost" | null;
  /** For each group in question that it replicates: how far the nodes without a replica must have erased their journals. */
  readonly owed: readonly (readonly [GroupId, number])[];
  /** For each other group that it stores: how far it has erased its journal at the request of the replicas. */
  readonly journals: readonly (readonly [GroupId, number])[];
  /** After a move: those of its groups that never had keys or logs of the range. */
  readonly untouched: readonly GroupId[];
  /** What its oldest erasure waits for. */
  readonly oldest: Stage;
  /**
   * Whether its files may be older than the purge, or a group has lost that. If not, it can only be repeating an erasure as a
   * precaution. Absent for a move.
   */
  readonly isOutdated?: boolean;
}

interface Sources extends LedgerOptions {
  readonly ledger: ErasureLedger;
  readonly journals: ReadonlyMap<GroupId, number>;
  /** Undefined until an erasure has taken the range. */
  readonly stageOf: (pending: Pending) => Stage | undefined;
  readonly oldest: Stage;
  /** Of an erasure that may concern anybody's data. */
  readonly unnamed: Stage | undefined;
}

export function reportOn(query: ErasureQuery, sources: Sources): ErasureReport {
  const { node, self, topology, ledger, tracked, journals, oldest, unnamed } = sources;
  const own = query.groups.filter(([group]) => ledger.backlogs.has(group));
  const states = own.map(([group, major]) => stateOf(group, major, query, sources));
  const owed = own.flatMap(([home, major]) => {
    const groups = new Set(tracked.flatMap(({ replica }) => replica.home === home ? replica.groups : []));
    return [...groups].map((group) => [group, ledger.owedFor(group, query, major)] as const);
  });
  const replicated = new Set(owed.map(([group]) => group));
  const stored = new Set(
    node.disk === null ? [] : [
      ...node.view().groups.filter(({ last }) => last > 0).map(({ group }) => group),
      ...topology.groups.filter(({ acceptors }) => acceptors.includes(self)).map(({ id }) => id),
      ...tracked.map(({ replica }) => replica.home),
    ],
  );
  return {
    state: states.find((state) => state !== null) ?? unnamed ?? null,
    owed,
    untouched: own.filter(([group, major]) => major === 0 && !mayHaveHeld(group, query, sources)).map((
      [group],
    ) => group),
    journals: [...stored].filter((group) => group !== metaId && !replicated.has(group))
      .map((group) => [group, journals.get(group) ?? 0]),
    oldest,
    ...query.groups.every(([, major]) => major > 0) && {
      isOutdated: query.groups.some(([group, major]) => ledger.inherited.mayHave(group, major, query)) ||
        own.some(([group, major], at) => states[at] === "lost" && !isForgotten(group, major, sources)),
    },
  };
}

/** Whether the group only cannot confirm the purge, because too many have followed. */
function isForgotten(group: GroupId, major: number, { ledger }: Sources): boolean {
  const { history, losses } = ledger.backlogs.get(group)!.machine;
  const purge = { major, group, minor: 0 };
  return history.changes.erased.hasEvicted(purge) && losses.between(purge) === undefined;
}

function stateOf(
  group: GroupId,
  major: number,
  query: ErasureQuery,
  sources: Sources,
): ErasureReport["state"] {
  const { topology, ledger, tracked, machines, stageOf, oldest } = sources;
  const backlog = ledger.backlogs.get(group)!;
  const { replica } = machines.kvs.get(group)!;
  const own = tracked.filter((one) => one.replica.home === group);
  if (own.some(({ isInstalling, isInvalid, replica }) => isInstalling || isInvalid || replica.isLost)) {
    return "behind";
  }
  if (major > 0 && !hasApplied(backlog.machine, replica.gaps, { major, group, minor: 0 }, query)) {
    return replica.applied.major > major && replica.parking.isEmpty ? "lost" : "behind";
  }
  const { logsAt = group, owners = [] } = query;
  if (logsAt !== group && leavesRegion(topology, group, logsAt)) backlog.logs.onLeft(query);
  const [pending] = backlog.unerased(query, major, owners);
  if (pending !== undefined) return stageOf(pending) ?? backlog.holderOf(pending) ?? "watches";
  return query.logsAt !== undefined && backlog.logs.has(query) ? oldest : null;
}

/** Passing the position of a purge proves nothing, since a recovery may have lost it. Nor does a later one, which repeats no deletion. */
export function hasApplied(
  { history, losses }: KvMachine,
  gaps: Gaps,
  purge: Position,
  range: KeyRange,
): boolean {
  const { purges } = history.changes.erased;
  if (purges.some((one) => one.through.major === purge.major && encloses(one, range))) return true;
  // The oldest entry of a full list only bounds the evicted purges, so the history must be known to be unbroken at this one.
  return history.changes.erased.hasEvicted(purge) && encloses(purges[0]!, range) &&
    losses.between(purge) === undefined && !gaps.has(purge) && !gaps.hasForgotten(purge);
}

/** A cancelled move is among the purges. */
function mayHaveHeld(group: GroupId, range: KeyRange, { ledger }: Sources): boolean {
  const { machine: { moves, history }, logs } = ledger.backlogs.get(group)!;
  return moves.foreignIn(range).length > 0 ||
    history.changes.erased.purges.some((one) => overlap(one, range)) ||
    logs.machine === undefined || mayHaveHad(logs.machine, logs.moves, range);
}
