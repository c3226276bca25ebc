/** Builds the read-only view of a group: see core/view.ts. */
import { mark } from "../mark.ts";
import { nodesToStart } from "../founding.ts";
import { type NodeId, originNode } from "../ids.ts";
import { type Position, slotPosition, start } from "../position.ts";
import type { GroupReport } from "../message.ts";
import { metaId, replicates } from "../topology.ts";
import type { GroupView, MemberView } from "../view.ts";
import type { Group } from "./group.ts";

/** Some callers take a view after every tick, so expensive fields are computed lazily. */
export function viewOf(group: Group): GroupView {
  const { id, log, acceptor, coordinator, lease, proposer, history, context } = group;
  const emptied = lease.holder === 0 ? emptiedIn(group) : [];
  const toStart = lease.holder === 0 ? nodesToStart(context) : null;
  return {
    group: id,
    voting: group.voting && group.isAcceptor,
    recovering: group.rejoining.recovering,
    get unseen() {
      const expected = id === metaId ? group.spec.members : group.shape.others;
      return expected.filter((node) =>
        node !== context.self && group.beatOf(node) === null && !group.node.isKnown(node)
      );
    },
    get members() {
      return membersOf(group);
    },
    epoch: group.epochs.number,
    ...!group.epochs.isSettled && { isUnsettled: true as const },
    acceptors: group.spec.acceptors,
    ...!log.rosters.areEmptyFrom(log.decided) && leasesOf(group),
    get missing() {
      return missingIn(group);
    },
    ...emptied.length > 0 && { emptied },
    ...context.standing === "unconfirmed" && !group.voting && lease.holder === 0 &&
      group.rejoining.needsTrust &&
      { isUnconfirmed: true as const },
    ...toStart !== null && { nodesToStart: toStart },
    get fullest() {
      return fullestOf(group);
    },
    get toReplay() {
      return group.replay.left;
    },
    get behind() {
      return { entries: group.lag.entries, ms: group.lag.ms };
    },
    get isCaughtUp() {
      return group.lag.isCaughtUp;
    },
    divergent: history.divergent,
    isDiverged: history.isDiverged,
    ...history.isBegunAgain && { isBegunAgain: true as const },
    ...group.forced.contested.size > 0 &&
      { contested: [...group.forced.contested].map(([node, epoch]) => ({ node, epoch })) },
    abandoned: history.abandoned,
    promised: acceptor.promised,
    logBallot: log.ballot,
    start: log.start,
    last: log.last,
    decided: log.decided,
    voted: acceptor.votedBallot === log.ballot ? acceptor.voted : 0,
    coordinates: coordinator.ballot,
    coordinator: group.shape.isFollower ? group.node.reportedCoordinator(id) : lease.holder,
    roles: lease.roles.changes,
    clock: context.clock.last,
    frontier: frontierOf(group),
    suffix: log.suffix,
    slots: log.slots,
    trimmed: log.trimmed,
    safe: group.trimmer.safe,
    pendingCommands: proposer.pendingCommands + (group.shape.isFollower ? group.node.pendingOutside(id) : 0),
    pendingBytes: proposer.pendingBytes,
  };
}

function membersOf(group: Group): MemberView[] {
  const { peers, now } = group.context;
  return group.spec.members.flatMap((node) => {
    const beat = peers.has(node) ? group.beatOf(node) : null;
    if (beat === null) return [];
    return {
      node,
      voting: beat.voting,
      voted: beat.voted,
      decided: beat.decided,
      isDeaf: peers.deaf(node, now),
    };
  });
}

function leasesOf({ log, readLeases, context }: Group): Pick<GroupView, "leaseHolders" | "holdsLease"> {
  const holders = log.rosters.from(log.decided).flatMap(({ roster }) => roster);
  return {
    leaseHolders: [...new Set(holders.map(({ origin }) => originNode(origin)))].sort((a, b) => a - b),
    ...readLeases.holding.holds({ mono: context.now, wall: context.wall }) && { holdsLease: true },
  };
}

export function reportOf(group: Group): GroupReport {
  const { id, coordinator, epochs, spec, lease } = group;
  const missing = lease.holder === 0 ? missingIn(group) : [];
  return {
    group: id,
    coordinates: coordinator.ballot,
    epoch: epochs.number,
    isSettled: epochs.isSettled,
    acceptors: spec.acceptors,
    missing,
    fullest: missing.length === 0 ? 0 : fullestOf(group),
    frontier: missing.length === 0 ? start : frontierOf(group),
  };
}

function frontierOf({ id, frontier, context: { topology: { order } } }: Group): Position {
  const next = frontier.nextUnknown();
  if (order.merge === "ts") return { major: next.major - 1, group: id, minor: 0 };
  return frontier.slots === 0 ? start : slotPosition(order.turn, id, frontier.slots - 1);
}

export function missingIn(group: Group): readonly NodeId[] {
  const { spec: { acceptors, q1, q2 }, epochs, context: { self, peers, now } } = group;
  const { lost } = group.rejoining;
  const missing = acceptors.filter((node) => peers.suspected(node, now) || lost.includes(node));
  if (lost.length > 0) return [...new Set([...missing, ...lost])];
  // A non-voting acceptor regains its vote only after contact with all others, so it cannot make up
  // for their loss.
  const helps = (node: NodeId): boolean => {
    if (node === self) return group.voting;
    const beat = group.beatOf(node);
    // An acceptor that has not entered this epoch yet may have a vote in it.
    return beat === null || beat.voting || epochs.isOver(beat.decided);
  };
  const left = acceptors.filter((node) => !missing.includes(node) && helps(node));
  return left.length < Math.max(q1, q2) ? missing : [];
}

function emptiedIn(group: Group): readonly NodeId[] {
  const { spec, context: { self, peers, now } } = group;
  const missing = missingIn(group);
  const lost = missing.length > 0 && fullestOf(group) === 0
    ? spec.members.filter((node) => !group.rejoining.isNewcomer(node) && !group.rejoining.hasOnlyTail(node))
    : missing;
  return lost.filter((node) => node === self || group.beatOf(node) !== null && !peers.suspected(node, now));
}

/**
 * The decided prefix takes precedence: a replica may have applied it, and a log that has fetched
 * such entries has no ballot. Of equal logs, one that was never lost is preferred, and then the lowest id, so that all
 * members name the same node.
 */
function fullestOf(group: Group): NodeId {
  const { spec, log, context: { self, peers, now } } = group;
  const logs = [{
    node: self,
    decided: log.decided,
    logBallot: log.ballot,
    last: log.last,
    trimmed: log.trimmed,
  }];
  for (const node of spec.members) {
    const beat = group.beatOf(node);
    if (beat === null || peers.suspected(node, now)) continue;
    if (beat.last > 0 || !group.rejoining.isNewcomer(node)) logs.push({ ...beat, node });
  }
  const { recovering, hasLostHistory } = group.rejoining;
  if (hasLostHistory && logs.every(({ last }) => last === 0)) return 0;
  const nonEmpty = logs.filter(({ last }) => last > 0);
  if (nonEmpty.length > 0 && nonEmpty.every(({ node }) => group.rejoining.hasOnlyTail(node))) {
    MARK: mark?.("recovery: only a former replica has some of the log");
    return 0;
  }
  logs.sort((a, b) =>
    b.decided - a.decided || b.logBallot - a.logBallot || b.last - a.last ||
    Number(recovering.includes(a.node)) - Number(recovering.includes(b.node)) || a.node - b.node
  );
  // A node without a replica has no checkpoint either. If it has trimmed entries that every replica lacks, none could follow it.
  const replica = logs.find(({ node, last }) => last > 0 && replicates(spec, node));
  return logs.find((one) => one === replica || one.trimmed <= (replica?.decided ?? Infinity))!.node;
}
