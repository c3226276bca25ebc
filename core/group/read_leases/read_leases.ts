/**
 * Read leases (R21 to R24): linearizable reads at a holder, without a message. A lease is the assurance that the holder's log has
 * every entry that is decided anywhere. It relies on the rates of clocks, and a group has none unless its topology asks for them.
 */
import type { Millis, NodeId } from "../../ids.ts";
import type { LeaseMessage } from "../../message.ts";
import type { Group } from "../group.ts";
import { Enrolment } from "./enrolment.ts";
import { Gate } from "./gate.ts";
import { Grants } from "./grants.ts";
import { Holding } from "./holding.ts";

export class ReadLeases {
  readonly #group: Group;
  readonly enrolment: Enrolment;
  readonly gate: Gate;
  readonly grants: Grants;
  readonly holding: Holding;
  wakeAt: Millis = Infinity;

  constructor(group: Group) {
    this.#group = group;
    this.enrolment = new Enrolment(group);
    this.gate = new Gate(group);
    this.grants = new Grants(group);
    this.holding = new Holding(group);
  }

  /** Whether the group has holders, or should have some. */
  get areInUse(): boolean {
    const { spec: { leaseHolders }, log } = this.#group;
    return leaseHolders !== undefined && leaseHolders.length > 0 || !log.rosters.areEmptyFrom(log.decided);
  }

  receive(from: NodeId, message: LeaseMessage): void {
    switch (message.kind) {
      case "enrol":
        return this.enrolment.onEnrol(message);
      case "renew":
        return this.grants.onRenew(from, message);
      case "grant":
        return this.holding.onGrant(from, message);
      case "marked":
        return this.gate.onMarked(message);
      case "lapsed":
        return this.gate.onLapsed(from, message);
      case "decided":
        return this.gate.onDecided(message);
    }
  }

  /** Sends a message to these nodes, which may include this one. */
  tell(nodes: readonly NodeId[], message: LeaseMessage): void {
    const { self, out } = this.#group.context;
    out.send(nodes.filter((node) => node !== self), message);
    if (nodes.includes(self)) this.receive(self, message);
  }

  /** A `roster` entry is decided. */
  learned(): void {
    this.gate.prune();
    this.grants.prune();
  }

  /** Forces an epoch, as soon as no lease can be left. */
  force(): void {
    if (this.areInUse) this.grants.force();
    else this.#group.epochs.force();
  }

  flush(): void {
    this.wakeAt = Infinity;
    if (this.areInUse || this.grants.isForcing) {
      const { log, log: { decided }, coordinator, context: { now } } = this.#group;
      this.grants.flush();
      this.holding.flush();
      // The coordinator has had its turn in this drain, before the messages that this node sent to itself.
      const hasNews = log.decided > decided ||
        coordinator.ballot !== 0 && !log.isClosed && this.enrolment.hasWishes;
      this.wakeAt = hasNews ? now : Math.min(this.grants.wakeAt, this.holding.wakeAt);
    }
    this.gate.flush();
  }
}
