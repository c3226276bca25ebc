/** Maps each entry of every group's current log to its location in the journal, at eight bytes per entry. */
import type { Entry } from "../../../core/entry.ts";
import type { GroupId, Instance } from "../../../core/ids.ts";
import { Coverage } from "./coverage.ts";
import type { Payload } from "./payload.ts";
import { type Location, Locations, unitOf } from "./locations.ts";

export class LogIndex {
  readonly coverage: Coverage = new Coverage();
  readonly #groups = new Map<GroupId, Locations>();

  /** Indexes a record. `locationOf(i)` returns the location of its i-th entry. */
  note(payload: Payload, locationOf: (index: number) => Location): void {
    switch (payload.kind) {
      case "accept": {
        const { instance } = payload.entry;
        const locations = this.#locations(payload.group);
        locations.dropAbove(instance - 1);
        return this.#set(locations, payload.group, instance, locationOf(0));
      }
      case "install":
      case "learn": {
        this.#locations(payload.group).dropAbove(payload.above);
        return this.#setAll(payload.group, payload.entries, locationOf);
      }
      case "base": {
        // If this base came from a peer, local entries at or below it may never have been decided.
        this.#locations(payload.group).trim(payload.snapshotMetadata.instance);
        this.#locations(payload.group).dropAbove(payload.snapshotMetadata.instance);
        return this.#setAll(payload.group, payload.entries, locationOf);
      }
      case "rebase": {
        const { group, snapshotMetadata, entries } = payload.base;
        const locations = this.#locations(group);
        const indexedUpTo = locations.first + locations.length - 1;
        locations.dropAbove(snapshotMetadata.instance);
        locations.reach(snapshotMetadata.instance);
        return this.#setAll(group, entries, locationOf, indexedUpTo);
      }
      case "trim":
        return this.#locations(payload.group).trim(payload.upTo);
      case "promise":
      case "decided":
      case "ceiling":
      case "life":
      case "rejoins":
      case "settled":
        return;
    }
  }

  /** Like `note`, for a record of which only the prefix was decoded: `count` entries from `first`, at one location. */
  noteRun(group: GroupId, above: Instance, first: Instance, count: number, at: Location): void {
    const locations = this.#locations(group);
    locations.dropAbove(above);
    for (let instance = first; instance < first + count; instance++) {
      this.#set(locations, group, instance, at);
    }
  }

  /** Returns up to `most` locations of the instances `from` to `to` (inclusive), stopping at the first gap. */
  range(group: GroupId, from: Instance, to: Instance, most: number): Location[] {
    const locations = this.#groups.get(group);
    if (locations === undefined || from < locations.first) return [];
    const end = Math.min(to + 1, locations.first + locations.length, from + most);
    const found: Location[] = [];
    for (let instance = from; instance < end; instance++) found.push(locations.get(instance));
    return found;
  }

  /** Returns the oldest indexed instance or, if there is none, the first that can be indexed. */
  oldest(group: GroupId): Instance {
    return this.#groups.get(group)?.first ?? 1;
  }

  /** Entries up to this instance have been trimmed. */
  trimmedTo(group: GroupId): Instance {
    return this.#groups.get(group)?.trimmedTo ?? 0;
  }

  /** Returns the trim point of every group that has one. */
  trims(): { readonly group: GroupId; readonly upTo: Instance }[] {
    const trims = [...this.#groups].map(([group, locations]) => ({ group, upTo: locations.trimmedTo }));
    return trims.filter(({ upTo }) => upTo > 0);
  }

  /** Finds the entry at a location by scanning all groups. Intended for damage reports only. */
  ownerOf(at: Location): { readonly group: GroupId; readonly instance: Instance } | null {
    for (const [group, locations] of this.#groups) {
      const instance = locations.find(at);
      if (instance !== null) return { group, instance };
    }
    return null;
  }

  /** Drops all locations. The readable range restarts at the next indexed entry. */
  clear(): void {
    this.coverage.clear();
    for (const locations of this.#groups.values()) locations.clear();
  }

  get entries(): number {
    let total = 0;
    for (const locations of this.#groups.values()) total += locations.length;
    return total;
  }

  /** Entries up to `copiedUpTo` also exist in earlier records. */
  #setAll(
    group: GroupId,
    entries: readonly Entry[],
    locationOf: (index: number) => Location,
    copiedUpTo = 0,
  ): void {
    const locations = this.#locations(group);
    for (let index = 0; index < entries.length; index++) {
      const { instance } = entries[index]!;
      this.#set(locations, group, instance, locationOf(index), instance <= copiedUpTo);
    }
  }

  #set(locations: Locations, group: GroupId, instance: Instance, at: Location, isCopy = false): void {
    if (instance <= locations.trimmedTo) return;
    locations.set(instance, at);
    this.coverage.note(unitOf(at), group, instance, isCopy);
  }

  #locations(group: GroupId): Locations {
    let locations = this.#groups.get(group);
    if (locations === undefined) this.#groups.set(group, locations = new Locations());
    return locations;
  }
}
