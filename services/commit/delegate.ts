/**
 * A replica's side of a delegated command: proposes its group's part, and tells the entry node the group's vote, or that
 * there will be none. The entry node repeats a command after `missed`, so that must be certain.
 */
import { assert } from "../../core/assert.ts";
import type { Miss } from "../../core/effects.ts";
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId, Origin, Stamp } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { comparePositions } from "../../core/position.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import { multicastService } from "../machines/command.ts";
import { type GroupVote, nameOf } from "../machines/parking/parked.ts";
import type { MultiGroupId, Parking } from "../machines/parking/parking.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import type { Replicas } from "../replica/replicas.ts";
import type { Requests } from "../replica/requests.ts";
import type { Resolver } from "./resolver.ts";
import type { Courier } from "./courier.ts";
import { failureOf, type GroupState, type Logged, positionOf, type Request } from "./notes.ts";
import type { Pacer } from "./pacer.ts";
import { type Result, Results } from "./results.ts";

export interface DelegateOptions {
  readonly orderer: Orderer;
  readonly courier: Courier;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly requests: Pick<Requests, "closed">;
  readonly replicas: Pick<Replicas, "replicaOf">;
  readonly resolver: Pick<Resolver, "announceAbsent" | "onPart">;
  readonly pacer: Pick<Pacer, "queuedMs">;
  /**
   * Why a part must not be ordered in the replica's group; null if it may. With a promise this attempt is not ordered, and
   * the entry node makes another unless the promise gives an error.
   */
  readonly refusal: (
    replica: Replica,
    part: Uint8Array,
    command: Pick<MultiGroupId, "position" | "origin">,
    /** What the command changes in the region's other groups, if the entry node has asked them. */
    elsewhere: unknown,
  ) => CarillonError | Promise<CarillonError | undefined> | null;
}

/** Takes the place of a refused command, so that the others of its batch keep their timestamps. Replicas skip it. */
const placeholder = new Uint8Array(0);
/** Larger results are announced, so that the entry node does not ask for them again while they are in transit. */
const announcedBytesMin = 64 << 10;

export class Delegate {
  readonly #options: DelegateOptions;
  readonly #results: Results;

  constructor(options: DelegateOptions) {
    this.#options = options;
    this.#results = new Results(options.after);
    options.orderer.multiGroup.onMiss((miss) => this.#onMiss(miss));
  }

  close(): void {
    this.#results.close();
  }

  stateOf(group: GroupId): GroupState {
    const { orderer, orderer: { topology, self }, requests } = this.#options;
    if (!hasGroup(topology, group) || this.#healthy(group, multicastService) === undefined) {
      return { timing: null, missing: [] };
    }
    const { learners, proposers } = groupById(topology, group);
    const isAble = learners.includes(self) && proposers.includes(self) && !requests.closed &&
      !orderer.isLeftBehind(group) && orderer.laggingGroups()?.has(group) !== true;
    const timing = isAble ? orderer.multiGroup.timing(group) : null;
    const missing = timing === null ? orderer.outage(group)?.missing ?? [] : [];
    return { timing, missing, queuedMs: this.#options.pacer.queuedMs };
  }

  receive(from: Origin, request: Request): void {
    const { group } = request;
    if (request.kind === "query") return this.#onQuery(from, request);
    const state = this.stateOf(group);
    // The entry node's estimate is good while its parts arrive in time, and its probes keep it fresh.
    const needsState = request.kind === "probe" ||
      request.at < (state.timing?.earliest ?? Infinity) && !this.#isCopy(from, request);
    if (needsState) {
      this.#options.courier.send(from, { kind: "state", group, sentMs: request.sentMs, ...state });
    }
    if (request.kind === "part") this.#onPart(from, request, state);
  }

  /** A replica of this node has voted on a delegated command. */
  onCommitVote(command: MultiGroupId, vote: GroupVote): void {
    const result = this.#results.of(this.#options.replicas.replicaOf(vote.group, command.service)!, command);
    this.#results.record(result, vote);
    const isRefused = result.isProposedHere && result.replica.parking.find(command.name) === undefined;
    if (isRefused) this.#options.resolver.announceAbsent(vote.group, command);
    this.#sendVote(result);
    void vote.loaded?.then((loaded) => this.#sendVote(Object.assign(result, { vote: loaded })));
  }

  /** `isExpected`: it is the outcome that follows from all groups' being prepared, which they report themselves. */
  onLogged(command: MultiGroupId, group: GroupId, step: Logged, isExpected: boolean): void {
    const result = this.#results.of(this.#options.replicas.replicaOf(group, command.service)!, command);
    if (result.logged === step) return;
    result.logged = step;
    if (result.isAsked && !isExpected) this.#sendLogged(result);
  }

  /** A copy that the network has delayed says nothing about the distance. */
  #isCopy(origin: Origin, { group, groups, at }: Request & { readonly kind: "part" }): boolean {
    return this.#results.find(group, { position: positionOf(at, groups), origin })?.isProposedHere === true;
  }

  #onPart(from: Origin, part: Request & { readonly kind: "part" }, { timing }: GroupState): void {
    const { orderer, refusal } = this.#options;
    const { group, groups, service, at } = part;
    const replica = this.#healthy(group, service);
    if (replica === undefined) return;
    const results = part.payloads.map((_, index) => this.#resultOf(replica, from, part, at + index));
    // The entry node sends a part once, to one incarnation. But the network may duplicate it, and then a refusal would
    // say nothing about the other copy.
    const isFirst = results.every((result) => !result.isProposedHere && this.#results.isMissed(result));
    MARK: mark?.("commit: a part arrives twice or after its result", !isFirst, group);
    if (!isFirst) return this.#awaitPosition(results);
    for (const result of results) {
      result.isProposedHere = true;
      result.late = Math.max(0, (timing?.earliest ?? 0) - at);
      if (part.delegates !== undefined) this.#options.resolver.onPart(result.command, part.delegates);
    }
    if (timing === null) return results.forEach((result) => this.#sendMissed(result));
    const payloads = part.payloads.map((payload, index) => {
      const error = refusal(replica, payload, results[index]!.command, part.elsewhere?.[index]);
      if (error instanceof Promise) {
        error.then((found) => this.#options.requests.closed || this.#sendMissed(results[index]!, found))
          .catch((unexpected) => orderer.report(unexpected));
      } else if (error !== null) this.#sendMissed(results[index]!, error);
      return error === null ? payload : placeholder;
    });
    if (payloads.every((payload) => payload === placeholder)) return;
    const attempt = {
      groups,
      at,
      hasCommitVotes: true as const,
      delegatedBy: from,
      payloads: new Map([[group, payloads]]),
    };
    MARK: mark?.("commit: a delegate proposes its part", true, group);
    orderer.multiGroup.propose(attempt, (error) => {
      // These are about this node, so another delegate may succeed.
      const isOwn = error.code === "closed" || error.code === "joining";
      for (const result of results) this.#sendMissed(result, isOwn ? undefined : error);
    });
  }

  /** The group has logged a part of this node with a later timestamp. */
  #onMiss({ group, at, count, late, delegated }: Miss): void {
    if (delegated === undefined) return;
    const results: Result[] = [];
    for (let stamp = at; stamp < at + count; stamp++) {
      const position = positionOf(stamp, delegated.groups);
      const result = this.#results.find(group, { position, origin: delegated.by });
      if (result === undefined) continue;
      result.late = Math.max(result.late, late);
      results.push(result);
    }
    if (results.length > 0) this.#awaitPosition(results);
  }

  #onQuery(from: Origin, query: Request & { readonly kind: "query" }): void {
    const replica = this.#healthy(query.group, query.service);
    if (replica === undefined) return;
    const result = this.#resultOf(replica, from, query, query.stamp);
    this.#sendLogged(result);
    if (query.hasVote) result.asker = null;
    else if (result.vote !== null) this.#sendVote(result);
    // A wait in a group without a coordinator would only keep heartbeats frequent.
    else if (this.#options.orderer.multiGroup.timing(query.group) !== null) this.#awaitPosition([result]);
  }

  #resultOf(
    replica: Replica,
    origin: Origin,
    { service, groups }: Request & { readonly kind: "part" | "query" },
    stamp: Stamp,
  ): Result {
    const id = { position: positionOf(stamp, groups), origin };
    const result = this.#results.of(replica, { ...id, name: nameOf(id), service, participants: groups });
    [result.asker, result.isAsked] = [origin, true];
    return result;
  }

  /**
   * Reports the commands that the replica passes without receiving them. `results` are in the order of positions. The wait
   * makes the group's heartbeats frequent, so it is only for parts that are missed or overdue.
   */
  #awaitPosition(results: readonly Result[]): void {
    const last = results.at(-1)!;
    const { replica, command: { position, service } } = last;
    const passed = (): void => {
      last.cancel = null;
      if (this.#healthy(replica.home, service) !== replica) return;
      for (const result of results) {
        // A result that has been dropped meanwhile has not received the vote.
        const isKept = this.#results.find(replica.home, result.command) === result;
        if (isKept && this.#results.isMissed(result)) this.#sendMissed(result);
      }
    };
    if (comparePositions(replica.applied, position) >= 0) passed();
    else last.cancel ??= replica.confirm([], passed, position);
  }

  #sendMissed(result: Result, error?: CarillonError): void {
    const { replica: { home: group }, command, asker, late } = result;
    if (asker === null) return;
    assert(result.vote === null, "Cannot report a miss: the group has cast its commit vote");
    MARK: mark?.("commit: a delegate reports a miss", true, group);
    result.asker = null;
    const failure = error && { failure: failureOf(error) };
    this.#options.courier.send(asker, {
      kind: "missed",
      group,
      stamp: command.position.major,
      late,
      ...failure,
    });
    // The other groups would hold the command's keys until they have asked.
    this.#options.resolver.announceAbsent(group, command);
  }

  /** A replica that has restarted has only what its state shows. */
  #sendLogged({ replica: { home: group, parking }, command, logged }: Result): void {
    const step = logged ?? loggedIn(parking, command.name);
    if (step === null) return;
    this.#options.courier.send(command.origin, {
      kind: "logged",
      group,
      step,
      stamps: [command.position.major],
    });
  }

  #sendVote(result: Result): void {
    const { courier, orderer } = this.#options;
    const { asker } = result;
    if (asker === null || result.vote!.loaded) return;
    result.asker = null;
    const { group, position: { major: stamp }, isYes, reply, reads, error, conflictMs } = result.vote!;
    assert(!isYes || reply !== undefined, "Cannot send a commit vote: a yes has no result");
    MARK: mark?.("commit: a delegate sends its vote", true, group);
    const vote = { kind: "vote", group, stamp, isYes, reads, conflictMs } as const;
    if (reply === undefined) return courier.send(asker, { ...vote, failure: failureOf(error!) });
    if (reads === undefined || asker === orderer.origin) return courier.send(asker, { ...vote, reply });
    if (reads.bytes >= announcedBytesMin) {
      courier.send(asker, { kind: "sending", group, stamp, bytes: reads.bytes });
    }
    // If this replica cannot read the values, the entry node asks another.
    loaded(reply.result).then(
      (result) => courier.send(asker, { ...vote, reply: { ...reply, result } }),
      (error) => orderer.report(error),
    );
  }

  #healthy(group: GroupId, service: number): Replica | undefined {
    const replica = this.#options.replicas.replicaOf(group, service);
    return replica?.isHealthy ? replica : undefined;
  }
}

/** Null if the group has neither prepared nor ended the command, or does not remember it. */
export function loggedIn(parking: Parking, name: string): Logged | null {
  const parked = parking.find(name);
  if (parked === undefined) {
    const kept = parking.commits.get(name);
    return kept === undefined ? null : kept.isAbort ? "abort" : "commit";
  }
  if (!parked.prepares || parked.outcome === null && parked.stage.result === null) return null;
  return parked.outcome === "superseded" ? "void" : parked.outcome ?? "prepared";
}

/** A transaction's result, once the values that it reads have come from the disk. */
async function loaded(result: object): Promise<object> {
  const { done } = result as { readonly done: readonly object[] };
  const load = async (operation: object): Promise<object> =>
    Object.fromEntries(
      await Promise.all(Object.entries(operation).map(async ([name, value]) => [name, await value])),
    );
  return { ...result, done: await Promise.all(done.map(load)) };
}
