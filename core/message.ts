/**
 * Every message between nodes. The network may lose, repeat and reorder any of them, and the protocol does
 * not depend on any single one. `describe` prints them for tests, logs and the simulator.
 */
import { type Advisory, describeAdvisory } from "./advisory.ts";
import { unreachable } from "./assert.ts";
import type { Batch, Entry } from "./entry.ts";
import type { EpochStart } from "./epoch.ts";
import {
  type Ballot,
  ballotNode,
  ballotRound,
  type GroupId,
  type Instance,
  type Micros,
  type Millis,
  type NodeId,
  type Origin,
  originNode,
  type Stamp,
} from "./ids.ts";
import type { Started } from "./snapshot_metadata.ts";
import type { Position } from "./position.ts";
import { readRoster } from "./roster.ts";

export type Message =
  | Propose
  | Prepare
  | Promise1
  | Accept
  | Vote
  | Nack
  | Fetch
  | Entries
  | Heartbeat
  | Ask
  | Answer
  | Release
  | Trace
  | Submit
  | Receipt
  | Reports
  | Noted
  | LeaseMessage
  | HostMessage;

/**
 * Commands on their way to the coordinator: directly (star), or along the ring, where every hop
 * caches them.
 */
export interface Propose {
  readonly kind: "propose";
  readonly group: GroupId;
  readonly batches: readonly Batch[];
  /**
   * The proposer has delivered this timestamp, in any group. Its proposals must be ordered later.
   */
  readonly after?: Stamp;
}

/** Like `propose`, from a node that does not see the group's log: see outside.ts. */
export interface Submit {
  readonly kind: "submit";
  readonly group: GroupId;
  readonly after: Stamp;
  readonly batches: readonly Batch[];
}

/** These submitted batches are decided. */
export interface Receipt {
  readonly kind: "receipt";
  readonly group: GroupId;
  readonly origin: Origin;
  readonly sequences: readonly number[];
}

/** Phase 1a. A pre-vote asks whether the promise would be granted and changes nothing. */
export interface Prepare {
  readonly kind: "prepare";
  readonly group: GroupId;
  readonly ballot: Ballot;
  readonly preVote: boolean;
  /** The ballot of a coordinator that released its lease in favour of the sender; 0 otherwise. */
  readonly released: Ballot;
  /**
   * The candidate's epoch, unless it is the group's first. Only acceptors in the same epoch
   * promise.
   */
  readonly epoch?: EpochStart;
}

/** Phase 1b, or its refusal. A granted promise acknowledges a journal record. */
export interface Promise1 {
  readonly kind: "promise";
  readonly group: GroupId;
  readonly ballot: Ballot;
  readonly preVote: boolean;
  readonly granted: boolean;
  readonly promised: Ballot;
  /** The ballot whose log the sender holds, and how far. */
  readonly logBallot: Ballot;
  readonly last: Instance;
  readonly decided: Instance;
  /** The group's clock at the sender, read after the promise was made. */
  readonly clock: Stamp;
}

/** Phase 2a: one entry of the log of `ballot`. */
export interface Accept {
  readonly kind: "accept";
  readonly group: GroupId;
  readonly ballot: Ballot;
  /** Entries up to here were decided when the ballot began. */
  readonly base: Instance;
  /** The instance of the ballot's `start` entry. */
  readonly start: Instance;
  /** True in a ring, where the receiver passes the message on. */
  readonly ring: boolean;
  /**
   * Batches that the receiver has already are sent without their bytes: in a ring, a payload crosses each
   * link only once.
   */
  readonly entry: Entry;
  /** How far the sender knows the log decided. */
  readonly decided: Instance;
  /** All the coordinator's later timestamps are above this value; see Frontier. 0 if another entry follows; see VoteFanout. */
  readonly clock: Stamp;
}

/** The vote of one acceptor: "in `ballot` I durably hold everything up to `upTo`". Cumulative. */
export interface AcceptorVote {
  readonly node: NodeId;
  readonly upTo: Instance;
  /** The acceptor's group clock while `ballot` was its highest promise; 0 when it had promised higher. */
  readonly clock: Stamp;
}

/**
 * Phase 2b. In a star, sent directly to the members that wait for it and forwarded by the
 * coordinator; in a ring, aggregated and forwarded by every member.
 */
export interface Vote {
  readonly kind: "vote";
  readonly group: GroupId;
  readonly ballot: Ballot;
  readonly ring: boolean;
  readonly votes: readonly AcceptorVote[];
}

/** Tells the sender of a message in an old ballot that a higher one has been promised. */
export interface Nack {
  readonly kind: "nack";
  readonly group: GroupId;
  readonly promised: Ballot;
}

/** Requests log entries starting at `from`; the response is bounded by `bytesMax`. */
export interface Fetch {
  readonly kind: "fetch";
  readonly group: GroupId;
  readonly from: Instance;
  readonly bytesMax: number;
}

/** Consecutive entries of the log the sender holds for `ballot`. Up to `decided` they are decided. */
export interface Entries {
  readonly kind: "entries";
  readonly group: GroupId;
  /** The sender's highest promise. A node that learns from this must no longer follow lower ballots. */
  readonly promised: Ballot;
  /** 0 when the sender holds only a decided prefix. */
  readonly ballot: Ballot;
  readonly base: Instance;
  readonly start: Instance;
  readonly last: Instance;
  readonly decided: Instance;
  readonly entries: readonly Entry[];
}

/** The state of a node in one group. */
export interface Beat {
  readonly group: GroupId;
  /** False while the sender may not vote: it lost its state and is still rejoining. */
  readonly voting: boolean;
  readonly promised: Ballot;
  readonly logBallot: Ballot;
  /** How far the log of `logBallot` is durable at the sender, if that is an acceptor. It counts as a vote. */
  readonly voted: Instance;
  readonly last: Instance;
  readonly decided: Instance;
  /** The group's clock: any later promise of the sender carries at least this. */
  readonly clock: Stamp;
  /**
   * The ballot that the sender coordinates, or 0. If it coordinates, `last` is the last instance
   * that it has proposed, and all later ones will have timestamps above `clock`.
   */
  readonly coordinates: Ballot;
  /** The most slots that any group has filled, as far as the sender knows (merge `rr`; 0 with `ts`). */
  readonly slots: number;
  /**
   * All of the sender's replicas of this group have durable checkpoints that cover it up to here.
   */
  readonly safe: Instance;
  /** The sender no longer has the entries up to this instance. */
  readonly trimmed: Instance;
}

/** Distinguishes a decided entry from any other entry at the same instance. */
export interface Named {
  readonly instance: Instance;
  /** 0 if the sender has trimmed the entry, and knows only the `start` entries up to it. */
  readonly ballot: Ballot;
  /** The largest timestamp of the entry. */
  readonly stamp: Stamp;
  /** The newest `start` entries up to there, ascending; a probe has two. */
  readonly started: readonly Started[];
}

/** A vote ("in `ballot` I durably hold everything up to `upTo`"), or a promise if `upTo` is 0. */
export interface Acknowledged {
  readonly ballot: Ballot;
  readonly upTo: Instance;
}

/** Lets the receiver verify its own state of one group: see core/group/history.ts. */
export interface ConsistencyProbe {
  readonly group: GroupId;
  /** Two processes are using the receiver's id. */
  readonly isDuplicate: boolean;
  /** The sender's copy of the newest entry that both consider decided; null if there is none. */
  readonly named: Named | null;
  /** The most that the receiver has ever acknowledged, in any incarnation. */
  readonly acknowledged: Acknowledged;
}

/** How often an acceptor has rejoined a group: see core/group/rejoins.ts. */
export interface RejoinCount {
  readonly group: GroupId;
  readonly node: NodeId;
  readonly count: number;
}

/** The value of `echoHeldMs` if the hold time is unknown. */
export const heldUnknown: Millis = -1;

/**
 * Why the sender sends heartbeats (see contacts.ts): the receiver is its `neighbour`, it has to `watch` the receiver for a
 * while, or it only `reply`s.
 */
export type HeartbeatMode = "neighbour" | "watch" | "reply";

/** Whether a node still waits to learn the time, continues with its best guess, or has had it confirmed. */
export type Trust = "unknown" | "assumed" | "confirmed";

/** The sender's wall clock, the cluster's time and the steady time: see timekeeper.ts. */
export interface ClockReading {
  readonly trust: Trust;
  readonly wall: Micros;
  readonly time: Micros;
  readonly steady: Micros;
}

/**
 * One per node pair, not per group. Also renews leases, measures round trips, and carries the newest votes.
 */
export interface Heartbeat {
  readonly kind: "heartbeat";
  /** A change means that the sender has restarted. */
  readonly incarnation: number;
  readonly sequence: number;
  /** Absent only from a release that the link refuses. */
  readonly mode?: HeartbeatMode;
  /** The newest command level of the sender's release. The link sets it. */
  readonly level?: number;
  /** The id of the sender's cluster; empty if it has none. The link sets it. */
  readonly clusterId?: string;
  /** The sender's monotonic clock. */
  readonly sentAt: Millis;
  /**
   * Echo of the newest heartbeat that the sender has received from the recipient: its incarnation (0 if there was
   * none), its `sentAt`, and how long the sender has held it, if known.
   */
  readonly echoIncarnation: number;
  readonly echoSentAt: Millis;
  readonly echoHeldMs: Millis;
  /** When to expect the next one. */
  readonly nextInMs: Millis;
  /** The sender is waiting for the receiver, which must respond immediately. */
  readonly hurry: boolean;
  readonly beats: readonly Beat[];
  /** Sent periodically. */
  readonly probes: readonly ConsistencyProbe[];
  /** Likewise. */
  readonly reading?: ClockReading;
  readonly rejoins?: readonly RejoinCount[];
}

/** Linearizable read, first half: how far have you accepted? */
export interface Ask {
  readonly kind: "ask";
  readonly group: GroupId;
  readonly request: number;
}

export interface Answer {
  readonly kind: "answer";
  readonly group: GroupId;
  readonly request: number;
  /** Timestamp of the last command accepted; 0 for an empty log. */
  readonly stamp: Stamp;
  /** Slots filled by everything accepted. */
  readonly slots: number;
}

/** What a node tells all others about itself: see directory.ts. */
export interface Report {
  readonly node: NodeId;
  readonly incarnation: number;
  /** A higher one replaces the report. */
  readonly version: number;
  /** The neighbours whose heartbeats arrive, and those that it suspects or that are deaf to it. */
  readonly hears: readonly NodeId[];
  readonly misses: readonly NodeId[];
  readonly groups: readonly GroupReport[];
}

/** Nothing in it changes with the group's load. */
export interface GroupReport {
  readonly group: GroupId;
  /** The ballot that the node coordinates, or 0. */
  readonly coordinates: Ballot;
  readonly epoch: number;
  /** The acceptors of that epoch have decided an entry, or it is the first. */
  readonly isSettled: boolean;
  readonly acceptors: readonly NodeId[];
  /** As in `GroupView`. The last two are set only while acceptors are missing. */
  readonly missing: readonly NodeId[];
  readonly fullest: NodeId;
  readonly frontier: Position;
}

export interface Reports {
  readonly kind: "reports";
  /** Identifies the message for its acknowledgement. */
  readonly upTo: number;
  readonly reports: readonly Report[];
}

/** Acknowledges `reports`. */
export interface Noted {
  readonly kind: "noted";
  readonly incarnation: number;
  readonly upTo: number;
}

/**
 * Leadership transfer: the coordinator of `ballot` has stopped, and the receiver may take over
 * immediately.
 */
export interface Release {
  readonly kind: "release";
  readonly group: GroupId;
  readonly ballot: Ballot;
}

/**
 * An outcome query for the multi-group commands at an instance (see multi_group.ts), or its
 * response.
 */
export interface Trace {
  readonly kind: "trace";
  readonly group: GroupId;
  readonly instance: Instance;
  readonly outcome: TraceOutcome;
}

/** `forgotten`: the sender no longer has that part of the log. */
export type TraceOutcome = "asked" | "kept" | "missed" | "forgotten";

/** Only for a group with read leases: see group/read_leases. */
export type LeaseMessage = Enrol | Renew | Grant | Marked | Lapsed | Decided;

/** Asks the coordinator to add the sender to the roster, or to remove it. It has the log of `ballot` up to `upTo`. */
export interface Enrol extends Acknowledged {
  readonly kind: "enrol";
  readonly group: GroupId;
  readonly holder: Origin;
  readonly joins: boolean;
}

/** Asks an acceptor whether its log still names the holder that the entry `since` added. */
export interface Renew {
  readonly kind: "renew";
  readonly group: GroupId;
  readonly holder: Origin;
  readonly since: Instance;
  readonly request: number;
}

/** It does. There is no response otherwise. */
export interface Grant extends Omit<Renew, "kind"> {
  readonly kind: "grant";
}

/** The holder has the log of `ballot` up to `upTo` in memory, and its reads wait for these entries. */
export interface Marked extends Acknowledged {
  readonly kind: "marked";
  readonly group: GroupId;
  readonly holder: Origin;
}

/** The acceptor has voted up to `upTo` in `ballot`, and its grants to the holders removed by then have run out. */
export interface Lapsed extends Acknowledged {
  readonly kind: "lapsed";
  readonly group: GroupId;
}

/** The coordinator of `ballot` has decided its log up to `upTo`. */
export interface Decided extends Acknowledged {
  readonly kind: "decided";
  readonly group: GroupId;
  /** The ballot that first proposed the entry `upTo`. It lets a member recognize that entry in an earlier ballot's log. */
  readonly entryBallot: Ballot;
}

/** Messages between hosts, for checkpoint transfers and services. The core ignores them. */
export type HostMessage = Seek | Offer | Pull | Piece | Note | Advisory;

/** Asks for the receiver's newest checkpoint of this replica. */
export interface Seek {
  readonly kind: "seek";
  readonly request: number;
  readonly replica: string;
}

/**
 * The sender's newest checkpoint: the state after `position`, as a file of this many bytes; 0 bytes if there
 * is none.
 */
export interface Offer {
  readonly kind: "offer";
  readonly request: number;
  readonly replica: string;
  readonly position: Position;
  readonly bytes: number;
}

/** Asks for a part of that file. */
export interface Pull {
  readonly kind: "pull";
  readonly request: number;
  readonly replica: string;
  readonly position: Position;
  readonly offset: number;
  readonly length: number;
}

/** The part of the file, or nothing if the file no longer exists. */
export interface Piece {
  readonly kind: "piece";
  readonly request: number;
  readonly offset: number;
  readonly bytes: Uint8Array;
}

/** A message between the services of two nodes, opaque to the core. */
export interface Note {
  readonly kind: "note";
  readonly bytes: Uint8Array;
}

/** `2.1` for round 2 of node 1. */
export function describeBallot(value: Ballot): string {
  return value === 0 ? "none" : `${ballotRound(value)}.${ballotNode(value)}`;
}

export function describeBatch(batch: Batch): string {
  const size = batch.bytes.byteLength === 0 ? "ref" : `${batch.count}×`;
  return `${size}n${originNode(batch.origin)}#${batch.sequence}${batch.isMultiGroup ? " joint" : ""}`;
}

export function describeEntry(entry: Entry): string {
  const body = entry.kind === "batch"
    ? entry.batches.map(describeBatch).join("+")
    : entry.kind === "skip"
    ? `skip ${entry.slots}`
    : entry.kind === "roster"
    ? `roster [${
      readRoster(entry.batches[0]!.bytes)?.map(({ origin }) => `n${originNode(origin)}`).join(" ")
    }]`
    : entry.kind;
  return `${entry.instance}@${describeBallot(entry.ballot)} ${body}`;
}

function describeReport({ node, hears, misses, groups }: Report): string {
  const list = (verb: string, nodes: readonly NodeId[]): string[] =>
    nodes.length === 0 ? [] : [`${verb} ${nodes.map((one) => `n${one}`).join(",")}`];
  const led = groups.filter(({ coordinates }) => coordinates !== 0).map(({ group }) =>
    `coordinates g${group}`
  );
  return [`n${node}`, ...list("hears", hears), ...list("misses", misses), ...led].join(" ");
}

/** One line, without clock values, so that it is identical in every run of a transcript. */
export function describe(message: Message): string {
  switch (message.kind) {
    case "propose":
    case "submit":
      return `${message.kind} g${message.group} ${message.batches.map(describeBatch).join("+")}`;
    case "receipt":
      return `receipt g${message.group} ${message.sequences.map((sequence) => `#${sequence}`).join(" ")}`;
    case "reports":
      return `reports ${message.reports.map(describeReport).join(" · ")}`;
    case "noted":
      return "noted";
    case "prepare":
      return `prepare g${message.group} b=${describeBallot(message.ballot)}${
        message.preVote ? " trial" : ""
      }${message.released ? " released" : ""}${
        message.epoch === undefined ? "" : ` epoch=${message.epoch.instance}`
      }`;
    case "promise":
      return `promise g${message.group} b=${describeBallot(message.ballot)}${
        message.preVote ? " trial" : ""
      } ` +
        (message.granted
          ? `granted log=${describeBallot(message.logBallot)}/${message.last} decided=${message.decided}`
          : `refused promised=${describeBallot(message.promised)}`);
    case "accept":
      return `accept g${message.group} b=${describeBallot(message.ballot)} ${
        describeEntry(message.entry)
      } base=${message.base} start=${message.start} decided=${message.decided}`;
    case "vote":
      return `vote g${message.group} b=${describeBallot(message.ballot)} ${
        message.votes.map((vote) => `n${vote.node}≤${vote.upTo}`).join(" ")
      }`;
    case "nack":
      return `nack g${message.group} promised=${describeBallot(message.promised)}`;
    case "fetch":
      return `fetch g${message.group} from=${message.from}`;
    case "entries":
      return `entries g${message.group} b=${describeBallot(message.ballot)} [${
        message.entries.map(describeEntry).join(", ")
      }] decided=${message.decided}`;
    case "heartbeat":
      return `heartbeat ${
        message.beats.map((beat) =>
          `g${beat.group} promised=${describeBallot(beat.promised)} log=${
            describeBallot(beat.logBallot)
          }/${beat.last} decided=${beat.decided}${
            beat.coordinates ? ` coordinates=${describeBallot(beat.coordinates)}` : ""
          }${beat.voting ? "" : " not-voting"}`
        ).join(" · ")
      }${message.hurry ? " hurry" : ""}`;
    case "ask":
      return `ask g${message.group} #${message.request}`;
    case "answer":
      return `answer g${message.group} #${message.request}`;
    case "release":
      return `release g${message.group} b=${describeBallot(message.ballot)}`;
    case "enrol":
      return `enrol g${message.group} ${message.joins ? "joins" : "leaves"}`;
    case "renew":
    case "grant":
      return `${message.kind} g${message.group} since=${message.since} #${message.request}`;
    case "marked":
    case "lapsed":
    case "decided":
      return `${message.kind} g${message.group} b=${describeBallot(message.ballot)} ≤${message.upTo}`;
    case "trace":
      return `trace g${message.group}/${message.instance} ${message.outcome}`;
    case "seek":
      return `seek ${message.replica}`;
    case "offer":
      return message.bytes === 0
        ? `offer ${message.replica} none`
        : `offer ${message.replica} (${message.bytes} bytes)`;
    case "pull":
      return `pull ${message.replica} from=${message.offset}`;
    case "piece":
      return `piece from=${message.offset} (${message.bytes.byteLength} bytes)`;
    case "advisory":
      return describeAdvisory(message);
    case "note":
      return `note (${message.bytes.byteLength} bytes)`;
    default:
      return unreachable(message);
  }
}
