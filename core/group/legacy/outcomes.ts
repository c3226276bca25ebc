/**
 * Serves the unvoted commands in the journals of 0.1.0 and 0.1.1 (see tracker.ts).
 *
 * Records in the journal how far the outcomes of multi-group commands are known in each group,
 * piggybacked on other writes. No group may trim its copy of a command until all its groups have
 * recorded the outcome: after a restart, the others would need the copy to determine the outcome
 * again.
 */
import type { Context } from "../../context.ts";
import type { JournalRecord } from "../../effects.ts";
import type { Group } from "../group.ts";
import type { GroupId, Instance, Lsn, Millis } from "../../ids.ts";

type Locations = ReadonlyMap<GroupId, Instance>;

/** How long an outcome may go unrecorded while nothing else is written. */
const unrecordedMs = 1_000;

export class Outcomes {
  readonly #context: Context;
  readonly #isDurable: boolean;
  /** By group: the outcomes up to here are in the journal, or will be with the next sync. */
  readonly #recorded = new Map<GroupId, Instance>();
  readonly #durable = new Map<GroupId, Instance>();
  readonly #writing: { readonly lsn: Lsn; readonly group: GroupId; readonly upTo: Instance }[] = [];
  /** Settled commands that not all of their groups have recorded. */
  #left: Locations[] = [];
  #dueAt: Millis = Infinity;

  constructor(context: Context, isDurable: boolean) {
    this.#context = context;
    this.#isDurable = isDurable;
  }

  get wakeAt(): Millis {
    return this.#dueAt;
  }

  /** Whether the journal or a checkpoint has the outcome of the commands at this instance. */
  has(group: GroupId, instance: Instance): boolean {
    return instance <= (this.#recorded.get(group) ?? 0);
  }

  restore(group: GroupId, upTo: Instance): void {
    this.#recorded.set(group, upTo);
    this.#durable.set(group, upTo);
  }

  /** The outcome of these commands is known. */
  add(locations: Locations): void {
    if (this.#isDurable) this.#left.push(locations);
  }

  /** Drops locations in removed groups, which no longer record anything. */
  keepOnly(groups: ReadonlySet<GroupId>): void {
    this.#left = this.#left.map((locations) => new Map([...locations].filter(([group]) => groups.has(group))))
      .filter(({ size }) => size > 0);
  }

  /** The first instance from `from` on that is still needed. */
  firstNeeded(group: GroupId, from: Instance): Instance {
    let first = Infinity;
    for (const locations of this.#left) {
      const location = locations.get(group) ?? Infinity;
      if (location >= from) first = Math.min(first, location);
    }
    return first;
  }

  /** `upTo`: how far all outcomes of a group are known. */
  flush(groups: ReadonlyMap<GroupId, Group>, upTo: (group: Group) => Instance): void {
    if (this.#left.length === 0) {
      this.#dueAt = Infinity;
      return;
    }
    const { out, now } = this.#context;
    if (this.#dueAt === Infinity) this.#dueAt = now + unrecordedMs;
    if (!out.hasRecords && now < this.#dueAt) return;
    this.#dueAt = Infinity;
    for (const id of new Set(this.#left.flatMap((locations) => [...locations.keys()]))) {
      const group = groups.get(id)!;
      const from = this.#recorded.get(id) ?? 0;
      const end = upTo(group);
      if (end <= from) continue;
      this.#recorded.set(id, end);
      this.#writing.push({ lsn: out.record(settled(group, from, end)), group: id, upTo: end });
    }
  }

  /** The group's recorded outcomes after `above`, as at most one record. */
  records(group: Group, above: Instance): JournalRecord[] {
    const upTo = this.#recorded.get(group.id) ?? 0;
    return upTo > above ? [settled(group, above, upTo)] : [];
  }

  persisted(lsn: Lsn): void {
    if (this.#writing.length === 0 || this.#writing[0]!.lsn > lsn) return;
    while (this.#writing.length > 0 && this.#writing[0]!.lsn <= lsn) {
      const { group, upTo } = this.#writing.shift()!;
      this.#durable.set(group, upTo);
    }
    this.#left = this.#left.filter((locations) =>
      [...locations].some(([group, instance]) => instance > (this.#durable.get(group) ?? 0))
    );
  }
}

function settled({ id, repeats, log }: Group, above: Instance, upTo: Instance): JournalRecord {
  return {
    kind: "settled",
    group: id,
    upTo,
    missed: repeats.cancelled(Math.max(above, log.trimmed), upTo),
  };
}
