/**
 * An acceptor's part in read leases (R23, R24). It grants a lease while its log names the holder. Once the log has removed a
 * holder, it reports when its last grant has run out. Nothing is stored: after a restart, any lease may just have been granted.
 */
import { assert } from "../../assert.ts";
import { ballotNode, type Instance, type Millis, type NodeId, type Origin } from "../../ids.ts";
import { mark } from "../../mark.ts";
import type { Renew } from "../../message.ts";
import { lapsesMs, names } from "../../roster.ts";
import type { Group } from "../group.ts";

/** Writes wait for the report, so a lost one is repeated soon. */
const repeatMs: Millis = 100;

export class Grants {
  readonly #group: Group;
  readonly #grantedAt = new Map<Origin, Millis>();
  #startedAt: Millis = Infinity;
  #reportedAt: Millis = -Infinity;
  /** When to begin an epoch that an operator has forced; Infinity if there is none. */
  #forceAt: Millis = Infinity;
  wakeAt: Millis = Infinity;

  constructor(group: Group) {
    this.#group = group;
  }

  restored(): void {
    this.#startedAt = this.#group.context.now;
  }

  get isForcing(): boolean {
    return this.#forceAt !== Infinity;
  }

  onRenew(from: NodeId, { group, holder, since, request }: Renew): void {
    const { log, isAcceptor, voting, readLeases, context: { now } } = this.#group;
    if (!isAcceptor || !voting || this.isForcing) return;
    if (!names(log.rosters.newest, { origin: holder, since })) return;
    MARK: mark?.("read lease: an acceptor grants it");
    this.#grantedAt.set(holder, now);
    readLeases.tell([from], { kind: "grant", group, holder, since, request });
  }

  /** A forced epoch decides entries that the holders may lack, so their leases must run out first. */
  force(): void {
    this.#forceAt = Math.min(this.#forceAt, this.#group.context.now + lapsesMs);
  }

  /** Forgets the grants that have run out, which `#startedAt` then stands for. */
  prune(): void {
    const { now } = this.#group.context;
    for (const [holder, at] of this.#grantedAt) if (now >= at + lapsesMs) this.#grantedAt.delete(holder);
  }

  flush(): void {
    const { epochs, isAcceptor, voting, log, context: { now } } = this.#group;
    if (now >= this.#forceAt) {
      assert(
        [...this.#grantedAt.values()].every((at) => now >= at + lapsesMs),
        "Cannot force an epoch: a read lease that this node granted is still running",
      );
      MARK: mark?.("read lease: a forced epoch has outwaited the holders");
      this.#forceAt = Infinity;
      epochs.force();
    }
    this.wakeAt = this.#forceAt;
    if (isAcceptor && voting && log.ballot !== 0) this.#report();
  }

  #report(): void {
    const { id: group, log, acceptor, readLeases, context: { now } } = this.#group;
    // Like a vote, the report says that the removal is durable here.
    const voted = acceptor.votedBallot === log.ballot ? acceptor.voted : 0;
    const changes = log.rosters.from(log.decided);
    let upTo: Instance = 0;
    for (let index = 1; index < changes.length && changes[index]!.instance <= voted; index++) {
      const { instance, roster } = changes[index]!;
      const removed = changes[index - 1]!.roster.filter((holder) => !names(roster, holder));
      if (removed.length === 0) continue;
      const grants = removed.map(({ origin }) => this.#grantedAt.get(origin) ?? this.#startedAt);
      const lapsesAt = Math.max(...grants) + lapsesMs;
      if (now < lapsesAt) {
        this.wakeAt = Math.min(this.wakeAt, lapsesAt);
        break;
      }
      upTo = instance;
    }
    if (upTo === 0) return;
    assert(
      upTo > log.decided && upTo <= log.last,
      "Cannot report a lapse: the log has no such undecided removal",
    );
    if (now >= this.#reportedAt + repeatMs) {
      MARK: mark?.("read lease: an acceptor reports a lapse");
      this.#reportedAt = now;
      readLeases.tell([ballotNode(log.ballot)], { kind: "lapsed", group, ballot: log.ballot, upTo });
    }
    this.wakeAt = Math.min(this.wakeAt, this.#reportedAt + repeatMs);
  }
}
