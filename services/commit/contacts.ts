/**
 * What an entry node knows of the groups that it has recently sent commands to: their delegate, and which timestamp
 * a part needs. It probes these groups, and sends a command only while all of its groups respond. Otherwise the
 * reachable groups would park it, and block its keys for the whole outage.
 */
import type { CarillonError } from "../../core/errors.ts";
import {
  type GroupId,
  type Micros,
  type Millis,
  type NodeId,
  type Origin,
  originNode,
  type Stamp,
} from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { tickMicros } from "../../core/multi_group.ts";
import { errorFrom } from "../../core/reasons.ts";
import { groupById, groupName, hasGroup, type Topology } from "../../core/topology.ts";
import type { Orderer } from "../replica/orderer.ts";
import { anyIncarnation, type Courier } from "./courier.ts";
import type { GroupState, Response } from "./notes.ts";
import { periodOf } from "./pacer.ts";
import { isRegional } from "./regions.ts";

export const probeMs: Millis = 250;
/** Probing stops this long after the last command. The next one then takes an extra round trip. */
const idleMs: Millis = 30_000;
/** Without a delegate for this long, the group counts as unavailable. */
const unavailableMs: Millis = 1_750;
/** A longer round trip was a stall, and does not extend the time for which a response is trusted. */
const rttMsMax: Millis = 1_000;
/** A round trip that exceeds the last one by more than this may have been a stall. */
export const stallMs: Millis = 500;
/** A group counts as saturated for this long after its delegate has said so, so that the delegate does not alternate. */
const saturatedMs: Millis = 5_000;
const marginMin: Micros = 500;
const marginMax: Micros = 50_000;

export interface ContactsOptions {
  readonly orderer: Orderer;
  readonly courier: Courier;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly localState: (group: GroupId) => GroupState;
}

export interface Contact {
  /** Null while no replica is known to be able to propose. */
  delegate: Origin | null;
  coordinator: NodeId;
  /** How long the delegate's steps queue, and when it was last saturated. */
  queuedMs: Millis;
  saturatedMs: Millis;
  /** When the request was sent that the delegate has answered last. */
  sentMs: Millis;
  rttMs: Millis;
  /** Since when the responses have been much slower than `rttMs`; null if they are not. */
  slowSinceMs: Millis | null;
  /** The earliest timestamp that the group could keep when that request arrived. */
  earliest: Stamp;
  /** Added to the estimate, for jitter. It grows with misses. */
  margin: Micros;
  missing: readonly NodeId[];
  /** Those that have reported themselves as missing: they are up, but have lost their votes. */
  emptied: readonly NodeId[];
  /** These two are sums of probe intervals, so that a stall of this node does not count. */
  idleMs: Millis;
  silentMs: Millis;
  /** All replicas have been probed since the last interval began. */
  isSearching: boolean;
  /** Since when only a response of the group's acceptors counts; Infinity if any replica's does. */
  suspectedMs: Millis;
}

export class Contacts {
  readonly #options: ContactsOptions;
  readonly #contacts = new Map<GroupId, Contact>();
  #cancel: (() => void) | null = null;

  constructor(options: ContactsOptions) {
    this.#options = options;
  }

  close(): void {
    this.#cancel?.();
  }

  /** The group's contact, if a part can be sent now. Otherwise looks for a delegate, and returns null. */
  usable(group: GroupId): Contact | null {
    const contact = this.of(group);
    if (this.#useLocal(group, contact) || this.#isFresh(contact)) return contact;
    this.#search(group, contact);
    return null;
  }

  /** Keeps the group probed. */
  of(group: GroupId): Contact {
    let contact = this.#contacts.get(group);
    if (contact === undefined) {
      contact = {
        delegate: null,
        coordinator: 0,
        queuedMs: 0,
        saturatedMs: -Infinity,
        sentMs: -Infinity,
        rttMs: 0,
        slowSinceMs: null,
        earliest: 0,
        margin: 0,
        missing: [],
        emptied: [],
        idleMs: 0,
        silentMs: 0,
        isSearching: false,
        suspectedMs: Infinity,
      };
      this.#contacts.set(group, contact);
      this.#cancel ??= this.#options.after(probeMs, this.#probe);
    }
    contact.idleMs = 0;
    return contact;
  }

  /** The group's replicas, in the order in which to query them: the delegate, then the acceptors. */
  replicasOf(group: GroupId): readonly NodeId[] {
    const { topology } = this.#options.orderer;
    if (!hasGroup(topology, group)) return [];
    const { learners, acceptors } = groupById(topology, group);
    const delegate = originNode(this.#contacts.get(group)?.delegate ?? 0);
    const rank = (node: NodeId): number => node === delegate ? 0 : acceptors.includes(node) ? 1 : 2;
    return learners.toSorted((a, b) => rank(a) - rank(b));
  }

  /** `no-quorum` if the group has had no delegate for too long; otherwise null. */
  outage(group: GroupId, what: () => string): CarillonError | null {
    const { silentMs, missing, emptied } = this.of(group);
    if (silentMs < unavailableMs) return null;
    const { topology } = this.#options.orderer;
    const lost = missing.length > 0 ? missing : this.replicasOf(group);
    const nodes = topology.nodes.filter(({ id }) => lost.includes(id)).map(({ name }) => name);
    const name = groupName(topology, group);
    const wiped = topology.nodes.filter(({ id }) => emptied.includes(id)).map(({ name }) => name);
    const cause = wiped.length > 0
      ? `the data of ${wiped.join(", ")} is lost`
      : `${nodes.join(", ")} cannot be reached`;
    const remedy = wiped.length > 0
      ? { kind: "lost-data" as const, remark: "; nothing was written", next: "carillon recover" }
      : { remark: "; nothing was written, so try again later" };
    const why = missing.length > 0
      ? `group ${name} has no quorum, because ${cause}`
      : `no replica of group ${name} (${nodes.join(", ")}) responds and knows a coordinator`;
    return errorFrom("no-quorum", { action: what(), text: why, subject: name, ...remedy }, {
      retryable: true,
      retryAfterMs: 1_000,
      facts: { groups: [name], missing: nodes },
    });
  }

  onState(from: Origin, state: Response & { readonly kind: "state" }): void {
    const { group, sentMs, timing, missing, queuedMs = 0 } = state;
    const contact = this.#contacts.get(group);
    if (contact === undefined) return;
    if (contact.suspectedMs < Infinity && timing !== null) {
      const { topology } = this.#options.orderer;
      if (sentMs < contact.suspectedMs || !represents(topology, originNode(from), group)) return;
      contact.suspectedMs = Infinity;
    }
    const isDelegate = originNode(from) === originNode(contact.delegate ?? 0);
    if (isDelegate && sentMs < contact.sentMs) return;
    if (timing === null) {
      if (missing.length > 0) contact.missing = missing;
      contact.emptied = contact.missing.filter((node) =>
        (node === originNode(from) ? missing : contact.emptied).includes(node)
      );
      if (isDelegate) contact.delegate = null;
      return;
    }
    // The response to a delayed copy of a request would overstate the distance.
    if (from === contact.delegate && sentMs === contact.sentMs) return;
    const isPreferred = originNode(from) === this.#preferred(group, contact, timing.coordinator);
    if (!isDelegate && !isPreferred && this.#isFresh(contact)) return;
    if (this.#mayBeStalled(contact, sentMs)) return;
    const rttMs = Math.min(this.#now() - sentMs, rttMsMax);
    Object.assign(contact, { ...timing, delegate: from, sentMs, rttMs, missing: [], emptied: [], queuedMs });
    MARK: mark?.(
      "commit: a follower relieves a saturated coordinator",
      isPreferred && originNode(from) !== timing.coordinator,
      group,
    );
    if (periodOf(queuedMs) > tickMicros) contact.saturatedMs = this.#now();
    if (this.#isFresh(contact)) contact.silentMs = 0;
  }

  /**
   * Drops a delegate that has been silent since a part was sent at `sentMs`, if another process reports its miss. It may
   * have stopped, and would lose the next attempt too.
   */
  onMissReported(group: GroupId, from: Origin, sentMs: Millis): void {
    const contact = this.of(group);
    if (from !== contact.delegate && contact.sentMs < sentMs) contact.delegate = null;
  }

  /**
   * The group has not voted on an attempt that is void by now. If it can send but not receive, its replicas in
   * other regions see nothing wrong.
   */
  suspect(group: GroupId): void {
    const contact = this.of(group);
    const { delegate } = contact;
    if (delegate === null || represents(this.#options.orderer.topology, originNode(delegate), group)) return;
    // The calls have waited long enough, but a probe must have time to return.
    Object.assign(contact, {
      delegate: null,
      suspectedMs: this.#now(),
      silentMs: unavailableMs - 3 * probeMs,
    });
  }

  /** The margin grows in steps, so that a one-off pause does not delay later commands. `late`: Infinity if not known. */
  onMissed(group: GroupId, late: Micros): void {
    const contact = this.of(group);
    contact.margin = Math.min(contact.margin + late, 2 * Math.max(contact.margin, marginMin), marginMax);
  }

  /** The way to a delegate has more jitter, so its margin decays more slowly. */
  onKept(group: GroupId, isDirect: boolean): void {
    this.of(group).margin *= isDirect ? 0.95 : 0.99;
  }

  /**
   * A request that has waited in a frozen node would count as distance. Timestamps would then be proposed that far ahead,
   * and from a second on, all clocks would follow them. So a slow response counts only if a later request is as slow.
   */
  #mayBeStalled(contact: Contact, sentMs: Millis): boolean {
    const now = this.#now();
    const isConfirmed = sentMs >= (contact.slowSinceMs ?? Infinity);
    if (isConfirmed || now - sentMs <= contact.rttMs + stallMs) {
      contact.slowSinceMs = null;
      return false;
    }
    contact.slowSinceMs ??= now;
    if (now - sentMs <= 2 * probeMs + rttMsMax) contact.silentMs = 0;
    return true;
  }

  /** The first replica to respond is the nearest, but the coordinator saves a hop. A saturated one leaves the work to a follower. */
  #preferred(group: GroupId, { saturatedMs: sinceMs }: Contact, coordinator: NodeId): NodeId {
    if (this.#now() - sinceMs > saturatedMs) return coordinator;
    const { topology } = this.#options.orderer;
    if (!isRegional(topology, group)) return coordinator;
    const { learners, proposers, acceptors } = groupById(topology, group);
    const isAble = (node: NodeId): boolean => proposers.includes(node) && acceptors.includes(node);
    return learners.findLast((node) => node !== coordinator && isAble(node)) ?? coordinator;
  }

  #useLocal(group: GroupId, contact: Contact): boolean {
    if (contact.suspectedMs < Infinity) return false;
    const { timing, queuedMs = 0 } = this.#options.localState(group);
    const delegate = this.#options.orderer.origin;
    if (timing === null) {
      if (contact.delegate === delegate) contact.delegate = null;
      return false;
    }
    const sentMs = this.#now();
    Object.assign(contact, { ...timing, delegate, sentMs, rttMs: 0, missing: [], silentMs: 0, queuedMs });
    return true;
  }

  #isFresh({ delegate, sentMs, rttMs }: Contact): boolean {
    return delegate !== null && this.#now() - sentMs <= 2 * probeMs + rttMs;
  }

  #search(group: GroupId, contact: Contact): void {
    if (contact.isSearching) return;
    contact.isSearching = true;
    this.#send(group, this.replicasOf(group));
  }

  #send(group: GroupId, nodes: readonly NodeId[]): void {
    const probe = { kind: "probe", group, sentMs: this.#now() } as const;
    for (const node of nodes) this.#options.courier.send(anyIncarnation(node), probe);
  }

  readonly #probe = (): void => {
    for (const [group, contact] of this.#contacts) {
      contact.idleMs += probeMs;
      contact.isSearching = false;
      if (contact.idleMs > idleMs) this.#contacts.delete(group);
      else if (this.#useLocal(group, contact)) continue;
      else if (this.#isFresh(contact)) {
        const wanted = [originNode(contact.delegate!), this.#preferred(group, contact, contact.coordinator)];
        this.#send(group, this.replicasOf(group).filter((node) => wanted.includes(node)));
      } else {
        contact.silentMs += probeMs;
        this.#search(group, contact);
      }
    }
    this.#cancel = this.#contacts.size === 0 ? null : this.#options.after(probeMs, this.#probe);
  };

  #now(): Millis {
    return this.#options.orderer.multiGroup.clock().mono;
  }
}

/** Whether a response of the node shows that the group is reachable. A replica in another region outlives its group. */
export function represents(topology: Topology, node: NodeId, group: GroupId): boolean {
  if (!hasGroup(topology, group)) return false;
  const { acceptors, learners } = groupById(topology, group);
  return acceptors.includes(node) || !acceptors.some((one) => learners.includes(one));
}

/**
 * The earliest timestamp that the group would keep for a part that is sent at `nowMs`. The last response includes the
 * way to the group and the offset of its clock, so neither has to be known. `isDirect`: no delegate has to receive it.
 */
export function earliestAt(
  { earliest, sentMs, rttMs, margin, queuedMs }: Contact,
  nowMs: Millis,
  isDirect: boolean,
): Stamp {
  if (isDirect) return Math.ceil(earliest + margin);
  // A step queues on its way to the coordinator, as the part will, and again with its votes.
  return Math.ceil(earliest + (nowMs - sentMs + rttMs / 50 + queuedMs / 2) * 1_000 + marginMin + margin);
}
