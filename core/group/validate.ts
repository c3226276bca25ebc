/**
 * Validates messages. Members are authenticated and not malicious, but one may be faulty or run
 * another version. An invalid message is ignored, so that it neither crashes this process nor
 * enters the log. These checks are independent of local state; `Log.fits` checks entries against
 * the log.
 */
import type { Batch, Entry } from "../entry.ts";
import { readEpoch } from "../epoch.ts";
import { type Ballot, ballotNode, ballotRound, type GroupId, type NodeId, originNode } from "../ids.ts";
import { readMultiGroup } from "../multi_group.ts";
import type { Accept, Beat, ConsistencyProbe, Entries, Message } from "../message.ts";
import { readRoster } from "../roster.ts";
import type { GroupSpec } from "../topology.ts";

/**
 * Every number in a message is below this, so that incrementing it stays within 2^53, the limit of
 * the wire and disk formats.
 */
const numberLimit = 2 ** 52;

/** `coordinators`: the nodes that may coordinate, if not only the spec's acceptors. */
export function isValid(
  from: NodeId,
  message: Message,
  spec: GroupSpec,
  coordinators: readonly NodeId[] = spec.acceptors,
): boolean {
  if (!spec.members.includes(from)) return false;
  switch (message.kind) {
    case "propose":
      return message.batches.every((batch) =>
        batch.bytes.byteLength > 0 && isValidBatch(batch, spec.id) &&
        spec.proposers.includes(originNode(batch.origin))
      );
    case "submit":
      return spec.proposers.includes(from) && areInRange(message.after) &&
        message.batches.every((batch) =>
          batch.bytes.byteLength > 0 && isValidBatch(batch, spec.id) && originNode(batch.origin) === from
        );
    case "prepare":
      return isBallotOf(message.ballot, from, coordinators) && message.released < numberLimit;
    case "promise":
      return spec.acceptors.includes(from) &&
        areInRange(message.ballot, message.promised, message.logBallot, message.last, message.clock) &&
        message.decided <= message.last;
    case "accept":
      return isValidAccept(from, message, coordinators, spec.id);
    case "vote":
      // In a star, only the coordinator passes on the votes of others.
      return areInRange(message.ballot) &&
        message.votes.every(({ node, upTo, clock }) =>
          (message.ring || from === ballotNode(message.ballot)
            ? spec.acceptors.includes(node)
            : node === from) && areInRange(upTo, clock)
        );
    case "nack":
      return message.promised < numberLimit;
    case "fetch":
      return message.from >= 1;
    case "entries":
      return areValidEntries(message, spec.id);
    case "release":
      return isBallotOf(message.ballot, from, coordinators);
    case "enrol":
    case "renew":
    case "marked":
      return originNode(message.holder) === from;
    case "grant":
    case "lapsed":
      return spec.acceptors.includes(from);
    case "decided":
      return isBallotOf(message.ballot, from, coordinators);
    case "heartbeat":
    case "ask":
    case "answer":
    case "trace":
    case "receipt":
    case "reports":
    case "noted":
    case "seek":
    case "offer":
    case "pull":
    case "piece":
    case "note":
    case "advisory":
      return true;
  }
}

export function isValidBeat(
  from: NodeId,
  beat: Beat,
  spec: GroupSpec,
  coordinators: readonly NodeId[] = spec.acceptors,
): boolean {
  return spec.members.includes(from) &&
    (beat.coordinates === 0 || isBallotOf(beat.coordinates, from, coordinators)) &&
    areInRange(
      beat.promised,
      beat.logBallot,
      beat.voted,
      beat.last,
      beat.decided,
      beat.clock,
      beat.slots,
      beat.safe,
      beat.trimmed,
    );
}

export function isValidProbe({ named, acknowledged }: ConsistencyProbe): boolean {
  return areInRange(acknowledged.ballot, acknowledged.upTo) &&
    (named === null || areInRange(named.instance, named.ballot, named.stamp));
}

function areInRange(...values: readonly number[]): boolean {
  for (const value of values) if (value >= numberLimit) return false;
  return true;
}

function isBallotOf(ballot: Ballot, node: NodeId, coordinators: readonly NodeId[]): boolean {
  return ballot < numberLimit && ballotRound(ballot) >= 1 && ballotNode(ballot) === node &&
    coordinators.includes(node);
}

function isValidAccept(
  from: NodeId,
  message: Accept,
  coordinators: readonly NodeId[],
  group: GroupId,
): boolean {
  const { ballot, base, start, ring, entry } = message;
  const coordinator = ballotNode(ballot);
  if (!isBallotOf(ballot, ring ? coordinator : from, coordinators)) return false;
  if (!areInRange(message.decided, message.clock, start) || base >= start || entry.instance <= base) {
    return false;
  }
  // Entries before the `start` were adopted from lower ballots; this ballot proposed all others.
  if (
    (entry.instance < start) !== (entry.ballot < ballot) ||
    (entry.instance === start) !== (entry.kind === "start" && entry.ballot === ballot)
  ) {
    return false;
  }
  return isValidEntry(entry, ballot, group, true);
}

function areValidEntries(
  { promised, ballot, base, start, last, decided, entries }: Entries,
  group: GroupId,
): boolean {
  if (!areInRange(promised, ballot, start, last) || decided > last || (ballot !== 0 && base >= start)) {
    return false;
  }
  const most = ballot === 0 ? promised : ballot;
  for (let index = 0; index < entries.length; index++) {
    const entry = entries[index]!;
    if (index > 0 && entry.instance !== entries[index - 1]!.instance + 1) return false;
    if (!isValidEntry(entry, most, group, false)) return false;
    if (ballot !== 0 && (entry.ballot === ballot) !== (entry.instance >= start)) return false;
  }
  return true;
}

/** `references`: batches may come without their bytes. */
function isValidEntry(
  { instance, ballot, stamp, count, slotBase, slots, kind, batches }: Entry,
  most: Ballot,
  group: GroupId,
  references: boolean,
): boolean {
  if (
    instance < 1 || ballot < 1 || ballot > most || stamp < 1 ||
    !areInRange(instance, stamp + count, slotBase + slots)
  ) return false;
  if (kind === "epoch" || kind === "roster") {
    const [batch] = batches;
    return batches.length === 1 && count === 1 && slots === 1 && batch!.count === 1 &&
      isValidBatch(batch!, group) &&
      (kind === "epoch" ? readEpoch : readRoster)(batch!.bytes) !== null;
  }
  if (kind !== "batch") {
    return batches.length === 0 && count === 1 && (kind === "start" ? slots === 0 : slots >= 1);
  }
  let commands = 0;
  for (const batch of batches) {
    if (batch.isMultiGroup && batches.length > 1) return false;
    if (batch.bytes.byteLength === 0 ? !references : !isValidBatch(batch, group)) return false;
    commands += batch.count;
  }
  return commands >= 1 && commands === count && commands === slots;
}

/**
 * Whether the body holds `count` commands; a multi-group batch has one more (see
 * core/multi_group.ts).
 */
function isValidBatch({ sequence, count, bytes, isMultiGroup }: Batch, group: GroupId): boolean {
  if (sequence < 1 || sequence >= numberLimit) return false;
  let at = 0;
  let commands = 0;
  for (const end = bytes.byteLength; at < end; commands++) {
    if (at + 4 > end) return false;
    at += 4 + ((bytes[at]! | bytes[at + 1]! << 8 | bytes[at + 2]! << 16 | bytes[at + 3]! << 24) >>> 0);
  }
  if (at !== bytes.byteLength || commands !== count + (isMultiGroup ? 1 : 0)) return false;
  return !isMultiGroup ||
    readMultiGroup(bytes)?.parts.some((part) => part.group === group && part.sequence === sequence) === true;
}
