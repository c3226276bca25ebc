/**
 * Implements `Orderer` on top of the host, mapping the core's tickets, subscriptions and requests to callbacks.
 *
 * An exception in a delivery stops the node, because a replica must not continue after partly applying a command.
 * Streams catch their own errors (services/stream/source.ts). Confirmations and refusals only notify a caller, so
 * their errors are logged.
 */
import { assert } from "../../../core/assert.ts";
import type {
  BlockedSubscription,
  Confirmation,
  Cursor,
  Delivery,
  Envelope,
  Lost,
  Miss,
  Pace,
  Refusal,
} from "../../../core/effects.ts";
import { CarillonError, type ErrorCode, type ErrorDetails } from "../../../core/errors.ts";
import type { GroupId, NodeId, Origin } from "../../../core/ids.ts";
import { groupById, hasGroup, isPartial, metaId, replicates, type Topology } from "../../../core/topology.ts";
import type { Undelivered } from "../../../core/group/read_leases/holding.ts";
import { lanesOf } from "../../../core/lanes.ts";
import type { Position } from "../../../core/position.ts";
import { errorFrom, type Parts } from "../../../core/reasons.ts";
import type { NodeView, Trust } from "../../../core/view.ts";
import type {
  GroupOutage,
  MultiGroupOrderer,
  Orderer,
  SessionOrder,
  SubscribeOptions,
  Subscription,
  Timekeeping,
} from "../../../services/replica/orderer.ts";
import { isGlobal, policyOf } from "../../cluster/document/policy.ts";
import { isRenewal } from "../../../services/summary.ts";
import { Bucket, type Rate } from "../../network/link/bucket.ts";
import { diskFull, type FullDisks } from "../disk/full_disks.ts";
import type { Host } from "./host.ts";
import { noTimes } from "../../../core/timekeeper.ts";

const rewatchMs = 1_000;
/** The renewals that are ordered while other commands are refused because the disk is behind. */
const backloggedRenewals: Rate = { perSecond: 2_000, burst: 2_000 };
const backloggedRenewalBytesMax = 4 << 10;

interface Proposal {
  readonly ticket: number;
  readonly refused: (error: CarillonError) => void;
}

interface Listener {
  readonly onDelivery: (delivery: Delivery) => void;
  readonly onLost: (oldest: Position) => void;
  readonly onBlocked: (blocked: BlockedSubscription) => void;
}

interface Request {
  readonly subscription: number;
  readonly confirmed: (position: Position) => void;
}

export interface OrdererOptions {
  readonly self: NodeId;
  readonly topology: Topology;
  readonly origin: Origin;
  readonly view: () => NodeView;
  /** Monotonic milliseconds. */
  readonly now: () => number;
  /** Returns the cursor of a subscription. Called between ticks. */
  readonly cursor: (subscription: number) => Cursor | null;
  /** Sends a message, bypassing the core. */
  readonly send: (envelope: Envelope) => void;
  readonly roomBytes: (node: NodeId) => number;
  /** Receives non-fatal errors. Without it, they stop the node. */
  readonly log?: (message: string) => void;
}

export class HostOrderer implements Orderer {
  readonly self: NodeId;
  readonly topology: Topology;
  readonly origin: Origin;
  readonly view: () => NodeView;
  startedEmpty = false;
  hasOlderPeer: () => boolean = () => false;
  mayLackGroups = (): boolean => false;
  /** See `DiskRegistry.isFilled`. After a restart, the core would have to hear from a voter again. */
  isMetaFilled = (): boolean => false;
  /** The disk has space only for commands that are already in flight. */
  full = false;
  /** Decides which commands are ordered while a disk is full. Without it, none are. */
  disks: FullDisks | null = null;
  /** The reason for backpressure, as a clause for an error message, or null while new commands are accepted. */
  throttled: Parts | null = null;
  /** Whether too much waits in memory for this node's disk. */
  isBacklogged: () => boolean = () => false;
  readonly #renewals = new Bucket(backloggedRenewals);
  readonly #now: () => number;
  readonly #cursor: (subscription: number) => Cursor | null;
  readonly #send: (envelope: Envelope) => void;
  readonly #roomBytes: OrdererOptions["roomBytes"];
  readonly #log: OrdererOptions["log"];
  readonly #noteListeners: ((from: NodeId, bytes: Uint8Array) => void)[] = [];
  readonly #missListeners: ((miss: Miss) => void)[] = [];
  #host: Host | null = null;
  /** Proposals that have not been stepped yet, in order of ticket. */
  #proposals: Proposal[] = [];
  readonly #subscriptions = new Map<number, Listener>();
  readonly #numbers = new WeakMap<Subscription, number>();
  readonly #requests = new Map<number, Request>();
  /** When the missing acceptors of each group were last contacted. */
  readonly #watchedAt = new Map<GroupId, number>();
  #lastTicket = 0;
  #lastSubscription = 0;
  #lastRequest = 0;

  constructor(options: OrdererOptions) {
    this.self = options.self;
    this.topology = options.topology;
    this.origin = options.origin;
    this.view = options.view;
    this.#now = options.now;
    this.#cursor = options.cursor;
    this.#send = options.send;
    this.#roomBytes = options.roomBytes;
    this.#log = options.log;
  }

  attach(host: Host): void {
    this.#host = host;
  }

  /** After this nothing is called back, and proposals are refused. */
  close(): void {
    this.#host = null;
    this.#proposals = [];
    this.#subscriptions.clear();
    this.#requests.clear();
  }

  propose(
    group: GroupId,
    payload: Uint8Array,
    refused: (error: CarillonError) => void,
    withinMs = Infinity,
    pace?: Pace,
    expires = false,
  ): void {
    const ticket = this.#admit(group, payload, refused);
    if (ticket === null) return;
    const dueAt = this.#now() + withinMs;
    this.#host!.submit({ kind: "propose", group, payload, ticket, dueAt, expires, pace });
  }

  readonly multiGroup: MultiGroupOrderer = {
    propose: (attempt, refused) => {
      const groups = [...attempt.payloads.keys()];
      const payloads = [...attempt.payloads.values()].flat();
      // On a full disk, the batch is refused if any of its commands is.
      const lacksRoom = (payload: Uint8Array): boolean => this.disks!.refusal(groups, payload) !== null;
      const ticket = this.#admit(
        groups,
        (this.disks?.isAny && payloads.find(lacksRoom)) || payloads[0]!,
        refused,
      );
      if (ticket !== null) this.#host!.submit({ kind: "attempt", ticket, attempt });
    },
    onMiss: (listener) => void this.#missListeners.push(listener),
    beforeTick: (callback) => this.#host?.beforeTick(callback),
    timing: (group) => this.#host?.timing(group) ?? null,
    lanes: () => lanesOf(this.topology, this.self),
    roomBytes: (node) => this.#roomBytes(node),
    clock: () => this.#host?.clock() ?? { mono: this.#now(), stamp: 0 },
    observe: (stamp) => this.#host?.submit({ kind: "observe", stamp }),
  };

  /** The core learns of it only in the next tick. */
  #followed = 0;

  readonly session: SessionOrder = {
    latest: () => Math.max(this.#followed, this.#host?.delivered ?? 0),
    follow: (stamp) => {
      if (stamp <= this.session.latest()) return;
      this.#followed = stamp;
      this.#host?.submit({ kind: "follow", stamp });
    },
  };

  readonly timekeeping: Timekeeping = {
    times: () => this.#host?.times ?? noTimes,
    now: () => this.#host?.steady() ?? 0,
    onLeap: (listener) => {
      if (this.#host !== null) this.#host.onLeap = listener;
    },
  };

  get tickMs(): number | null {
    return this.#host?.tickMs ?? null;
  }

  /** Returns the ticket of a new command, or null if it was rejected. */
  #admit(
    to: GroupId | readonly GroupId[],
    payload: Uint8Array,
    refused: (error: CarillonError) => void,
  ): number | null {
    const noRoom = this.disks?.isAny
      ? this.disks.refusal([to].flat(), payload)
      : this.full
      ? diskFull("the disk of this node is full")
      : null;
    if (this.#host === null) {
      refused(new CarillonError("closed", `Cannot order a command: this node is closed`));
    } else if (noRoom !== null) refused(noRoom);
    else {
      const backlog = this.backlog();
      if (backlog === null || this.#mayRenew(payload)) {
        this.#proposals.push({ ticket: ++this.#lastTicket, refused });
        return this.#lastTicket;
      }
      refused(backlog);
    }
    return null;
  }

  /** The error of new commands while this node applies backpressure. */
  backlog(): CarillonError | null {
    // On a full disk, the awaited checkpoint may itself be waiting for a command that frees space.
    if (this.throttled !== null && !this.full) return overloaded(this.throttled);
    return this.isBacklogged()
      ? overloaded({ text: "the disk of this node is behind with its writes" }, 100)
      : null;
  }

  /** The writes of other clients must not cost a lock. Renewals store no data, and only these few add to the journal. */
  #mayRenew(payload: Uint8Array): boolean {
    return payload.byteLength <= backloggedRenewalBytesMax && isRenewal(payload) &&
      this.#renewals.take(this.#now());
  }

  subscribe(
    {
      groups,
      after,
      demand,
      onDelivery,
      from,
      onLost = () => {},
      onBlocked = () => {},
      waitFor = [],
      awaitedBy,
      ignoredPrefixes = [],
      usesBarrier = false,
      fullStatePrefixes = [],
    }: SubscribeOptions,
  ): Subscription {
    for (const id of [...groups, ...waitFor]) {
      const group = groupById(this.topology, id);
      assert(
        replicates(group, this.self),
        `Cannot subscribe: this node does not learn group "${group.name}"`,
      );
    }
    const number = ++this.#lastSubscription;
    this.#subscriptions.set(number, { onDelivery, onLost, onBlocked });
    this.#host?.submit({
      kind: "subscribe",
      subscription: number,
      groups,
      after,
      demand,
      waitFor,
      ...awaitedBy && { awaitedBy },
      ignoredPrefixes,
      usesBarrier,
      fullStatePrefixes,
      ...(from === undefined ? {} : { from }),
    });
    const subscription: Subscription = {
      more: (commands) => {
        if (this.#subscriptions.has(number)) {
          this.#host?.submit({ kind: "demand", subscription: number, commands });
        }
      },
      close: () => this.#unsubscribe(number),
      inform: (upTo) => {
        if (this.#subscriptions.has(number)) {
          this.#host?.submit({ kind: "inform", subscription: number, upTo });
        }
      },
    };
    this.#numbers.set(subscription, number);
    return subscription;
  }

  confirm(
    subscription: Subscription,
    groups: readonly GroupId[],
    confirmed: (position: Position) => void,
    atLeast?: Position,
  ): () => void {
    const number = this.#number(subscription);
    if (!this.#subscriptions.has(number)) return () => {};
    const request = ++this.#lastRequest;
    this.#requests.set(request, { subscription: number, confirmed });
    this.#host?.submit({ kind: "confirm", request, subscription: number, groups, atLeast });
    return () => this.#cancel(request);
  }

  #cancel(request: number): void {
    if (this.#requests.delete(request)) this.#host?.submit({ kind: "cancel", request });
  }

  underLease(subscription: Subscription): Undelivered | null {
    return this.#host?.underLease(this.#number(subscription)) ?? null;
  }

  cursor(subscription: Subscription): Cursor | null {
    return this.#cursor(this.#number(subscription));
  }

  blocked(subscription: Subscription): { readonly group: GroupId; readonly forMs: number } | null {
    const number = this.#number(subscription);
    const view = this.view().subscriptions.find((one) => one.subscription === number);
    return view === undefined || view.blockedOn === 0
      ? null
      : { group: view.blockedOn, forMs: Math.max(this.#now() - view.blockedSince, 0) };
  }

  outage(group: GroupId): GroupOutage | null {
    const outage = this.#host?.outage(group) ?? null;
    if (outage === null) return null;
    // Other nodes may have reported the outage, and this one may still have a path to the group.
    if (this.#now() >= (this.#watchedAt.get(group) ?? -Infinity) + rewatchMs && isPartial(this.topology)) {
      this.#watchedAt.set(group, this.#now());
      this.#host!.submit({ kind: "watch", nodes: outage.missing });
    }
    return { ...outage, forMs: this.#now() - outage.since };
  }

  isLeftBehind(group: GroupId): boolean {
    return this.disks?.isLeftBehind(group) ?? false;
  }

  laggingGroups(): ReadonlySet<GroupId> | undefined {
    // With a full disk, a replica that is merely slow may be the best that its group has left.
    return this.full ? this.disks?.leftBehind : this.#host?.lagging();
  }

  groupsBehind(): readonly GroupId[] {
    return this.view().groups.filter(({ isCaughtUp }) => !isCaughtUp).map(({ group }) => group);
  }

  get journal(): Orderer["journal"] {
    return this.#host ?? undefined;
  }

  trustIn(group: GroupId): Trust {
    const trust = this.#host?.trustIn(group) ?? "valid";
    return trust === "incomplete" && group === metaId && this.isMetaFilled() ? "valid" : trust;
  }

  leaderless(): readonly string[] {
    return this.view().groups.filter(({ group, coordinator }) =>
      group !== metaId && coordinator === 0 && hasGroup(this.topology, group)
    ).map((
      { group },
    ) => groupById(this.topology, group).name);
  }

  hasGlobalData(group: GroupId): boolean {
    const policy = policyOf(this.topology, group);
    return policy !== undefined && isGlobal(policy);
  }

  nodesToStart(): string | null {
    return this.view().groups.find(({ nodesToStart }) => nodesToStart)?.nodesToStart ?? null;
  }

  coordinatorOf(id: GroupId): NodeId {
    return hasGroup(this.topology, id) ? this.#host?.coordinatorOf(id) ?? 0 : 0;
  }

  heardNodes(): readonly NodeId[] {
    return this.view().peers.filter(({ lastSeenAt }) => lastSeenAt !== -Infinity).map(({ node }) => node);
  }

  report(error: unknown, what = "finish a request, which fails or times out; the node continues"): void {
    if (this.#log === undefined) throw error;
    const text = error instanceof Error ? error.stack ?? error.message : String(error);
    this.#log(`Cannot ${what}: ${text}`);
  }

  tell(nodes: readonly NodeId[], bytes: Uint8Array): void {
    if (nodes.length > 0) this.#send({ to: nodes, message: { kind: "note", bytes } });
  }

  listen(onNote: (from: NodeId, bytes: Uint8Array) => void): void {
    this.#noteListeners.push(onNote);
  }

  /**
   * Transfers leadership of the group to `to`, or to the best candidate if that is 0. Does nothing unless this node
   * is the coordinator.
   */
  handover(group: GroupId, to: NodeId, fallbacks: readonly NodeId[] = []): void {
    this.#host?.submit({ kind: "handover", group, to, fallbacks });
  }

  // ── What the host calls ──────────────────────────────────────────────────────────────────────────────────

  onMiss(miss: Miss): void {
    for (const listener of this.#missListeners) listener(miss);
  }

  onDelivery(delivery: Delivery): void {
    this.#subscriptions.get(delivery.subscription)?.onDelivery(delivery);
  }

  /** The core has ended the subscription. */
  onLost({ subscription: number, oldest }: Lost): void {
    const listener = this.#subscriptions.get(number);
    this.#subscriptions.delete(number);
    for (const [request, { subscription }] of this.#requests) {
      if (subscription === number) this.#requests.delete(request);
    }
    listener?.onLost(oldest);
  }

  onBlocked(blocked: BlockedSubscription): void {
    this.#subscriptions.get(blocked.subscription)?.onBlocked(blocked);
  }

  onNote(from: NodeId, bytes: Uint8Array): void {
    if (this.#host === null) return;
    for (const listener of this.#noteListeners) listener(from, bytes);
  }

  onRefusal({ ticket, code, reason }: Refusal): void {
    const proposal = this.#proposals[this.#index(ticket)];
    try {
      const isUnconfirmed = code === "no-quorum" && this.startedEmpty && this.nodesToStart() !== null;
      const kind = isUnconfirmed ? "unconfirmed" : code;
      proposal?.refused(
        errorFrom(code, { kind, action: "order a command", text: reason }, whenToRetry(code)),
      );
    } catch (error) {
      this.report(error);
    }
  }

  onConfirmation({ request, position }: Confirmation): void {
    const asked = this.#requests.get(request);
    this.#requests.delete(request);
    try {
      asked?.confirmed(position);
    } catch (error) {
      this.report(error);
    }
  }

  /** Proposals up to this ticket can no longer be rejected. */
  onProposed(ticket: number): void {
    this.#proposals.splice(0, this.#index(ticket) + 1);
  }

  /** Returns the index of the proposal with this ticket. Tickets are consecutive. */
  #index(ticket: number): number {
    return ticket - (this.#proposals[0]?.ticket ?? Infinity);
  }

  #unsubscribe(number: number): void {
    if (!this.#subscriptions.delete(number)) return;
    for (const [request, { subscription }] of this.#requests) {
      if (subscription === number) this.#requests.delete(request);
    }
    this.#host?.submit({ kind: "unsubscribe", subscription: number });
  }

  #number(subscription: Subscription): number {
    const number = this.#numbers.get(subscription);
    assert(number !== undefined, "Cannot find a subscription: it is another node's");
    return number;
  }
}

function whenToRetry(code: ErrorCode): ErrorDetails {
  if (code === "timeout") return { retryable: true };
  return code === "overloaded" || code === "no-quorum" ? { retryable: true, retryAfterMs: 100 } : {};
}

function overloaded(state: Parts, retryAfterMs = 1_000): CarillonError {
  return errorFrom("overloaded", { ...state, action: "order a command" }, { retryable: true, retryAfterMs });
}
