/**
 * Executes a replica's commands in conflict order. A multi-group command is parked until this group's log has its
 * decision, and so is every later command that conflicts with a parked one. All others execute immediately.
 *
 * What is parked, and when it is executed, depends only on the log. It is therefore replicated state, and all
 * replicas write the same data files and checkpoints. docs/design/protocol.md has the rules.
 */
import { assert } from "../../../core/assert.ts";
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { before, comparePositions, type Position, start } from "../../../core/position.ts";
import { Reader } from "../../memory/bytes.ts";
import { headerBytes, keyedBit, kvService, readKey } from "../command.ts";
import { badRequest, type Machine, type Memo } from "../machine.ts";
import type { Loader } from "../restore.ts";
import { replay } from "../idempotency/tables.ts";
import type { Items } from "../snapshot.ts";
import { CertainVotes } from "./certain_votes.ts";
import { type Claim, ClaimTable, nobody } from "./claims.ts";
import { readResolve } from "./command.ts";
import { Commits } from "./commits.ts";
import { fenced, KeyInUse, tooMany } from "./errors.ts";
import { Execution } from "./execution.ts";
import { Holders } from "./holders.ts";
import type { MultiGroupId, ParkingEvents, ParkingHost, ParkingLimits } from "./host.ts";
import { noEvents } from "./host.ts";
import { LateWrites } from "./late_writes.ts";
import { Speculation, willCommit } from "./speculation.ts";
import {
  type CommandId,
  heldBytesOf,
  isReadLock,
  link,
  nameOf,
  type Outcome,
  type Parked,
  readParked,
  type Taken,
  unlink,
  wake,
} from "./parked.ts";
import { repeatedVote } from "./repeated_vote.ts";
import { digestOf, parkingItems, parkingLoader } from "./snapshot.ts";
import { advanced } from "./stage.ts";
import { bypass, mayBeWithdrawn, noWithdrawals, Strays, type Withdrawals } from "./withdrawal.ts";

export type { MultiGroupId, ParkingEvents, ParkingLimits };

/** A reader asks about its lock within a round trip, and takes another if it has been forgotten. */
const readLocksKept = 4_096;

const resolved = { kind: "resolved" } as const;

export class Parking implements Machine {
  events: ParkingEvents = noEvents;
  withdrawals: Withdrawals = noWithdrawals;
  commits: Commits = new Commits();
  lateWrites: LateWrites = new LateWrites(start);
  readonly certainVotes: CertainVotes = new CertainVotes({
    claims: () => this.#claims,
    evaluate: (parked, pending) => this.#execution.certainVote(parked, pending),
    changed: (parked) => this.events.changed(parked),
  });
  readonly strays: Strays = new Strays(() => this.#host.machines, () => this.#claims);
  /** The position of the log's current command. */
  now: Position = start;
  heldBytes = 0;
  readonly #host: ParkingHost;
  readonly #execution: Execution;
  /** Those that are blocked or congested. Not replicated. */
  readonly #stalled = new Set<Parked>();
  /** By name, in the order of positions. */
  readonly #parked = new Map<string, Parked>();
  /** One for each major of a position, which is cheaper to look up than a name. Few commands share one. */
  readonly #byMajor = new Map<number, Parked>();
  #claims = new ClaimTable<Parked>();
  #holders = new Holders();
  /**
   * The load of commands at the head, and of those behind others. Each has its own limits, so that blocked keys
   * cannot crowd out the rest.
   */
  #loads = [{ commands: 0, bytes: 0 }, { commands: 0, bytes: 0 }];
  /** The names of the latest committed read locks. Not replicated. */
  readonly #readLocks = new Set<string>();
  readonly #reader = new Reader();
  readonly #speculation = new Speculation({
    evaluate: (parked, draft) => this.#execution.evaluate(parked, draft, this.#wantsVote(parked)),
    voted: (parked) => this.#voted(parked),
  });

  constructor(host: ParkingHost) {
    this.#host = host;
    this.#execution = new Execution(host, () => this.commits);
  }

  get isEmpty(): boolean {
    return this.#parked.size === 0;
  }

  /** Whether any parked command is blocked or congested. Only then can one cause the refusal of a request. */
  get hasStalls(): boolean {
    return this.#stalled.size > 0;
  }

  /** In the order of positions. */
  get all(): Iterable<Parked> {
    return this.#parked.values();
  }

  find(name: string): Parked | undefined {
    return this.#parked.get(name);
  }

  findById(id: CommandId): Parked | undefined {
    const parked = this.#byMajor.get(id.position.major);
    const isIt = parked?.origin === id.origin && comparePositions(parked.position, id.position) === 0;
    return isIt ? parked : this.#parked.get(nameOf(id));
  }

  /** Whether this group holds the read lock, or has held it until all groups had voted. */
  hasHeld(name: string): boolean {
    return this.#parked.has(name) || this.#readLocks.has(name);
  }

  holderOf(idempotencyKey: string): Parked | undefined {
    return this.#holders.ofKey(idempotencyKey);
  }

  conflicts(claims: readonly Claim[]): ReadonlySet<Parked> {
    return this.#claims.conflicts(claims);
  }

  touches(claim: Claim): boolean {
    return this.#parked.size > 0 && this.#claims.touches(claim);
  }

  /** The earliest parked command that writes part of the claim. */
  firstWriter(claim: Claim): Parked | undefined {
    if (!this.touches(claim)) return undefined;
    let first: Parked | undefined;
    for (const writer of this.#claims.writers(claim)) {
      if (first === undefined || comparePositions(writer.position, first.position) < 0) first = writer;
    }
    return first;
  }

  /**
   * The position up to which all writers of the claim (default: all commands) have executed. `taken`: the replica's
   * position.
   */
  executedUpTo(taken: Position, claim?: Claim): Position {
    const first = claim === undefined ? this.#parked.values().next().value : this.firstWriter(claim);
    return first === undefined ? taken : before(first.position);
  }

  /** What a command with this body would claim here. */
  claimsOf(
    service: number,
    position: Position,
    bytes: Uint8Array,
    bodyAt: number,
    isForSeveral = true,
    memo?: Memo,
  ): readonly Claim[] {
    return this.#claimsOf(service, position, this.#reader.reset(bytes, bodyAt), isForSeveral, memo);
  }

  /**
   * Receives the next command of the log if it has no participants. True if it shares neither data nor an idempotency
   * key with a parked one. The replica then applies it, and otherwise calls `take`.
   */
  passes(position: Position, bytes: Uint8Array, at: number, end: number, isShared: boolean): boolean {
    if (this.#parked.size === 0) return true;
    this.now = position;
    const reader = this.#reader.reset(bytes, at + headerBytes, end);
    if (bytes[at]! >= keyedBit) {
      const keyed = readKey(reader);
      if (keyed === null || this.holderOf(keyed.key) !== undefined) return false;
    }
    return this.conflicts(this.#claimsOf(bytes[at]! % keyedBit, position, reader, isShared)).size === 0;
  }

  /**
   * Receives the next command of the log, and keeps its bytes. Returns false if it need not wait and the replica should
   * apply it.
   */
  take(command: Omit<Taken, "outcome">): boolean {
    this.now = command.position;
    const parked = this.#read(command, null);
    const machine = this.#host.machines[parked?.service ?? -1];
    if (parked === null || !machine) return false;
    const earlier = parked.participants.length > 0 ? this.#supersede(parked) : null;
    const isTaken = this.#admit(parked, machine);
    // Released last, because the watches that this wakes must find the placeholder of the new command.
    if (earlier !== null) this.#release([earlier]);
    return isTaken;
  }

  #admit(parked: Parked, machine: Machine): boolean {
    const { machines, idempotency, limits } = this.#host;
    const { participants, keyed, position, isShared } = parked;
    const hasParticipants = participants.length > 0;
    const isRepeated = keyed !== null && idempotency.find(keyed, position).length > 0;
    // A move may have brought another group's part of the result, while this group's is still parked.
    if (keyed !== null && !isShared && this.holderOf(keyed.key) !== undefined) {
      return this.#refuse(parked, new KeyInUse());
    }
    if (isRepeated) {
      if (hasParticipants) this.#repeated(parked, machine);
      return hasParticipants;
    }
    const refusal = keyed && idempotency.refusal(keyed, position);
    if (refusal !== null) return this.#refuse(parked, refusal);
    const waitsFor = this.conflicts(parked.claims);
    if (!hasParticipants && waitsFor.size === 0) return false;
    const load = this.#loads[Math.min(waitsFor.size, 1)]!;
    if (!isShared && (load.commands >= limits.parkedCommands || load.bytes >= limits.parkedBytes)) {
      return this.#refuse(parked, tooMany(load.commands));
    }
    const fence = this.commits.fenceBefore(parked);
    if (fence !== undefined) return this.#refuse(parked, fenced(fence, this.#host.home));
    MARK: mark?.("commit: a command is parked behind another", waitsFor.size > 0);
    this.#add(parked, waitsFor);
    machines[kvService]?.hold?.(position, parked.claims, false);
    this.#speculation.advance([parked]);
    if (hasParticipants) this.events.changed(parked);
    if (waitsFor.size > 0) this.events.onConflict(parked);
    return true;
  }

  /** Votes on a command whose result depends on no earlier one. */
  voteNow(parked: Parked): void {
    if (parked.vote !== null || parked.outcome === "superseded") return;
    parked.vote = this.#execution.evaluate(parked, null, false);
    this.#voted(parked);
  }

  /** Records whether all groups vote yes. This changes no replicated state, but may allow more votes to be computed. */
  decide(parked: Parked, commits: boolean, isVoid: boolean): void {
    assert(parked.decision === null && parked.outcome === null, "Cannot decide a command twice");
    parked.decision = commits;
    parked.isVoid = isVoid;
    if (!commits) this.certainVotes.dismiss(parked);
    this.#speculation.advance([parked]);
  }

  /** Applies a `resolve` command. Decisions of commands that are not parked have been logged before. */
  apply(position: Position, reader: Reader): object | null {
    this.now = position;
    const resolve = readResolve(reader);
    if (resolve === null) return badRequest;
    if ("recovered" in resolve) return this.#onRecovered(resolve.recovered);
    const decided: Parked[] = [];
    let isMispredicted = false;
    for (const decision of resolve.decisions) {
      const parked = this.findById(decision);
      const { step } = decision;
      if (step.kind === "withdraw") {
        if (parked !== undefined && this.#mayWithdraw(parked)) this.#withdraw(parked, step.blockedBy);
        continue;
      }
      if (parked === undefined || parked.participants.length === 0 || parked.outcome !== null) continue;
      const next = advanced(parked.stage, step);
      if (next === parked.stage) continue;
      if (typeof next === "object") parked.stage = next;
      else {
        // A contradiction is possible only after a group has lost part of its log.
        isMispredicted ||= parked.decision === (next !== "commit") && !isReadLock(parked);
        parked.outcome = next;
        MARK: mark?.("commit: a decision is logged");
        decided.push(parked);
      }
      if (parked.prepares && this.#wantsVote(parked)) this.events.onStep(parked, this.#host.home);
      this.events.changed(parked);
    }
    // A command that conflicts with none is executed next, and needs no draft.
    if (isMispredicted) this.#speculation.restart([...this.all]);
    else {this.#speculation.advance(decided.filter(({ waitsFor, holdsBack }) =>
        waitsFor.size + holdsBack.size > 0
      ));}
    this.#release(decided);
    if (resolve.progress.length > 0) this.commits.advance(resolve.progress);
    if (resolve.fence !== undefined) this.commits.addFence(resolve.fence);
    return resolved;
  }

  get isBlank(): boolean {
    return this.#parked.size === 0 && this.commits.isEmpty;
  }

  snapshot(): Items {
    return parkingItems(this.all, this.commits);
  }

  /** The other machines must have their new state before this one finishes. */
  restore(position: Position): Loader {
    return parkingLoader(position, (parked, commits) => this.#replace(parked, commits, position));
  }

  clear(): void {
    this.#replace([], new Commits(), start);
  }

  digest(): string {
    return digestOf(this.snapshot());
  }

  /** A replica that merges a spanning group receives that group's recoveries too. */
  #onRecovered(group: GroupId): object {
    if (group !== this.#host.home) return resolved;
    this.commits.recoveredAt = this.now;
    for (const parked of this.all) {
      if (!parked.prepares || parked.outcome !== null) continue;
      MARK: mark?.("recovery: a group may have forgotten the steps of a command", true, group);
      parked.stage = { ...parked.stage, phase: "lost", without: [] };
      this.events.changed(parked);
    }
    return resolved;
  }

  #claimsOf(
    service: number,
    position: Position,
    body: Reader,
    isForSeveral: boolean,
    memo?: Memo,
  ): readonly Claim[] {
    const { machines } = this.#host;
    const claims = machines[service]?.claims?.(position, body, isForSeveral, memo) ?? [];
    return machines[kvService]?.revisions?.claims(position, claims) ?? claims;
  }

  /** Null if the idempotency key is malformed. */
  #read(taken: Omit<Taken, "outcome">, outcome: Outcome): Parked | null {
    const parked = readParked(taken, outcome, this.#reader);
    if (parked === null) return null;
    const { service, position, bytes, bodyAt, participants, isShared } = parked;
    const isForSeveral = participants.length > 0 || isShared;
    parked.claims = this.claimsOf(service, position, bytes, bodyAt, isForSeveral, parked);
    return parked;
  }

  #add(parked: Parked, waitsFor: ReadonlySet<Parked>): void {
    for (const earlier of waitsFor) {
      assert(
        comparePositions(earlier.position, parked.position) <= 0,
        "Cannot park a command: it would wait for a later one",
      );
      link(earlier, parked);
      // A read lock leaves without waiting for them, and must not spread their refusals over its range.
      if (isReadLock(parked)) continue;
      if (parked.blockedBy === null) this.block(parked, earlier.blockedBy);
      if (earlier.isCongested) this.congest(parked, true);
    }
    assert(!this.#parked.has(parked.name), "Cannot park a command twice");
    this.#parked.set(parked.name, parked);
    this.#byMajor.set(parked.position.major, parked);
    this.#claims.add(parked, parked.claims);
    this.#count(parked, 1);
    if (parked.outcome !== "superseded") this.#holders.add(parked);
  }

  #count(parked: Parked, sign: 1 | -1): void {
    const load = this.#loads[Math.min(parked.waitsFor.size, 1)]!;
    load.commands += sign;
    load.bytes += sign * parked.bytes.byteLength;
    this.heldBytes += sign * heldBytesOf(parked);
  }

  /** A retry shows that the earlier attempt is void. Returns that attempt, if it is parked. */
  #supersede(retry: Parked): Parked | null {
    const earlier = this.#holders.ofRequest(retry);
    if (earlier === undefined || earlier.outcome === "commit") return null;
    MARK: mark?.("commit: a retry supersedes a parked attempt");
    earlier.outcome = "superseded";
    this.#holders.remove(earlier);
    this.events.changed(earlier);
    this.#speculation.advance([earlier]);
    return earlier;
  }

  /** The idempotency key has been used: this group votes no, and reports the result of the first request. */
  #repeated(command: Parked, machine: Machine): void {
    const { keyed, position } = command;
    machine.abort?.(position);
    this.events.changed(command);
    if (!this.#wantsVote(command)) return;
    const reply = replay(keyed!, this.#host.idempotency.find(keyed!, position), machine);
    this.events.onCommitVote(command, repeatedVote(this.#host.home, command, reply));
  }

  /** Rejects a command without parking it or using its idempotency key. */
  #refuse(command: Parked, error: CarillonError): true {
    const { position, request, participants, origin, service } = command;
    if (participants.length > 0) {
      this.#host.machines[service]!.abort?.(position);
      this.events.changed(command);
    } else this.#host.machines[service]!.passOver?.(position);
    if (this.#wantsVote(command)) {
      this.events.onCommitVote(command, { group: this.#host.home, position, isYes: false, error });
    } else if (this.#host.isOurs(origin)) this.#host.answer(request, error);
    return true;
  }

  #wantsVote({ participants, origin, isDelegated }: Parked): boolean {
    return isDelegated || participants.length > 0 && this.#host.isOurs(origin);
  }

  #voted(parked: Parked): void {
    const { position, certainVote } = parked;
    const { isYes, result, reads } = parked.vote!;
    assert(isYes === (certainVote?.isYes ?? isYes), "Cannot change a commit vote that was certain");
    if (!isYes) this.certainVotes.dismiss(parked);
    this.events.changed(parked);
    if (!this.#wantsVote(parked)) return;
    this.events.onCommitVote(parked, {
      group: this.#host.home,
      position,
      isYes,
      reply: { position, result },
      reads,
    });
  }

  /** Executes or aborts the candidates that are ready, and then the commands they were blocking, earliest first. */
  #release(candidates: readonly Parked[]): void {
    const open = candidates.toSorted((a, b) => comparePositions(b.position, a.position));
    for (let parked = open.pop(); parked !== undefined; parked = open.pop()) {
      if (parked.outcome !== null && isReadLock(parked) && this.#parked.has(parked.name)) {
        this.#unlock(parked);
      }
      if (parked.waitsFor.size > 0 || !this.#parked.has(parked.name)) continue;
      const act = this.#execution.actionOf(parked);
      if (act === null) continue;
      const freed = this.#leave(parked, act);
      for (const later of freed) {
        const at = open.findLastIndex((other) => comparePositions(other.position, later.position) > 0);
        open.splice(at + 1, 0, later);
      }
    }
  }

  #moveToHead(parked: Parked): void {
    this.#count(parked, -1);
    for (const earlier of parked.waitsFor) unlink(earlier, parked);
    this.#count(parked, 1);
  }

  #mayWithdraw(parked: Parked): boolean {
    return mayBeWithdrawn(parked) || this.strays.has(parked);
  }

  #withdraw(parked: Parked, blockedBy: readonly GroupId[]): void {
    MARK: mark?.("commit: a wide command is withdrawn");
    // A part on moved data may have voted no, and the other groups must still find that vote.
    const hasVote = parked.participants.length > 0 && !mayBeWithdrawn(parked);
    if (hasVote && !parked.prepares) parked.outcome ??= "abort";
    bypass(parked, this.all);
    this.#moveToHead(parked);
    const freed = this.#leave(parked, () => {});
    this.#refuse(parked, this.withdrawals.errorOf(parked, blockedBy));
    this.#release(freed);
  }

  /** Moves a decided read lock to the head. Behind a blocked command, it would block its whole range. */
  #unlock(lock: Parked): void {
    this.#moveToHead(lock);
    // Its reader may still wait for the vote.
    this.#speculation.advance([lock]);
    if (lock.outcome === "commit") this.#readLocks.add(lock.name);
    if (this.#readLocks.size > readLocksKept) this.#readLocks.delete(this.#readLocks.values().next().value!);
  }

  /** Returns the commands that are at the head now. */
  #leave(parked: Parked, act: () => void): readonly Parked[] {
    assert(
      parked.waitsFor.size === 0,
      "Cannot execute a parked command: an earlier one that it conflicts with is still parked",
    );
    const kv = this.#host.machines[kvService];
    const isMispredicted = parked.isSpeculated && parked.outcome === "commit" && willCommit(parked) !== true;
    if (kv?.release === undefined) act();
    else kv.release(parked.position, parked.claims, act);
    this.#parked.delete(parked.name);
    this.#byMajor.delete(parked.position.major);
    this.#stalled.delete(parked);
    if (parked.participants.length === 0 || parked.outcome === "commit") {
      this.lateWrites.add(parked, this.now);
    }
    // Other groups must not take this one for absent: they would not keep a refusal that the caller has received.
    if (parked.outcome === "abort" && parked.keyed !== null) this.#execution.keepDecision(parked, true);
    this.#claims.remove(parked, parked.claims);
    this.#count(parked, -1);
    this.#holders.remove(parked);
    this.#speculation.forget(parked);
    this.certainVotes.dismiss(parked);
    const freed: Parked[] = [];
    const { holdsBack } = parked;
    parked.holdsBack = nobody;
    for (const later of holdsBack) {
      this.#count(later, -1);
      assert(later.waitsFor.has(parked), "Cannot release a command that did not wait for this one");
      unlink(parked, later);
      this.#count(later, 1);
      if (later.waitsFor.size > 0) continue;
      this.block(later, null);
      freed.push(later);
    }
    assert(
      this.#parked.size === this.#loads[0]!.commands + this.#loads[1]!.commands,
      "Cannot keep the limit of parked commands: they are miscounted",
    );
    kv?.released?.(parked.claims, false);
    if (parked.participants.length > 0) this.events.changed(parked);
    wake(parked, "left", this.#host);
    if (isMispredicted) this.#speculation.restart([...this.all]);
    else if (holdsBack.size > 0) this.#speculation.advance(holdsBack);
    return freed;
  }

  #replace(taken: readonly Taken[], commits: Commits, position: Position): void {
    const before = [...this.all];
    this.#parked.clear();
    this.#byMajor.clear();
    this.#stalled.clear();
    this.#holders = new Holders();
    this.#claims = new ClaimTable();
    this.#loads = [{ commands: 0, bytes: 0 }, { commands: 0, bytes: 0 }];
    this.heldBytes = 0;
    this.commits = commits;
    this.lateWrites = new LateWrites(position);
    this.now = position;
    for (const one of taken) {
      const parked = this.#read(one, one.outcome);
      assert(parked !== null && !!this.#host.machines[parked.service], "Cannot restore a parked command");
      MARK: mark?.("commit: a parked command is restored from a checkpoint", true, this.#host.home);
      this.#add(parked, this.#claims.conflicts(parked.claims));
    }
    for (const { position, claims } of this.all) {
      this.#host.machines[kvService]?.hold?.(position, claims, true);
    }
    this.#speculation.restart([...this.all]);
    for (const parked of [...before, ...this.all]) {
      if (parked.participants.length > 0) this.events.changed(parked);
    }
    this.#host.machines[kvService]?.released?.(before.flatMap(({ claims }) => claims), true);
    for (const parked of before) wake(parked, "replaced", this.#host);
  }

  /** Marks the command as blocked by these groups, or as no longer blocked (null). */
  block(parked: Parked, groups: readonly GroupId[] | null): void {
    const { home } = this.#host;
    if (groups && this.#mayWithdraw(parked) && this.withdrawals.request(home, parked, groups)) return;
    const isNew = parked.blockedBy === null && groups !== null;
    MARK: mark?.("commit: blocked by an unreachable group", isNew, home);
    parked.blockedBy = groups;
    this.#noteStall(parked);
    if (isNew) wake(parked, "blocked", this.#host);
  }

  congest(parked: Parked, isCongested: boolean): void {
    parked.isCongested = isCongested;
    this.#noteStall(parked);
  }

  #noteStall(parked: Parked): void {
    if (parked.blockedBy !== null || parked.isCongested) this.#stalled.add(parked);
    else this.#stalled.delete(parked);
  }
}
