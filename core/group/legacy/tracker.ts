/**
 * Tracks the outcomes of unvoted multi-group commands (see multi_group.ts), which only releases
 * before 0.1.2 proposed, from the logs that this node replicates.
 *
 * Any node that sees unvoted commands forwards them to the groups that lack them, so that
 * they complete even if their proposer has crashed. A node that skipped part of a log by installing
 * a checkpoint finds the skipped copies in its metadata (copies.ts), or else queries its peers.
 *
 * A node trims no copy of a command before it has written `settled` for all its groups, and its
 * `base` records reach back to the first unsettled one. If peers have trimmed all traces of a
 * command, the node's replicas resume from a checkpoint (`#forget`). It then writes a `base`, so
 * that no restart finds the command again.
 */
import type { Context } from "../../context.ts";
import type { JournalRecord } from "../../effects.ts";
import type { Batch, Entry } from "../../entry.ts";
import type { Group } from "../group.ts";
import type { GroupId, Instance, Lsn, Millis, NodeId } from "../../ids.ts";
import {
  multiGroupBatch,
  type MultiGroupHeader,
  type MultiGroupPart,
  readMultiGroup,
} from "../../multi_group.ts";
import type { Trace } from "../../message.ts";
import { Outcomes } from "./outcomes.ts";

interface Open {
  readonly header: MultiGroupHeader;
  readonly batch: Batch;
  /** Where the commands are in the logs that this node learns. */
  readonly locations: Map<GroupId, Instance>;
  /** Groups that have kept the proposed timestamp. */
  readonly kept: Set<GroupId>;
  /** Whether the commands take effect; null while that is not known. */
  outcome: boolean | null;
  readonly since: Millis;
  /** When to retry the missing groups. */
  nextAt: Millis;
}

/** Commands whose outcome is known are remembered this long for groups that have not logged them. */
const copiesMs = 60_000;

export class MultiGroupTracker {
  readonly #context: Context;
  readonly #groups: ReadonlyMap<GroupId, Group>;
  /** Commands that this node has not found in all the logs that it learns, or whose outcome is not known. */
  readonly #open = new Map<string, Open>();
  /** Caches the key of an entry in `#open`, because waiting merges ask on every tick. */
  readonly #names = new WeakMap<Entry, string>();
  readonly #outcomes: Outcomes;
  /** By group, the last entry with such commands. */
  readonly #last = new Map<GroupId, Instance>();
  /** Groups that have trimmed commands with unknowable outcomes since the last flush. */
  readonly #cut = new Set<Group>();

  constructor(context: Context, groups: ReadonlyMap<GroupId, Group>, isDurable: boolean) {
    this.#context = context;
    this.#groups = groups;
    this.#outcomes = new Outcomes(context, isDurable);
  }

  /** A group has decided an entry with multi-group commands, for the first time. */
  learned(group: Group, entry: Entry): void {
    const { id, repeats } = group;
    const batch = multiGroupBatch(entry)!;
    const header = readMultiGroup(batch.bytes)!;
    if (header.hasCommitVotes) return;
    this.#last.set(id, entry.instance);
    const late = entry.stamp - header.at;
    repeats.copies.add(batch, entry.instance, late === 0);
    const name = nameOf(batch, header);
    const open = this.#open.get(name) ?? this.#begin(name, header, batch);
    open.locations.set(id, entry.instance);
    if (this.#outcomes.has(id, entry.instance)) this.#settle(open, repeats.at(entry.instance) === null);
    else if (late !== 0) this.#settle(open, false);
    else if (open.kept.add(id).size === header.parts.length) this.#settle(open, true);
    // The outcome may be "kept" because of an entry that a forced recovery has lost. This late copy
    // is a different entry.
    if (open.outcome === false || late !== 0) repeats.cancel(entry.instance);
    this.#close(name, open);
  }

  /** Restores the outcomes of all multi-group commands up to here from the journal. */
  restore(group: Group, upTo: Instance, missed: readonly Instance[]): void {
    for (const instance of missed) group.repeats.cancel(instance);
    this.#outcomes.restore(group.id, upTo);
    for (const [name, open] of this.#open) {
      const location = open.locations.get(group.id);
      // The record does not list misses of commands that have been trimmed.
      if (location === undefined || location > upTo || location <= group.log.trimmed) continue;
      this.#settle(open, group.repeats.at(location) === null);
      this.#close(name, open);
    }
  }

  /** The group has resumed from a checkpoint, which reflects the outcomes up to there. */
  resetTo({ id, history }: Group, instance: Instance): void {
    this.#outcomes.restore(id, instance);
    for (const [name, open] of this.#open) {
      const { locations, kept } = open;
      if (history.isDiverged) {
        locations.delete(id);
        kept.delete(id);
      }
      // If checkpoints or base records cover all locations, no local reader waits for the commands.
      const isCovered = [...locations].every(([group, location]) =>
        location < this.#groups.get(group)!.log.first
      );
      if (isCovered) this.#open.delete(name);
      else this.#close(name, open);
    }
  }

  /**
   * Drops locations in removed groups. If an outcome is still unknown, this node queries its peers.
   */
  keepOnly(groups: ReadonlySet<GroupId>): void {
    this.#outcomes.keepOnly(groups);
    for (const [name, open] of this.#open) {
      for (const group of open.locations.keys()) if (!groups.has(group)) open.locations.delete(group);
      if (open.locations.size === 0) this.#open.delete(name);
      else this.#close(name, open);
    }
  }

  /**
   * The group on which this entry's outcome still depends; 0 once it is known. A negative outcome
   * is marked in the group's `RepeatedBatches`.
   */
  awaited(entry: Entry): GroupId {
    const open = this.#find(entry);
    return open === undefined || open.outcome !== null ? 0 : missing(open)[0]?.group ?? 0;
  }

  /** Whether the group's log has unvoted commands at this instance or later. */
  hasFrom({ id, learner }: Group, instance: Instance): boolean {
    return instance <= Math.min(this.#last.get(id) ?? -Infinity, learner.learned);
  }

  /** Whether it is not known yet if the commands of this entry take effect. */
  isUnknown(entry: Entry): boolean {
    return multiGroupBatch(entry) !== null && this.#find(entry)?.outcome === null;
  }

  /** The first entry of the group's log with commands whose outcome is not known; Infinity if there is none. */
  #firstOpen({ id, log }: Group): Instance {
    let first = Infinity;
    for (const { locations } of this.#open.values()) {
      const location = locations.get(id) ?? Infinity;
      // The node may have resumed after it, from a checkpoint or a base record.
      if (location >= log.first) first = Math.min(first, location);
    }
    return first;
  }

  /**
   * The first entry of the group's log that must not be trimmed, and that a restart must find
   * again.
   */
  firstNeeded(group: Group): Instance {
    if (this.#cut.has(group)) return group.log.trimmed + 1;
    return Math.min(this.#firstOpen(group), this.#outcomes.firstNeeded(group.id, group.log.first));
  }

  /** Handles an outcome query or its response. */
  onTrace(from: NodeId, { group: id, instance, outcome }: Trace): void {
    const group = this.#groups.get(id);
    if (group === undefined || group.history.isForeign(from) || group.history.isDiverged) return;
    if (outcome === "asked") {
      const known = instance <= group.log.trimmed
        ? "forgotten"
        : instance >= this.#firstUnsettled(group)
        ? null
        : group.repeats.at(instance) === null
        ? "kept"
        : "missed";
      if (known !== null) {
        this.#context.out.send([from], { kind: "trace", group: id, instance, outcome: known });
      }
      return;
    }
    for (const [name, open] of this.#open) {
      if (open.locations.get(id) !== instance || open.outcome !== null) continue;
      if (outcome === "forgotten") return this.#forget(group, instance, open.since);
      this.#settle(open, outcome === "kept");
      this.#close(name, open);
    }
  }

  /**
   * A peer has trimmed the log up to here and no longer knows the outcome. If it trimmed by
   * agreement, this node trims as much, and its replicas resume from a checkpoint. But the peer may
   * only have installed a checkpoint that few nodes have. Then the local entries are still needed,
   * and a waiting replica installs that checkpoint too, unless another peer may know more.
   */
  #forget(group: Group, instance: Instance, since: Millis): void {
    const { trimmer, learner, catchUp, log, id } = group;
    if (instance > trimmer.agreed) {
      if (learner.isAwaited(instance) && catchUp.isUnobtainable(instance, since)) {
        this.#context.out.behind(id);
      }
      return;
    }
    if (instance >= log.first) this.#cut.add(group);
    trimmer.cut(instance);
    for (const [name, open] of this.#open) {
      if ((open.locations.get(id) ?? Infinity) > instance) continue;
      open.locations.delete(id);
      if (open.locations.size === 0) this.#open.delete(name);
      else this.#close(name, open);
    }
  }

  get wakeAt(): Millis {
    let at = this.#outcomes.wakeAt;
    for (const { nextAt } of this.#open.values()) at = Math.min(at, nextAt);
    return at;
  }

  /** Forwards commands to the groups that lack them, and queries peers for their outcomes. */
  wake(): void {
    const { now, limits: { resendMs }, out } = this.#context;
    for (const [name, open] of this.#open) {
      if (now < open.nextAt) continue;
      open.nextAt = now + resendMs;
      if (open.outcome !== null && now > open.since + copiesMs) {
        this.#open.delete(name);
        continue;
      }
      if (open.outcome === null && this.#recall(open)) {
        this.#close(name, open);
        continue;
      }
      for (const { group, sequence } of missing(open)) {
        this.#groups.get(group)?.shape.bring({ ...open.batch, sequence });
      }
      if (open.outcome !== null) continue;
      for (const [id, instance] of open.locations) {
        out.send(this.#groups.get(id)!.shape.others, {
          kind: "trace",
          group: id,
          instance,
          outcome: "asked",
        });
      }
    }
  }

  /** The recorded outcomes in the group's log after `above`. */
  records(group: Group, above: Instance): JournalRecord[] {
    return this.#outcomes.records(group, above);
  }

  /** Outcomes are piggybacked on other records, so call this after the groups have flushed. */
  flush(): void {
    // The journal will record the outcomes of later commands, which must not appear to cover the
    // trimmed ones.
    for (const { restart, log } of this.#cut) this.#context.out.record(restart.base(log.trimmed));
    this.#cut.clear();
    this.#outcomes.flush(this.#groups, (group) => this.#firstUnsettled(group) - 1);
  }

  persisted(upTo: Lsn): void {
    this.#outcomes.persisted(upTo);
  }

  #begin(name: string, header: MultiGroupHeader, batch: Batch): Open {
    const { now, peers, limits, topology } = this.#context;
    // Query immediately about groups that are not replicated here; otherwise allow time to reach
    // all groups.
    const isForeign = header.parts.some(({ group }) => !this.#learns(group));
    const farthest = peers.farthestMs(topology.nodes.map(({ id }) => id));
    const nextAt = isForeign ? now : now + limits.resendMs / 3 + 2 * farthest;
    const open = {
      header,
      batch,
      locations: new Map(),
      kept: new Set<GroupId>(),
      outcome: null,
      since: now,
      nextAt,
    };
    this.#open.set(name, open);
    return open;
  }

  #learns(group: GroupId): boolean {
    return this.#groups.get(group)?.isLearner === true;
  }

  /** Whether this node may still find the commands in the group's log. A checkpoint may have taken it past them. */
  #awaits({ locations, batch }: Open, { group: id, sequence }: MultiGroupPart): boolean {
    const group = this.#groups.get(id);
    return group?.isLearner === true && !locations.has(id) && !group.repeats.has(batch.origin, sequence);
  }

  #find(entry: Entry): Open | undefined {
    if (this.#open.size === 0) return undefined;
    let name = this.#names.get(entry);
    if (name === undefined) {
      const batch = multiGroupBatch(entry)!;
      this.#names.set(entry, name = nameOf(batch, readMultiGroup(batch.bytes)!));
    }
    return this.#open.get(name);
  }

  #firstUnsettled({ id, learner }: Group): Instance {
    let first = learner.learned + 1;
    for (const { locations, outcome } of this.#open.values()) {
      if (outcome === null) first = Math.min(first, locations.get(id) ?? Infinity);
    }
    return first;
  }

  /** Settles the commands from what the groups remember of their copies. Returns whether that was enough. */
  #recall(open: Open): boolean {
    const kept = open.header.parts.map(({ group: id, sequence }) => {
      const group = this.#groups.get(id);
      if (group === undefined || group.history.isDiverged) return null;
      return group.repeats.copies.isKept(open.batch.origin, sequence);
    });
    if (kept.includes(false) || !kept.includes(null)) this.#settle(open, !kept.includes(false));
    return open.outcome !== null;
  }

  #settle(open: Open, outcome: boolean): void {
    if (open.outcome !== null) return;
    open.outcome = outcome;
    if (!outcome) {
      for (const [id, instance] of open.locations) {
        this.#groups.get(id)!.repeats.cancel(instance);
      }
    }
  }

  #close(name: string, open: Open): void {
    if (open.outcome === null) return;
    if (open.header.parts.some((part) => this.#awaits(open, part))) return;
    this.#outcomes.add(open.locations);
    this.#open.delete(name);
  }
}

function nameOf({ origin }: Batch, { parts }: MultiGroupHeader): string {
  return `${origin} ${parts[0]!.group} ${parts[0]!.sequence}`;
}

function missing({ header, locations }: Open): MultiGroupHeader["parts"] {
  return header.parts.filter(({ group }) => !locations.has(group));
}
