/**
 * What this node knows of recent multi-group commands: the votes that other nodes have reported, and which commands are
 * ready. All of it stays true, so notes may be lost, repeated or reordered. What has been dropped is queried again.
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { type CommandId, nameOf } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import type { LocalVotes } from "./local_votes.ts";
import { forgotten, hasVoted, isFinal, rankOf, unknown, type VoteStatus } from "./votes.ts";

/** An entry is kept for one or two periods after its last use. A period ends early when it has this many. */
export const periodMs = 2_000;
const entriesMax = 32_768;
/** See `dropOldVotes`. */
const oldVoteMs = 1_000;

const noGroups: readonly GroupId[] = [];

export interface Report {
  readonly group: GroupId;
  readonly status: VoteStatus;
  readonly atMs: Millis;
  /** When the status arrived, by the monotonic clock. The ledger's time omits cancelled and late ticks, so it understates ages. */
  readonly mono: Millis;
}

export interface Entry extends MultiGroupId {
  /** Unknown, with no participants, until the command is parked here or named as a predecessor. */
  service: number;
  participants: readonly GroupId[];
  /** False until the command is parked here. */
  prepares: boolean;
  /** One for each participant. Null unless this node is one of them. */
  delegates: readonly NodeId[] | null;
  /** At most one for each group. */
  readonly reports: Report[];
  /** All its groups have voted, and all predecessors that they name are ready. */
  isReady: boolean;
  /** The commands that name it, and are not ready. */
  successors: Entry[] | null;
  /** Its old votes have been dropped: see `dropOldVotes`. */
  isRefreshed: boolean;
  /** The resolver is about to examine it. */
  isQueued: boolean;
}

export class Ledger {
  /** The sum of the resolver's ticks. */
  nowMs: Millis = 0;
  readonly #local: LocalVotes;
  readonly #mono: () => Millis;
  #current = new Map<string, Entry>();
  #previous = new Map<string, Entry>();
  #rotatedMs: Millis = 0;

  constructor(local: LocalVotes, mono: () => Millis) {
    this.#local = local;
    this.#mono = mono;
  }

  /** Creates the entry if there is none. */
  of(command: MultiGroupId & { readonly prepares?: boolean }): Entry {
    const entry = this.#entry(command, command.name);
    entry.service = command.service;
    entry.participants = command.participants;
    entry.prepares ||= command.prepares === true;
    return entry;
  }

  get isEmpty(): boolean {
    return this.#current.size + this.#previous.size === 0;
  }

  has(name: string): boolean {
    return this.#current.has(name) || this.#previous.has(name);
  }

  record(group: GroupId, command: CommandId, status: VoteStatus): Entry {
    const entry = this.#entry(command, nameOf(command));
    const at = entry.reports.findIndex((report) => report.group === group);
    // A lagging node must not override what another has reported.
    if (at < 0 || rankOf(status) >= rankOf(entry.reports[at]!.status)) {
      entry.reports[at < 0 ? entry.reports.length : at] = {
        group,
        status,
        atMs: this.nowMs,
        mono: this.#mono(),
      };
    } else if (status.blockedBy !== undefined) {
      const known = { ...entry.reports[at]!.status, blockedBy: status.blockedBy };
      entry.reports[at] = { ...entry.reports[at]!, status: known, atMs: this.nowMs };
    }
    return entry;
  }

  reportOf({ reports }: Entry, group: GroupId): Report | undefined {
    return reports.find((report) => report.group === group);
  }

  /** The best that is known, from a replica of this node or from another node. `asker`: see `voteStatusOf`. */
  statusOf(group: GroupId, entry: Entry, asker: GroupId): VoteStatus {
    const local = this.#local;
    if (entry.prepares && local.lost.includesAny([group])) return forgotten;
    if (local.isRemoved(group)) return local.lost.ofRemoved(group, local.healthy(asker, entry.service));
    const own = local.statusOf(group, entry, asker);
    const reported = this.reportOf(entry, group)?.status ?? own;
    if (entry.prepares) return rankOf(reported) > rankOf(own) ? reported : own;
    if (isFinal(own)) return own;
    const status = isFinal(reported) || !hasVoted(own) ? reported : own;
    // That group may have committed since, with a vote that only it has received from the lost one.
    return status.kind === "yes" && local.lost.includesAny(entry.participants) ? own : status;
  }

  /**
   * Call when a group reports the command as absent. It may have voted and lost its part, and another may have committed
   * since its own yes. A recovery rules that out (losses/settle.ts). After a power failure under `async`,
   * asking again makes a split less likely. Returns whether a vote was dropped.
   */
  dropOldVotes(entry: Entry): boolean {
    if (entry.isRefreshed || entry.participants.length <= 2) return false;
    entry.isRefreshed = true;
    const { reports } = entry;
    const old = reports.filter(({ status, mono }) =>
      status.kind === "yes" && this.#mono() - mono >= oldVoteMs
    );
    for (const report of old) {
      // Without a recent report, the group would count as silent before it has been asked again.
      reports[reports.indexOf(report)] = { ...report, status: unknown, atMs: this.nowMs };
    }
    return old.length > 0;
  }

  dropVotesOf(groups: readonly GroupId[]): void {
    for (const { reports } of [...this.#current.values(), ...this.#previous.values()]) {
      reports.splice(0, Infinity, ...reports.filter(({ group }) => !groups.includes(group)));
    }
  }

  tick(ms: Millis): void {
    this.nowMs += ms;
    if (this.nowMs - this.#rotatedMs >= periodMs) this.rotate();
  }

  #entry({ position, origin }: CommandId, name: string): Entry {
    let entry = this.#current.get(name);
    if (entry !== undefined) return entry;
    entry = this.#previous.get(name) ?? {
      position,
      origin,
      name,
      service: 0,
      participants: noGroups,
      prepares: false,
      delegates: null,
      reports: [],
      isReady: false,
      successors: null,
      isRefreshed: false,
      isQueued: false,
    };
    if (this.#current.size >= entriesMax) this.rotate();
    this.#current.set(name, entry);
    return entry;
  }

  rotate(): void {
    [this.#previous, this.#current, this.#rotatedMs] = [this.#current, new Map(), this.nowMs];
  }
}
