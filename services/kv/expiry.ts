/**
 * Deletes expired entries. Expiry is ordered like a write and uses the command's timestamp rather than local
 * clocks, so all replicas delete the same entries at the same position.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId, Micros, NodeId } from "../../core/ids.ts";
import type { Leap } from "../../core/timekeeper.ts";
import { allGroups, groupById } from "../../core/topology.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import { kvService } from "../machines/command.ts";
import { encodeExpire } from "../machines/kv/command.ts";
import type { KvResult } from "../machines/kv/outcome.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import { Postponement } from "./postponement.ts";

const expireWithinMs = 2_000;
/** If an entry stays overdue for this long, the coordinator is evidently not running expiry, and any node may. */
const lateMicros = 1_000_000;

export class Expiry {
  /** Called when `next` may be earlier than before. */
  onNext: () => void = () => {};
  readonly #context: Context;
  /** Groups that are deleting entries now. One without a quorum must not hold up the others. */
  readonly #busy = new Set<GroupId>();
  /** The first deadline of each group, and since when this node has seen it overdue. */
  readonly #overdue = new Map<GroupId, { readonly next: Micros; readonly since: Micros }>();
  readonly #postponements = new WeakMap<KvMachine, Postponement>();
  /** Entries have to be postponed, and `end` has not been called since. */
  #isUrgent = false;

  constructor(context: Context) {
    this.#context = context;
    this.adopt();
    for (const leap of context.times().leaps) this.onLeap(leap);
  }

  onLeap(leap: Leap): void {
    if (this.#context.orderer.topology.order.merge !== "ts") return;
    for (const hosted of this.#context.replicas.kvs.values()) {
      const postponement = this.#postponements.get(hosted.machine) ?? new Postponement(this.#context, hosted);
      this.#postponements.set(hosted.machine, postponement);
      postponement.add(leap, () => {
        this.#isUrgent ||= postponement.isOwed;
        this.onNext();
      });
    }
  }

  /** Call when groups may have been added, or the set that this node replicates has changed. */
  adopt(): void {
    for (const { machine } of this.#context.replicas.kvs.values()) machine.onDeadline = () => this.onNext();
    this.onNext();
  }

  /** The groups that this node serves. Replicas that are still catching up are excluded. */
  #groups(): GroupId[] {
    const { replicas, orderer: { topology, self } } = this.#context;
    return allGroups(topology).filter(({ id, learners }) => learners.includes(self) && replicas.kvs.has(id))
      .map(({ id }) => id);
  }

  /** When the next entry expires, by the steady time; null if no entry has a TTL. */
  get next(): Micros | null {
    if (this.#isUrgent) return 0;
    const ends = this.#groups().map((group) => this.#nextOf(group) ?? Infinity);
    const next = Math.min(...ends);
    return next === Infinity ? null : next;
  }

  /** Timestamps run ahead of the clocks by the group's lead. */
  #nextOf(group: GroupId): Micros | null {
    const first = this.#context.replicas.kvs.get(group)!.machine.firstDeadline;
    return first === null ? null : first - groupById(this.#context.orderer.topology, group).leadMicros;
  }

  /**
   * Deletes the expired entries of the groups that this node is responsible for, normally those it
   * coordinates. `coordinatorOf` returns 0 if none is known. Throws the first error after trying all groups.
   */
  async end(now: Micros, coordinatorOf: (group: GroupId) => NodeId): Promise<void> {
    const { orderer, replicas } = this.#context;
    this.#isUrgent = false;
    const ends = this.#groups().map(async (group) => {
      const next = this.#nextOf(group);
      const coordinator = coordinatorOf(group);
      const { machine, replica } = replicas.kvs.get(group)!;
      const postponement = this.#postponements.get(machine);
      if (replica.trust === "invalid" || postponement?.isWaiting) return;
      const mustPostpone = postponement?.isOwed && coordinator === orderer.self;
      if (next === null || next > now && !mustPostpone || coordinator === 0 || this.#busy.has(group)) return;
      const { learners, leadMicros } = groupById(orderer.topology, group);
      const isAble = learners.includes(coordinator);
      if (isAble && coordinator !== orderer.self && !this.#isNeglected(group, next, now)) return;
      this.#busy.add(group);
      try {
        if (postponement?.isOwed) await postponement.renew(leadMicros);
        while (!postponement?.isWaiting && await this.#expire(group, now));
      } finally {
        this.#busy.delete(group);
      }
    });
    const failed = (await Promise.allSettled(ends)).find((result) => result.status === "rejected");
    if (failed !== undefined) throw failed.reason;
  }

  /** An entry may arrive overdue from a coordinator whose timestamps have leapt, and which is about to renew it. */
  #isNeglected(group: GroupId, next: Micros, now: Micros): boolean {
    if (this.#overdue.get(group)?.next !== next) this.#overdue.set(group, { next, since: now });
    return now - this.#overdue.get(group)!.since >= lateMicros;
  }

  /** Returns whether there may be more. */
  async #expire(group: GroupId, now: Micros): Promise<boolean> {
    const { leadMicros } = groupById(this.#context.orderer.topology, group);
    const { result } = await order<KvResult>(this.#context, {
      service: kvService,
      group,
      bytes: encodeExpire(now + leadMicros),
      what: () => "delete expired entries",
      options: { timeoutMs: expireWithinMs },
    });
    if (result.kind === "erased") return result.more;
    throw new CarillonError(
      "internal",
      `Cannot delete expired entries: unexpected result "${result.kind}"`,
    );
  }
}
