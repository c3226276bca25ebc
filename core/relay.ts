/**
 * Passes the decided entries of the configuration group down the relay tree (R18). A node that misses some fetches them
 * from any contact, because every heartbeat carries a beat of that group.
 */
import type { Contacts } from "./contacts.ts";
import type { Group } from "./group/group.ts";
import type { Instance } from "./ids.ts";

export class Relay {
  readonly #contacts: Contacts;
  /** Null before the first flush: what a restart finds is no news. */
  #relayed: Instance | null = null;

  constructor(contacts: Contacts) {
    this.#contacts = contacts;
  }

  flush(group: Group | undefined): void {
    if (group === undefined) return;
    const { id, log, catchUp, history, shape, context: { peers, now, limits } } = group;
    // A follower sees no ballots, so only the acceptors can tell which of two histories is the quorum's.
    if (shape.isFollower && history.divergent.length > 0) this.#contacts.watch(group.spec.acceptors);
    // The lost acceptors must learn of a forced epoch if they return, and need not be neighbours.
    if (group.forced.isOwn) this.#contacts.watch(group.context.topology.meta!.acceptors);
    const from = (this.#relayed ?? log.decided) + 1;
    this.#relayed = log.decided;
    if (from > log.decided || history.isDiverged) return;
    for (const child of this.#contacts.children) {
      if (peers.hears(child, now)) {
        catchUp.onFetch(child, { kind: "fetch", group: id, from, bytesMax: limits.fetchBytes });
      }
    }
  }
}
