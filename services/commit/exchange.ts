/**
 * Exchanges commit votes with other nodes. One replica announces its group's votes to the replicas of the other
 * participants, and to followers: nodes whose commands have predecessors in the group. An overdue vote is queried.
 */
import { type GroupId, type Millis, type NodeId, originNode } from "../../core/ids.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import type { Parked } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import type { Replicas } from "../replica/replicas.ts";
import { Detours, type Sender } from "./detours.ts";
import { type Fence, fenceOf } from "./fence.ts";
import type { LocalVotes } from "./local_votes.ts";
import { GroupProgress, type ProgressOptions } from "./progress.ts";
import type { Stalls } from "./stalls.ts";
import { decodeNote, encodeNote, type Note, type Reported } from "./vote_notes.ts";
import { hasVoted, isFinal, type VoteStatus } from "./votes.ts";

/** The maximum number of items in one command or note. */
export const itemsMax = 1_000;
/** A follower gets a group's votes for this long, and asks again after half of it. */
const followMs: Millis = 2_000;

export interface ExchangeOptions extends Pick<ProgressOptions, "readSynced"> {
  readonly orderer: Orderer;
  readonly replicas: Pick<Replicas, "ofUsers">;
  readonly local: LocalVotes;
  readonly stalls: Pick<Stalls, "causesAt">;
  readonly commitsKept: number;
  readonly onVote: (group: GroupId, reported: Reported) => void;
}

interface Announcement extends Reported {
  readonly participants: readonly GroupId[];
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
  #isClosed = false;

  constructor(options: ExchangeOptions) {
    this.#options = options;
    this.#fence = fenceOf(options.orderer);
    this.#detours = new Detours(options.orderer, (sender, bytes) => this.#onNote(sender, bytes));
    this.progress = new GroupProgress({
      ...options,
      ask: (nodes, note) => this.#detours.send(note.group, nodes, encodeNote(note)),
    });
  }

  close(): void {
    this.#isClosed = true;
  }

  /**
   * Announces the vote once it is certain. The receivers know its predecessors if those address them too. Otherwise it is
   * announced again when they are ready, so that nothing depends on following.
   */
  announceVote(group: GroupId, parked: Parked): void {
    const { participants, announced } = parked;
    if (announced === "all" || participants.length === 1) return;
    const status = this.#options.local.statusOf(group, parked, 0);
    if (!isFinal(status) && (!hasVoted(status) || announced === "vote")) return;
    const isShared = (earlier: MultiGroupId): boolean =>
      participants.every((id) => earlier.participants.includes(id));
    parked.announced = (status.predecessors ?? []).every(isShared) ? "all" : "vote";
    this.announce(group, parked, status);
  }

  announce(group: GroupId, { position, origin, participants }: MultiGroupId, status: VoteStatus): void {
    const announcement = { position, origin, participants, status };
    if (!this.#announcements.get(group)?.push(announcement)) this.#announcements.set(group, [announcement]);
  }

  /** Sends the announcements, in one note for each pair of groups. */
  flush(): void {
    const { orderer, orderer: { topology, self } } = this.#options;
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
        const nodes = groupById(topology, asker).learners.filter((node) => !informed.includes(node));
        if (nodes.length === 0) continue;
        sendVotes(asker, group, statuses, (note) => this.#detours.send(asker, nodes, encodeNote(note)));
      }
      const followers = this.#followersOf(group);
      if (followers.length > 0) sendVotes(0, group, all, (note) => orderer.tell(followers, encodeNote(note)));
    }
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
        return [];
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
    sendVotes(0, group, statuses.filter(({ status }) => hasVoted(status)), reply);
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
