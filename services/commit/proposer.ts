/**
 * The entry node's side of a multi-group command: chooses its timestamp, hands out the parts, and makes another attempt
 * if a group has missed it, or has logged it as void. Both are certain, so at most one attempt can commit.
 *
 * An attempt is *direct* if this node can propose in all groups: its own replicas then report commit votes and misses.
 * Otherwise it is delegated. A part is never resent to a delegate. If its response is overdue, the group's replicas are
 * queried in turn.
 *
 * An idle route sends at once. A busy one sends once per period, so that its commands share packets, entries and syncs (pacer.ts).
 *
 * This is the only proposer of such commands. The core cannot serve groups that it does not see, and a second proposer there
 * could choose the same timestamp.
 */
import { assert } from "../../core/assert.ts";
import type { Miss } from "../../core/effects.ts";
import { CarillonError } from "../../core/errors.ts";
import {
  type GroupId,
  type Micros,
  type Millis,
  type Origin,
  originNode,
  type Stamp,
} from "../../core/ids.ts";
import { defaultLimits } from "../../core/limits.ts";
import { mark } from "../../core/mark.ts";
import { tickMicros } from "../../core/multi_group.ts";
import { groupName, isOpen } from "../../core/topology.ts";
import type { Ending } from "../machines/parking/stage.ts";
import type { Requests } from "../replica/requests.ts";
import { freesSpace } from "../summary.ts";
import type { Tally } from "./tally.ts";
import { type Contact, Contacts, type ContactsOptions, earliestAt, probeMs, stallMs } from "./contacts.ts";
import { beingRecovered, beingRemoved, ownDiskFull } from "./errors.ts";
import { fenceOf } from "./fence.ts";
import { errorOf, type Logged, positionOf, type Response } from "./notes.ts";
import { type Pacer, periodOf } from "./pacer.ts";
import { type Expected, Queries, queryMsMax, reviewMs } from "./queries.ts";
import { Timestamps } from "./timestamps.ts";

export interface ProposerOptions extends ContactsOptions {
  readonly requests: Pick<Requests, "fail">;
  readonly tally: Omit<Tally, "expect">;
  readonly pacer: Pacer;
}

export interface Proposal {
  readonly request: number;
  readonly what: () => string;
  /** Without the bit for an idempotency key. */
  readonly service: number;
  /** No attempt begins later than this. */
  readonly timeoutMs: Millis;
  /** In ascending order of groups. */
  readonly parts: ReadonlyMap<GroupId, Uint8Array>;
  readonly prepares: boolean;
  /** Plain data for the delegate of each group; see `DelegateOptions.refusal`. */
  readonly elsewhere?: ReadonlyMap<GroupId, unknown> | undefined;
}

interface Command extends Proposal {
  readonly route: Route;
  readonly sinceMs: Millis;
  /** Added to the timestamp after misses, which a large command suffers on a slow link. */
  extra: Micros;
  /** Null while the command is queued. */
  attempt: Attempt | null;
}

interface Attempt {
  readonly stamp: Stamp;
  readonly batch: Batch;
  /** Empty for a direct attempt. */
  readonly open: Map<GroupId, Expected>;
  readonly prepared: GroupId[];
  /** Null until it is certain. */
  ending: Ending | "result" | null;
  endedMs: Millis;
}

/** The commands that a route sends together. Their groups log an entry for each lane that they take. */
interface Batch {
  readonly isDirect: boolean;
  readonly sentMs: Millis;
  /** When its responses are overdue. */
  readonly dueMs: Millis;
  /** Commands whose attempt has not ended. */
  left: number;
  isMissed: boolean;
}

/** This node's commands of one service for one set of groups. */
interface Route {
  readonly groups: readonly GroupId[];
  readonly service: number;
  readonly queued: Set<Command>;
  readonly inFlight: Set<Batch>;
  /** The limit on batches in flight. Misses halve it, because retries would sustain an overload. */
  allowed: number;
  halvedMs: Millis;
  sentMs: Millis;
  /** Its last batch went to a distant delegate. */
  isDistant: boolean;
  /** The last timestamp that it has proposed. */
  newest: Stamp;
  /** The commands whose request has not ended, and their size. They have the limits of one group's commands. */
  commands: number;
  bytes: number;
}

const { pendingCommands, pendingBytes } = defaultLimits;
const tickMs: Millis = tickMicros / 1_000;
/** With this many batches in flight, a route is busy. */
const busyBatches = 2;
/** Enough for a batch in every tick of a round trip to the other side of the world. */
const inFlightMax = 64;
const batchCommands = 256;
const batchBytes = 256 << 10;
/** With less room on a link, a busy route waits. */
const roomBytesMin = 1_500;
/** An older batch waits for other commands or for a lost group, and no longer counts as in flight. */
const flightMs: Millis = 1_000;
/** Added to the round trip, for a group's own work, before it is queried. */
const orderingMs: Millis = 150;
/** A void attempt waits this long for its cause: a miss says how far to aim, and a refusal is the response. */
const causeMs: Millis = 200;
/** The slowest transfer that does not count as a stall, or cause another query. */
const bytesPerMs = 500;
const extraMin: Micros = 1_000;
const extraMax: Micros = 900_000;

export class Proposer {
  readonly #options: ProposerOptions;
  readonly #contacts: Contacts;
  readonly #queries: Queries;
  readonly #routes = new Map<string, Route>();
  /** Commands in flight, by the timestamp of their attempt. */
  readonly #sent = new Map<Stamp, Command>();
  readonly #timestamps = new Timestamps();
  #isFlushDue = false;
  #cancelReview: (() => void) | null = null;
  #isClosed = false;

  constructor(options: ProposerOptions) {
    this.#options = options;
    this.#contacts = new Contacts(options);
    this.#queries = new Queries(this.#contacts, options.courier);
    options.orderer.multiGroup.onMiss((miss) => this.#onDirectMiss(miss));
    fenceOf(options.orderer).onRaised((groups) => this.#abandon(groups));
  }

  get underWay(): number {
    return this.#sent.size;
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelReview?.();
    this.#contacts.close();
  }

  /** Call the result when the command's request has ended. */
  propose(proposed: Proposal): () => void {
    const { request, what, service, parts } = proposed;
    const groups = [...parts.keys()];
    const { orderer, requests } = this.#options;
    // Other nodes could order it, but a node with a full disk refuses every write that needs space.
    if (groups.some((group) => orderer.isLeftBehind(group)) && needsSpace(proposed)) {
      requests.fail(request, ownDiskFull(what()));
      return () => {};
    }
    const name = `${service} ${groups}`;
    const route = this.#routes.get(name) ??
      {
        groups,
        service,
        queued: new Set(),
        inFlight: new Set(),
        allowed: inFlightMax,
        halvedMs: -Infinity,
        sentMs: -Infinity,
        isDistant: false,
        newest: 0,
        commands: 0,
        bytes: 0,
      };
    this.#routes.set(name, route);
    this.#flushFor(route);
    const bytes = Math.max(...[...parts.values()].map(({ byteLength }) => byteLength));
    if (route.commands >= pendingCommands || route.bytes + bytes > pendingBytes) {
      const message = `Cannot ${what()}: ${route.commands} commands for its groups are waiting to be ordered`;
      this.#options.requests.fail(
        request,
        new CarillonError("overloaded", message, { retryable: true, retryAfterMs: 100 }),
      );
      return () => {};
    }
    const command: Command = { ...proposed, route, sinceMs: this.#now(), extra: 0, attempt: null };
    route.queued.add(command);
    route.commands++;
    route.bytes += bytes;
    return () => {
      route.commands--;
      route.bytes -= bytes;
      this.#end(command);
    };
  }

  receive(from: Origin, response: Response): void {
    if (response.kind === "state") {
      this.#contacts.onState(from, response);
      return this.#flushSoon();
    }
    this.#queries.onResponse(from, this.#now());
    if (response.kind === "logged") {
      return response.stamps.forEach((stamp) => this.onLogged(response.group, stamp, response.step));
    }
    const { group, stamp } = response;
    const command = this.#sent.get(stamp);
    const open = command?.attempt?.open.get(group);
    if (command === undefined || open === undefined || open.hasVote) return;
    if (response.kind === "missed") {
      const { late, failure } = response;
      this.#contacts.onMissReported(group, from, command.attempt!.batch.sentMs);
      return failure === undefined
        ? this.#retry(command, group, late)
        : this.#fail(command, errorOf(failure));
    }
    if (response.kind === "sending") {
      open.dueMs = this.#now() + queryMsMax + response.bytes / bytesPerMs;
      return;
    }
    const { isYes, reply, reads, conflictMs, failure } = response;
    const { request, route, attempt } = command;
    MARK: mark?.("commit: a delegate's vote has arrived", true, group);
    open.hasVote = true;
    if (!command.prepares) attempt!.open.delete(group);
    this.#options.orderer.session.follow(stamp);
    const result = failure === undefined ? { reply: reply! } : { error: errorOf(failure) };
    this.#options.tally.onCommitVote(request, {
      group,
      position: positionOf(stamp, route.groups),
      isYes,
      reads,
      conflictMs,
      ...result,
    });
  }

  onLogged(group: GroupId, stamp: Stamp, step: Logged): void {
    const command = this.#sent.get(stamp);
    if (command === undefined || !command.prepares) return;
    const { request, route, attempt } = command;
    if (step === "prepared") {
      if (!attempt!.prepared.includes(group)) attempt!.prepared.push(group);
      if (attempt!.prepared.length < route.groups.length) return;
    }
    if (attempt!.ending === null) attempt!.endedMs = this.#now();
    attempt!.ending = step === "prepared" ? attempt!.ending ?? "result" : step;
    if (step !== "void") this.#options.tally.onFinal(request, stamp);
  }

  #onDirectMiss({ group, at, count, late, delegated }: Miss): void {
    if (delegated !== undefined) return;
    for (let stamp = at; stamp < at + count; stamp++) {
      const command = this.#sent.get(stamp);
      if (command !== undefined) this.#retry(command, group, late);
    }
  }

  /** The group has missed the command's attempt. */
  #retry(command: Command, group: GroupId, late: Micros): void {
    MARK: mark?.("commit: a group has missed the timestamp", true, group);
    const { route, extra } = command;
    const { batch } = command.attempt!;
    if (!batch.isMissed) {
      batch.isMissed = true;
      // One stall makes a group miss the batches of many ticks, which counts once.
      if (batch.sentMs >= route.halvedMs) {
        route.allowed = Math.ceil(route.allowed / 2);
        route.halvedMs = this.#now();
      }
      // A delegate only estimates how late a part is.
      this.#contacts.onMissed(group, batch.isDirect ? late : Infinity);
    }
    // Lateness beyond the round trip is a jump of the group's clock, which its last response already shows.
    const roundTrip = (this.#now() - batch.sentMs) * 1_000;
    const delay = Math.min(late, roundTrip);
    // A retry that aimed that far ahead would repeat a stall that is over. So it counts only from the second miss on.
    const isStall = extra === 0 &&
      delay / 1_000 > stallMs + command.parts.get(group)!.byteLength / bytesPerMs;
    command.extra = Math.ceil(Math.min(Math.max(2 * extra, isStall ? 0 : extra + delay, extraMin), extraMax));
    this.#queueAgain(command);
  }

  /** A full disk refuses a batch if any of its commands needs space. The others are sent again without those. */
  #onRefused(commands: readonly Command[], error: CarillonError): void {
    const isMixed = error.code === "disk-full" && commands.some(needsSpace);
    for (const command of commands) {
      if (isMixed && !needsSpace(command)) this.#queueAgain(command);
      else this.#fail(command, error);
    }
  }

  #queueAgain(command: Command): void {
    this.#end(command);
    command.route.queued.add(command);
    this.#flushSoon();
  }

  /**
   * A recovered group may report a miss of an attempt that the others have committed, and a retry would apply it twice. Or they may
   * abort one on which this node has its old vote.
   */
  #abandon(lost: readonly GroupId[]): void {
    const { topology } = this.#options.orderer;
    for (const command of [...this.#sent.values()]) {
      const group = command.route.groups.find((id) => lost.includes(id));
      if (group === undefined) continue;
      MARK: mark?.("recovery: an attempt is abandoned", true, group);
      this.#end(command);
      this.#options.requests.fail(
        command.request,
        beingRecovered(command.what(), groupName(topology, group)),
      );
    }
  }

  /** No attempt of the command can commit. */
  #fail(command: Command, error: CarillonError): void {
    this.#end(command);
    this.#options.requests.fail(command.request, error);
  }

  /** Ends the command's attempt, or its wait for one. */
  #end(command: Command): void {
    const { route, attempt } = command;
    route.queued.delete(command);
    if (attempt === null) return;
    const { stamp, batch, open } = attempt;
    command.attempt = null;
    assert(this.#sent.delete(stamp) && batch.left > 0, "Cannot end an attempt twice");
    if (--batch.left > 0) return;
    route.inFlight.delete(batch);
    if (route.queued.size > 0) this.#flushFor(route);
    if (batch.isMissed || open.values().some(({ hasVote }) => !hasVote) || this.#isClosed) return;
    route.allowed = Math.min(route.allowed + 1, inFlightMax);
    for (const group of route.groups) this.#contacts.onKept(group, batch.isDirect);
  }

  #flushFor(route: Route): void {
    if (!this.#isHeld(route)) this.#flushSoon();
  }

  #isBusy({ inFlight, isDistant }: Route): boolean {
    return inFlight.size >= busyBatches || isDistant && this.#options.pacer.isBusy;
  }

  /** If so, the route is flushed with the next period. Nearby groups would lose more time by a long one than they save. */
  #isHeld(route: Route): boolean {
    return this.#isBusy(route) && this.#options.pacer.holds(route.sentMs, this.#flush, route.isDistant);
  }

  #flushSoon(): void {
    if (this.#isFlushDue || this.#routes.size === 0) return;
    this.#isFlushDue = true;
    this.#options.orderer.multiGroup.beforeTick(this.#flush);
  }

  readonly #flush = (): void => {
    this.#isFlushDue = false;
    if (this.#isClosed) return;
    for (const route of this.#routes.values()) {
      if (route.queued.size === 0 || this.#isHeld(route)) continue;
      const isBusy = this.#isBusy(route);
      while (route.queued.size > 0 && route.inFlight.size < route.allowed) {
        const contacts = route.groups.map((group) =>
          this.#isOpen(group) ? this.#contacts.usable(group) : null
        );
        if (!contacts.every((contact) => contact !== null)) {
          this.#refuseQueued(route);
          break;
        }
        const rooms = contacts.map((contact) => this.#roomBytes(contact));
        const room = Math.min(...rooms);
        // An idle route always sends, so that other traffic on the link cannot starve it.
        if (room >= roomBytesMin || route.inFlight.size < busyBatches) {
          this.#send(route, contacts, rooms, isBusy);
        }
        if (room === Infinity) continue;
        // The link has not seen this batch yet, so its room is known again only in the next tick.
        if (route.queued.size > 0) this.#options.pacer.beforeSending(this.#flush);
        break;
      }
    }
    this.#options.courier.flush();
    if (this.#routes.size > 0) this.#cancelReview ??= this.#options.after(reviewMs, this.#review);
  };

  /**
   * How much a batch may send to a delegate. A link in slow start would hold more until acknowledgements open its window,
   * and the part would be missed. Most of its room is left for votes, steps, results and other routes.
   */
  #roomBytes({ delegate, rttMs }: Contact): number {
    if (rttMs <= tickMs) return Infinity;
    return (this.#options.orderer.multiGroup.roomBytes?.(originNode(delegate!)) ?? Infinity) / 3;
  }

  #isOpen(group: GroupId): boolean {
    return isOpen(this.#options.orderer.topology, group);
  }

  /** No attempt of a queued command can commit, so its outcome is `none`. */
  #refuseQueued({ groups, queued }: Route): void {
    const { topology } = this.#options.orderer;
    const closed = groups.find((group) => !this.#isOpen(group));
    const now = this.#now();
    for (const command of queued) {
      const { what, sinceMs } = command;
      let error = closed === undefined ? null : beingRemoved(what(), groupName(topology, closed));
      // The group may have returned since the last probe.
      if (now - sinceMs > probeMs) {
        for (const group of groups) error ??= this.#contacts.outage(group, what);
      }
      if (error === null) return;
      this.#fail(command, error);
    }
  }

  /** Fails a command that is overdue. After a pause of the process, its timer may not have fired yet. */
  #isInTime(command: Command): boolean {
    if (this.#now() <= command.sinceMs + command.timeoutMs) return true;
    const message = `Cannot ${command.what()}: its deadline passed before this node could propose it`;
    this.#fail(command, new CarillonError("timeout", message, { retryable: true }));
    return false;
  }

  #send(route: Route, contacts: readonly Contact[], rooms: readonly number[], isBusy: boolean): void {
    const { orderer, pacer } = this.#options;
    const { groups } = route;
    const commands = take(route, rooms).filter((command) => this.#isInTime(command));
    if (commands.length === 0) return;
    // The header of a direct batch needs two groups.
    const isDirect = groups.length > 1 && contacts.every(({ delegate }) => delegate === orderer.origin);
    const { mono: sentMs, stamp: clock } = orderer.multiGroup.clock();
    const extra = Math.max(...commands.map(({ extra }) => extra));
    const needed = Math.max(...contacts.map((contact) => earliestAt(contact, sentMs, isDirect))) + extra;
    const rttMs = Math.max(...contacts.map(({ rttMs }) => rttMs));
    [route.sentMs, route.isDistant] = [sentMs, rttMs > tickMs];
    // Busy nodes aim at the start of a period, where a coordinator proposes their batches together. Some time is left for
    // queues on the link. Nearby groups would lose more time by that than they save.
    const queuedMs = route.isDistant
      ? Math.max(pacer.queuedMs, ...contacts.map(({ queuedMs }) => queuedMs))
      : 0;
    const period = periodOf(queuedMs);
    const isAligned = isBusy && needed > clock + tickMicros;
    const aim = isAligned
      ? Math.ceil((needed + Math.max(tickMicros / 2, period / 4)) / period) * period
      : needed;
    const dueMs = sentMs + 1.5 * rttMs + (extra + 3 * (period - tickMicros)) / 1_000 + 3 * queuedMs +
      orderingMs;
    const batch = { sentMs, dueMs, isDirect, left: commands.length, isMissed: false };
    route.inFlight.add(batch);
    const lanes = orderer.multiGroup.lanes();
    for (let from = 0; from < commands.length; from += lanes.width) {
      const run = commands.slice(from, from + lanes.width);
      const earliest = Math.max(aim, orderer.session.latest() + 1, route.newest + 1);
      const at = this.#timestamps.take(lanes, run.length, earliest, clock);
      route.newest = at + run.length - 1;
      this.#attempt(batch, run, at, contacts);
    }
  }

  /** Hands out the parts of commands whose timestamps are consecutive from `at` on. */
  #attempt(batch: Batch, commands: readonly Command[], at: Stamp, contacts: readonly Contact[]): void {
    const { orderer, courier } = this.#options;
    const { groups, service } = commands[0]!.route;
    const { sentMs, dueMs, isDirect } = batch;
    commands.forEach((command, index) => {
      assert(command.attempt === null, "Cannot begin an attempt: the command's last one may still commit");
      // Other replicas keep no results of a direct attempt, and would report it as missed.
      const open = new Map(
        isDirect ? [] : groups.map((
          group,
          at,
        ) => [group, { delegate: contacts[at]!.delegate!, sentMs, dueMs, queries: 0, hasVote: false }]),
      );
      command.attempt = { stamp: at + index, batch, open, prepared: [], ending: null, endedMs: Infinity };
      this.#sent.set(at + index, command);
    });
    const payloads = new Map(groups.map((group) => [group, commands.map(({ parts }) => parts.get(group)!)]));
    if (isDirect) {
      MARK: mark?.("commit: a direct attempt begins");
      return orderer.multiGroup.propose(
        { groups, at, hasCommitVotes: true, payloads },
        (error) => this.#onRefused(commands.filter(({ attempt }) => attempt?.batch === batch), error),
      );
    }
    MARK: mark?.("commit: a delegated attempt begins");
    const delegates = commands.some(({ prepares }) => prepares) &&
      { delegates: contacts.map(({ delegate }) => originNode(delegate!)) };
    groups.forEach((group, index) => {
      const part = {
        kind: "part",
        group,
        sentMs,
        service,
        groups,
        at,
        payloads: payloads.get(group)!,
        ...delegates,
        ...commands.some(({ elsewhere }) => elsewhere) &&
          { elsewhere: commands.map(({ elsewhere }) => elsewhere?.get(group) ?? null) },
      } as const;
      courier.send(contacts[index]!.delegate!, part);
    });
  }

  /** Queries the groups whose responses are overdue, and drops idle routes. */
  readonly #review = (): void => {
    this.#cancelReview = null;
    const now = this.#now();
    const waiting = new Set<Route>();
    for (const [stamp, command] of this.#sent) {
      const { route, attempt } = command;
      waiting.add(route);
      if (now - attempt!.endedMs >= causeMs && this.#conclude(command, attempt!)) continue;
      for (const [group, open] of attempt!.open) this.#queries.sendIfDue(route, stamp, group, open, now);
    }
    if (waiting.size === 0) this.#queries.clear();
    for (const [name, route] of this.#routes) {
      for (const batch of route.inFlight) if (now - batch.sentMs > flightMs) route.inFlight.delete(batch);
      if (route.queued.size === 0 && !waiting.has(route)) this.#routes.delete(name);
    }
    this.#flushSoon();
  };

  /** For an attempt that has ended without a response. Returns false if the missing votes may yet arrive. */
  #conclude(command: Command, { stamp, ending }: Attempt): boolean {
    const missing = this.#options.tally.missing(command.request, stamp);
    const outage = missing.map((group) => this.#contacts.outage(group, command.what)).find(Boolean);
    if (ending === "void" && (outage || !this.#options.tally.isRefused(command.request, stamp))) {
      MARK: mark?.("commit: a void attempt is repeated");
      for (const group of missing) this.#contacts.suspect(group);
      this.#queueAgain(command);
      return true;
    }
    if (!outage || ending === "result") return false;
    MARK: mark?.("commit: the results of a lost group are missing");
    if (ending === "abort") this.#fail(command, outage);
    else this.#options.tally.onLost(command.request, stamp, outage);
    return true;
  }

  #now(): Millis {
    return this.#options.orderer.multiGroup.clock().mono;
  }
}

/**
 * Removes and returns as many queued commands as fit into a batch, and into the room for each group. A large one goes
 * alone, since it may be refused.
 */
function take({ queued }: Route, rooms: readonly number[]): readonly Command[] {
  const taken: Command[] = [];
  const left = [...rooms];
  let bytes = 0;
  for (const command of queued) {
    let [index, fits] = [0, true];
    for (const { byteLength } of command.parts.values()) {
      bytes += byteLength;
      if ((left[index++]! -= byteLength) < 0) fits = false;
    }
    if (taken.length === batchCommands || taken.length > 0 && (!fits || bytes > batchBytes)) break;
    queued.delete(command);
    taken.push(command);
  }
  return taken;
}

function needsSpace({ parts }: Proposal): boolean {
  return ![...parts.values()].every(freesSpace);
}
