/**
 * Fails requests early when their group has no quorum, so that they do not wait for their timeout and crowd
 * out requests that can succeed. See docs/design/calls.md.
 */
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import type { Position } from "../../core/position.ts";
import { errorFrom } from "../../core/reasons.ts";
import { groupName, hasGroup, type Topology } from "../../core/topology.ts";
import type { GroupOutage, Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import type { Call, Requests } from "../replica/requests.ts";

/** Leaves time for a check and a response within two seconds. */
export const outageMs = 1_600;
const checkMs = 50;
/** The first check of a read that began without an outage. Such reads are nearly always over by then. */
const firstCheckMs = 300;
/** A read that may succeed without a quorum gets this many checks after the replica's last progress. */
const positionChecks = 3;
const roundTripChecks = 20;

/** What a read waits for: a quorum of the replica's groups, or only a position. */
type Read = Pick<Call, "what" | "replica" | "asksQuorum">;

interface HeldWrite {
  readonly request: number;
  readonly start: (request: number) => void;
}

export class Outages {
  readonly #orderer: Orderer;
  readonly #requests: Requests;
  readonly #after: (ms: number, callback: () => void) => () => void;
  /** Held writes by group, oldest first. */
  readonly #writes = new Map<GroupId, HeldWrite[]>();
  readonly #stalls = new WeakMap<Read, { readonly applied: Position; checks: number }>();
  #cancel: (() => void) | null = null;
  /** The delay that the running timer was set with; Infinity if there is none. */
  #armedMs = Infinity;

  constructor(orderer: Orderer, requests: Requests, after: (ms: number, callback: () => void) => () => void) {
    this.#orderer = orderer;
    this.#requests = requests;
    this.#after = after;
  }

  /** Call before a read contacts a quorum. Throws `no-quorum` if there is none. */
  beforeQuorum({ groups }: Replica, what: () => string): void {
    let withinMs = firstCheckMs;
    for (const group of groups) {
      const outage = this.#orderer.outage(group);
      if (outage === null) continue;
      if (outage.forMs >= outageMs && !outage.confirmsReads) throw this.#error(group, outage, what);
      withinMs = checkMs;
    }
    this.watch(withinMs);
  }

  /** Call when a request with a `replica` starts to wait. */
  watch(withinMs: number = checkMs): void {
    if (withinMs >= this.#armedMs) return;
    this.#cancel?.();
    this.#armedMs = withinMs;
    this.#cancel = this.#after(withinMs, this.#check);
  }

  /**
   * Holds a write back while the group lacks a quorum, because a write that has been proposed has an unknown
   * outcome. `start` is called when the quorum returns. Returns false if the write can be proposed now.
   * Throws `no-quorum`.
   */
  holds(group: GroupId, request: number, what: () => string, start: (request: number) => void): boolean {
    const outage = this.#orderer.outage(group);
    if (outage === null || outage.forMs < 0) {
      if (this.#writes.size > 0) this.#release(group);
      return false;
    }
    if (outage.forMs >= outageMs) throw this.#error(group, outage, what);
    const held = this.#writes.get(group) ?? [];
    held.push({ request, start });
    this.#writes.set(group, held);
    this.watch();
    return true;
  }

  close(): void {
    this.#cancel?.();
    this.#writes.clear();
  }

  readonly #check = (): void => {
    this.#cancel = null;
    this.#armedMs = Infinity;
    for (const group of [...this.#writes.keys()]) {
      const outage = this.#orderer.outage(group);
      if (outage === null || outage.forMs >= outageMs) this.#release(group);
    }
    const reads = this.#requests.reads();
    for (const { request, call } of reads) {
      const error = this.#failureOf(call);
      if (error !== null) this.#requests.fail(request, error);
    }
    if (reads.length + this.#writes.size > 0) this.watch();
  };

  /** Restarts the held writes, each of which is then proposed or rejected. */
  #release(group: GroupId): void {
    const held = this.#writes.get(group) ?? [];
    this.#writes.delete(group);
    for (const { request, start } of held) {
      try {
        if (!hasGroup(this.#orderer.topology, group)) throw groupGone();
        if (this.#requests.has(request)) start(request);
      } catch (error) {
        this.#requests.fail(request, error as CarillonError);
      }
    }
  }

  #failureOf(read: Read): CarillonError | null {
    const { home, groups, applied } = read.replica!;
    if (!hasGroup(this.#orderer.topology, home)) return replicaGone(read.what());
    for (const group of groups) {
      const outage = this.#prolonged(group);
      if (outage === null) continue;
      const known = this.#stalls.get(read);
      const stall = known?.applied === applied ? known : { applied, checks: 0 };
      this.#stalls.set(read, stall);
      const grace = !read.asksQuorum ? positionChecks : outage.confirmsReads ? roundTripChecks : 0;
      if (stall.checks++ >= grace) return this.#error(group, outage, read.what);
    }
    return null;
  }

  #prolonged(group: GroupId): GroupOutage | null {
    const outage = this.#orderer.outage(group);
    return outage !== null && outage.forMs >= outageMs ? outage : null;
  }

  #error(group: GroupId, outage: GroupOutage, what: () => string): CarillonError {
    return noQuorum(this.#orderer.topology, group, outage, what());
  }
}

function groupGone(): CarillonError {
  MARK: mark?.("give-up: a held write has lost its group");
  const why = "its group was given up or removed while it waited for a quorum";
  return errorFrom("no-quorum", {
    action: "order a command",
    text: why,
    remark: "; nothing was written, so try again",
  }, { retryable: true });
}

/** The replica will never advance. Another attempt goes to the group that has the data now. */
function replicaGone(action: string): CarillonError {
  MARK: mark?.("give-up: a waiting read has lost its group");
  const text = "its group was given up or removed while it waited";
  return errorFrom("joining", { action, text, remark: "; try again" }, { retryable: true });
}

/** The error of a request that needs the group; null unless it is known to have had no quorum for a while. */
export function prolongedOutage(orderer: Orderer, group: GroupId, what: string): CarillonError | null {
  const outage = hasGroup(orderer.topology, group) ? orderer.outage(group) : null;
  return outage !== null && outage.forMs >= outageMs ? noQuorum(orderer.topology, group, outage, what) : null;
}

export function noQuorum(
  topology: Topology,
  id: GroupId,
  { missing, emptied }: GroupOutage,
  what: string,
): CarillonError {
  const group = groupName(topology, id);
  const namesOf = (ids: typeof missing): string[] =>
    topology.nodes.filter((node) => ids.includes(node.id)).map(({ name }) => name);
  const nodes = namesOf(missing);
  return errorFrom("no-quorum", {
    subject: group,
    action: what,
    ...emptied === undefined
      ? {
        text: `group ${group} has no quorum, because ${nodes.join(", ")} cannot be reached`,
        remark: "; try again later",
      }
      : {
        kind: "lost-data",
        text: `group ${group} has no quorum, because the data of ${namesOf(emptied).join(", ")} is lost`,
        next: "carillon recover",
      },
  }, { retryable: true, retryAfterMs: 1_000, facts: { groups: [group], missing: nodes } });
}
