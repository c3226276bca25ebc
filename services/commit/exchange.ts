/**
 * Exchanges commit votes with other nodes. One replica announces its group's votes to the other participants, and to followers:
 * nodes whose commands have predecessors in the group. An overdue vote is queried.
 *
 * Of a regional group, only the command's delegate gets them, and the other replicas learn from their log. But while commands
 * name predecessors, all get them: each link of a chain whose delegates differ would wait for an entry.
 */
import { type GroupId, type Millis, type NodeId, originNode } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import type { Parked } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import type { Replicas } from "../replica/replicas.ts";
import type { Courier } from "./courier.ts";
import { Detours, type Sender } from "./detours.ts";
import { type Fence, fenceOf } from "./fence.ts";
import type { LocalVotes } from "./local_votes.ts";
import { GroupProgress, type ProgressOptions } from "./progress.ts";
import { isRegional } from "./regions.ts";
import type { Stalls } from "./stalls.ts";
import { decodeNote, encodeNote, type Note, type Reported } from "./vote_notes.ts";
import { type Asked, finalRank, isFinal, rankOf, type VoteStatus } from "./votes.ts";

/** The maximum number of items in one command or note. */
export const itemsMax = 1_000;
/** A follower gets a group's votes for this long, and asks again after half of it. */
const followMs: Millis = 2_000;
/** All replicas of a group get the votes for this long after one between the two groups has named predecessors. */
const chainedMs: Millis = 1_000;
/** For a vote whose receivers can tell when its predecessors are ready. */
const sharedRank = finalRank - 0.5;

export interface ExchangeOptions extends Pick<ProgressOptions, "readSynced"> {
  readonly orderer: Orderer;
  readonly replicas: Pick<Replicas, "ofUsers">;
  readonly courier: Pick<Courier, "tell" | "flush">;
  readonly local: LocalVotes;
  readonly stalls: Pick<Stalls, "causesAt" | "heard">;
  readonly commitsKept: number;
  readonly onVote: (group: GroupId, reported: Reported) => void;
}

/** One for each participant; null if the votes go to all replicas. */
export type Delegates = readonly NodeId[] | null;

interface Announcement extends Reported {
  readonly participants: readonly GroupId[];
  readonly delegates: Delegates;
}

export class Exchange {
  readonly progress: GroupProgress;
  readonly #options: ExchangeOptions;
  readonly #detours: Detours;
  readonly #fence: Fence;
  /** By voting group, until `flush`. */
  readonly #announcements = new Map<GroupId, Announcement[]>();
  /** Until when each node follows each of this node's groups. */
  readonly #followers = new Map<GroupId, Map<NodeId, Millis>>();
  /** When this node has last asked to follow each group. */
  readonly #followed = new Map<GroupId, Millis>();
  /** When a vote from or to each group has last named predecessors. */
  readonly #chainedMs = new Map<GroupId, Millis>();
  #isClosed = false;

  constructor(options: ExchangeOptions) {
    this.#options = options;
    this.#fence = fenceOf(options.orderer);
    this.#detours = new Detours(
      options.orderer,
      options.courier,
      (sender, bytes) => this.#onNote(sender, bytes),
    );
    this.progress = new GroupProgress({
      ...options,
      ask: (nodes, note) => this.#detours.send(note.group, nodes, encodeNote(note)),
    });
  }

  close(): void {
    this.#isClosed = true;
  }

  /**
   * Announces the vote once it is certain, and then each stage. The receivers can tell when its predecessors are ready if
   * those have the same groups. Otherwise it is announced again when they are ready or void, since a further group may be lost.
   */
  announceVote(group: GroupId, parked: Parked, delegates: Delegates): void {
    const { participants, announced, prepares, outcome } = parked;
    if (announced >= sharedRank && (!prepares || outcome !== null) || participants.length === 1) return;
    const status = this.#options.local.statusOf(group, parked, 0);
    const rank = rankOf(status);
    if (rank <= announced || rank === finalRank && announced === sharedRank) return;
    const isShared = (earlier: MultiGroupId): boolean => `${earlier.participants}` === `${participants}`;
    parked.announced = rank < finalRank && status.predecessors!.every(isShared) ? sharedRank : rank;
    this.announce(group, parked, status, delegates);
  }

  announce(group: GroupId, command: MultiGroupId & Asked, status: VoteStatus, delegates: Delegates): void {
    const { position, origin, participants, prepares } = command;
    const announcement = { position, origin, participants, prepares, status, delegates };
    if (!this.#announcements.get(group)?.push(announcement)) this.#announcements.set(group, [announcement]);
  }

  /** Sends the announcements, in one note for each pair of groups and receiver. */
  flush(): void {
    const { courier, orderer: { topology, self } } = this.#options;
    for (const [group, all] of this.#announcements) {
      if (!hasGroup(topology, group)) continue;
      const askers = new Set<GroupId>();
      for (const { participants } of all) for (const asker of participants) askers.add(asker);
      for (const asker of askers) {
        if (asker === group || !hasGroup(topology, asker)) continue;
        const statuses = all.filter(({ participants }) => participants.includes(asker));
        // A replica of this group computes the vote itself, but notices a miss only later.
        const informed = statuses.some(({ status }) => status.kind === "absent")
          ? [self]
          : groupById(topology, group).learners;
        const { learners } = groupById(topology, asker);
        const isChained = this.#isChained(asker, statuses);
        const receiverOf = ({ delegates, participants }: Announcement): NodeId | undefined =>
          isChained || !isRegional(topology, asker) ? undefined : delegates?.[participants.indexOf(asker)];
        for (const [receiver, some] of Map.groupBy(statuses, receiverOf)) {
          const nodes = learners.filter((node) => node === (receiver ?? node) && !informed.includes(node));
          if (nodes.length === 0) continue;
          MARK: mark?.(
            "commit: votes go only to a delegate",
            receiver !== undefined && learners.length > 1,
            group,
          );
          sendVotes(asker, group, some, (note) => this.#detours.send(asker, nodes, encodeNote(note)));
        }
      }
      const followers = this.#followersOf(group);
      if (followers.length > 0) sendVotes(0, group, all, (note) => courier.tell(followers, encodeNote(note)));
    }
    if (this.#announcements.size > 0) courier.flush();
    this.#announcements.clear();
  }

  /** Queries the votes of `group` on commands that are parked in `asker`. */
  ask(asker: GroupId, group: GroupId, commands: readonly Parked[]): void {
    const nodes = this.#replicasOf(group);
    for (let from = 0; from < commands.length && nodes.length > 0; from += itemsMax) {
      const some = commands.slice(from, from + itemsMax);
      const bytes = encodeNote({ kind: "query", asker, group, commands: some });
      this.#detours.send(group, nodes, bytes);
      // The entry node reached both groups when it sent the parts.
      this.#detours.search({ asker, group }, nodes, bytes, originNode(some.at(-1)!.origin));
    }
  }

  /** Asks for the group's votes on all its commands. */
  follow(group: GroupId): void {
    const now = this.#now();
    if (now - (this.#followed.get(group) ?? -Infinity) < followMs / 2) return;
    this.#followed.set(group, now);
    this.#options.orderer.tell(this.#replicasOf(group), encodeNote({ kind: "follow", asker: 0, group }));
  }

  /** To be called with all votes from or to the group. */
  #isChained(group: GroupId, votes: readonly Reported[]): boolean {
    const now = this.#now();
    if (votes.some(({ status }) => status.predecessors !== undefined)) this.#chainedMs.set(group, now);
    return now - (this.#chainedMs.get(group) ?? -Infinity) < chainedMs;
  }

  #onNote(sender: Sender, bytes: Uint8Array): void {
    if (this.#isClosed) return;
    const note = decodeNote(bytes);
    if (note === null) return;
    const reply = (response: Note): void => this.#detours.reply(sender, encodeNote(response));
    const isResponse = note.kind === "votes" || note.kind === "progress";
    if (note.asker !== 0) this.#detours.heard(isResponse ? note.group : note.asker, sender);
    switch (note.kind) {
      case "query":
        return this.#onQuery(note, reply);
      case "follow":
        return this.#onFollow(sender.node, note.group, reply);
      case "votes":
        if (this.#fence.excludes(note.group, sender.node)) return;
        this.#options.stalls.heard(note.group, sender.node);
        this.#isChained(note.group, note.statuses);
        this.progress.onVotes(note.group, sender.node);
        return note.statuses.forEach((reported) => this.#options.onVote(note.group, reported));
      default:
        return this.progress.onNote(note, reply);
    }
  }

  #onQuery({ asker, group, commands }: Note & { readonly kind: "query" }, reply: (note: Note) => void): void {
    const { local, stalls } = this.#options;
    const causesOf = stalls.causesAt(group);
    const statuses = commands.flatMap((command) => {
      const { position, origin, service } = command;
      const status = local.statusOf(group, command, asker);
      const replica = local.healthy(group, service);
      if (status.kind === "unknown") {
        if (replica !== undefined) local.pass(replica, position);
        // The asker can then tell a slow group from a lost one.
        return command.prepares && replica !== undefined ? { position, origin, status } : [];
      }
      return {
        position,
        origin,
        status: isFinal(status) ? status : { ...status, blockedBy: causesOf(replica!, command) },
      };
    });
    sendVotes(asker, group, statuses, reply);
  }

  /** Every replica remembers the follower, since any may become the coordinator. */
  #onFollow(node: NodeId, group: GroupId, reply: (note: Note) => void): void {
    const { local, replicas } = this.#options;
    const own = replicas.ofUsers.filter(({ home }: Replica) => home === group);
    if (own.length === 0) return;
    const isNew = !this.#followersOf(group).includes(node);
    this.#followers.set(group, (this.#followers.get(group) ?? new Map()).set(node, this.#now() + followMs));
    if (!isNew || !local.speaksFor(group)) return;
    const statuses = own.flatMap(({ parking }) => [...parking.all])
      .filter(({ participants }) => participants.length > 1)
      .map((parked) => ({
        position: parked.position,
        origin: parked.origin,
        status: local.statusOf(group, parked, 0),
      }));
    sendVotes(0, group, statuses.filter(({ status }) => rankOf(status) > 0), reply);
  }

  #followersOf(group: GroupId): readonly NodeId[] {
    const followers = this.#followers.get(group);
    if (followers === undefined) return [];
    const now = this.#now();
    for (const [node, untilMs] of followers) if (untilMs <= now) followers.delete(node);
    return [...followers.keys()];
  }

  /** Without this node. */
  #replicasOf(group: GroupId): readonly NodeId[] {
    const { topology, self } = this.#options.orderer;
    return hasGroup(topology, group)
      ? groupById(topology, group).learners.filter((node) => node !== self)
      : [];
  }

  #now(): Millis {
    return this.#options.orderer.multiGroup.clock().mono;
  }
}

function sendVotes(
  asker: GroupId,
  group: GroupId,
  all: readonly Reported[],
  send: (note: Note & { readonly kind: "votes" }) => void,
): void {
  for (let from = 0; from < all.length; from += itemsMax) {
    send({ kind: "votes", asker, group, statuses: all.slice(from, from + itemsMax) });
  }
}
