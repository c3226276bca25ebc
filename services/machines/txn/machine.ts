/**
 * Applies one group's part of each transaction: its keys, and the logs in the same replica. All changes get the
 * transaction's position.
 */
import type { GroupId, Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { deadlineAfter } from "../kv/deadlines.ts";
import { counterKey } from "../kv/etcd_layout.ts";
import type { KvMachine, KvPage } from "../kv/machine.ts";
import type { Stored } from "../kv/outcome.ts";
import type { LogMachine } from "../log/machine.ts";
import { binaryBytes, type Reader } from "../../memory/bytes.ts";
import type { Content } from "../../memory/content.ts";
import { Hash } from "../../memory/hash.ts";
import { textBinary } from "../../memory/text.ts";
import type { MulticastMachine } from "../multicast/machine.ts";
import { RepeatedPositions } from "../multicast/repeats.ts";
import type { Claim } from "../parking/claims.ts";
import type { CertainVote, CommitVote, Draft, PendingWrites } from "../parking/parked.ts";
import { type BadRequest, badRequest, type Machine, type Memo, type Outcomes } from "../machine.ts";
import type { QueueMachine } from "../queue/machine.ts";
import type { Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import { type Operation, type Operations, type RangePart, readTxn } from "./command.ts";
import { type Current, passesAfter } from "./certain_vote.ts";
import { asHead, asNumber, type Computed, Counters, numberContent, readTrimCounters } from "./counters.ts";
import { EtcdOperations } from "./etcd.ts";
import { endJob, holdsJob, readsWaitingJobs, settled } from "./jobs.ts";
import { isOnLog } from "./kinds.ts";
import { combine, combineRounding } from "./numbers.ts";
import { coversRange, failedRange, isOutOfBounds, movedKey } from "./ranges.ts";
import { counterBytesMax, isRead, ReadBudget, readLimitOf } from "./reads.ts";
import { claimsOf, type Counted, countedDone, draftedIn, dryRun, handled } from "./dry_run.ts";
import { TxnItems, TxnLoader } from "./snapshot.ts";
import { headOf, type KnownHead, rules } from "./updates.ts";
import type { Failed, Rejection, TxnDecider } from "./decision.ts";

/** The result of one operation. Reads may have to wait for the disk. */
export type Done =
  & { readonly number: number }
  & (
    | { readonly kind: "put" }
    | { readonly kind: "settled" }
    | { readonly kind: "multicast" }
    | { readonly kind: "delete"; readonly existed: boolean }
    | { readonly kind: "erase"; readonly deleted: number; readonly part?: RangePart }
    | { readonly kind: "number"; readonly value: number; readonly deadline?: Micros }
    | { readonly kind: "append"; readonly offset: number }
    | { readonly kind: "get"; readonly entry: Stored | Promise<Stored> | null }
    | { readonly kind: "list"; readonly page: KvPage | Promise<KvPage> }
  );

export type TxnResult =
  /** `unread`: the reads were left out, because they exceed this node's limit. */
  | { readonly kind: "done"; readonly done: readonly Done[]; readonly unread?: true }
  | Rejection
  /** This replica must install a checkpoint first. */
  | { readonly kind: "unknown" }
  | BadRequest;

/** A parsed transaction, as one group sees it. */
interface Part {
  /** Empty if the command is malformed. */
  readonly own: readonly Operation[];
  /** One for each of `own`, unless etcd's operations are among them. */
  readonly claims: readonly Claim[];
  /** See `readLimitOf`. */
  readonly bytesMax: number | null;
  readonly isValid: boolean;
}

interface Claimed {
  readonly position: Position;
  readonly bytes: Uint8Array;
  readonly operations: Operations | null;
}

/** A larger command is parsed again each time, because its parsed values would double the memory of parked commands. */
const memoBytesMax = 2 << 10;

export class TxnMachine implements Machine {
  readonly outcomes: Outcomes = txnOutcomes;
  /** Called when a transaction's outcome can only be learned from a checkpoint. */
  onUnknown: () => void = () => {};
  readonly #home: GroupId;
  readonly kv: KvMachine;
  readonly etcd: EtcdOperations;
  /** Null if the logs of the group are in another replica. */
  readonly #logs: LogMachine | null;
  readonly #queues: QueueMachine | null;
  readonly #messages: MulticastMachine | undefined;
  readonly #decider: TxnDecider;
  /** Multi-group transactions that had no effect. */
  readonly refused: RepeatedPositions;
  readonly #readBytesMax: number;
  #counters = new Counters();
  #isBlank = true;
  /** While anything is parked, a command's claims are computed right before it is applied. It is still parsed only once. */
  #claimed: Claimed | null = null;

  constructor(options: {
    readonly home: GroupId;
    readonly kv: KvMachine;
    readonly logs: LogMachine | null;
    /** Those of `logs`. */
    readonly queues?: QueueMachine | null;
    readonly messages?: MulticastMachine;
    readonly decider: TxnDecider;
    readonly refusedMax: number;
    /** For transactions that have no limit of their own. It changes no state, so nodes may differ in it. */
    readonly readBytesMax: number;
  }) {
    this.#home = options.home;
    this.kv = options.kv;
    this.etcd = new EtcdOperations(options.kv, () => this.#counters);
    this.#logs = options.logs;
    this.#queues = options.queues ?? null;
    this.#messages = options.messages;
    this.#decider = options.decider;
    this.#readBytesMax = options.readBytesMax;
    this.refused = new RepeatedPositions(options.refusedMax);
  }

  get counters(): Pick<Counters, "size" | "heldBytes"> {
    return this.#counters;
  }

  apply(position: Position, reader: Reader, reply: boolean, isOurs: boolean = reply): TxnResult {
    const kept = readTrimCounters(reader);
    if (kept !== null) {
      this.#counters.trim(kept, this.kv.isHeld);
      return { kind: "done", done: [] };
    }
    const claimed = this.#claimed;
    this.#claimed = null;
    const isParsed = claimed?.position === position && claimed.bytes === reader.bytes;
    const operations = isParsed ? claimed.operations : readTxn(reader, position);
    if (operations === null) return badRequest;
    this.#isBlank = false;
    const decision = this.#decider.of(position, operations, this.#home);
    if (decision === "unknown") {
      this.onUnknown();
      return { kind: "unknown" };
    }
    const own = operations.filter(({ group }) => group === this.#home);
    if (decision !== null) {
      if (own.length < operations.length) this.refused.add(position);
      return decision;
    }
    const wantsReads = isOurs && own.some(isRead);
    const doesRead = wantsReads &&
      (readLimitOf(operations) !== null || this.#decider.readsFit(operations, this.#readBytesMax));
    const done = this.#doAll(position, own, doesRead);
    this.kv.publish();
    return wantsReads && !doesRead ? { kind: "done", done, unread: true } : { kind: "done", done };
  }

  passOver(position: Position): void {
    this.#isBlank = false;
    this.refused.add(position);
  }

  claims(position: Position, reader: Reader, _isForSeveral: boolean, memo?: Memo): readonly Claim[] {
    return this.#part(position, reader, memo).claims;
  }

  commitVote(
    position: Position,
    reader: Reader,
    draft: Draft | null,
    loadsValues: boolean,
    memo?: Memo,
  ): CommitVote | null {
    const { own, claims, bytesMax, isValid } = this.#part(position, reader, memo);
    // etcd's operations are for one group, and need no vote.
    if (!isValid || own.some(({ kind }) => kind === "etcd")) return null;
    // A draft has neither values, nor ranges, nor etcd's revision.
    if (draft !== null && own.some((one) => isRead(one) || coversRange(one) || one.key === counterKey)) {
      return null;
    }
    if (draft !== null && own.some(readsWaitingJobs)) return null;
    const rejection = this.validate(position, own, draft);
    if (rejection !== null) return { isYes: false, result: rejection };
    const budget = new ReadBudget(bytesMax ?? this.#readBytesMax);
    const fits = budget.spend(this.kv, own, memo?.prepares);
    if (!fits && bytesMax !== null) return { isYes: false, result: { kind: "too-large" } };
    const { done, changes, erased } = dryRun(position, own, claims, {
      kv: this.kv,
      draft,
      loadsValues: loadsValues && fits,
      countedBy: (operation) => this.#number(position, operation, draft) as Counted,
      updatedBy: (operation) => this.#updated(operation, draft) as Content,
      nextOf: (log) => this.#logs!.nextIn(draft, log),
      isWaiting: (log, id) => this.#queues!.jobs(log).isCancellable(id, position.major),
    });
    const result: TxnResult = fits ? { kind: "done", done } : { kind: "done", done, unread: true };
    if (bytesMax === null) return { isYes: true, result, changes, erased };
    return { isYes: true, result, changes, erased, reads: { ...budget.spent, bytesMax } };
  }

  certainVote(
    position: Position,
    reader: Reader,
    pending: readonly (PendingWrites | null)[],
    memo?: Memo,
  ): CertainVote | null {
    const { own, bytesMax } = this.#part(position, reader, memo);
    const rejection = this.validate(position, own);
    if (own.length === 0) return null;
    if (bytesMax === null && rejection === null && pending.every((one) => one === null)) {
      return { isYes: true };
    }
    const rejectionOf = (operation: Operation) => rejection && this.validate(position, [operation])?.kind;
    const current: Current = {
      isElsewhere: (operation) => rejectionOf(operation) === "moved" || rejectionOf(operation) === "gone",
      passes: (operation) => !rejectionOf(operation),
      versionOf: (key) => this.kv.versionOf(key),
      isChargedAsCounter: (key) =>
        memo?.prepares === true &&
        (this.kv.sizes({ from: key, to: `${key}\0` }, 1)[0]?.[1] ?? 0) <= counterBytesMax,
      numberOf: (operation) => {
        const version = this.kv.versionOf(operation.key);
        return version === null ? 0 : this.#numberAt(version, operation);
      },
    };
    const passes = own.map((operation, index) => {
      const writes = pending[index]!;
      if (writes !== null) return passesAfter(writes, operation, own.slice(0, index), current);
      return !rejectionOf(operation);
    });
    if (passes.includes(false)) return { isYes: false };
    if (passes.includes(null)) return null;
    if (bytesMax === null) return { isYes: true };
    const budget = new ReadBudget(bytesMax);
    return budget.spend(this.kv, own, memo?.prepares)
      ? { isYes: true, reads: { ...budget.spent, bytesMax } }
      : { isYes: false };
  }

  commit(position: Position, reader: Reader, memo?: Memo): TxnResult {
    this.#isBlank = false;
    return { kind: "done", done: this.#doAll(position, this.#part(position, reader, memo).own, false) };
  }

  #part(position: Position, reader: Reader, memo: Memo | undefined): Part {
    if (memo?.parsed) return memo.parsed as Part;
    const isSmall = reader.left <= memoBytesMax;
    const operations = readTxn(reader, position);
    if (memo === undefined) this.#claimed = { position, bytes: reader.bytes, operations };
    const own = operations?.filter(({ group }) => group === this.#home) ?? [];
    const claims = claimsOf(own);
    const part = {
      own,
      claims: operations?.hasRangeElsewhere
        ? claims.map((claim) => ({ ...claim, holdsRange: true }))
        : claims,
      bytesMax: readLimitOf(operations ?? []),
      isValid: operations !== null,
    };
    if (memo !== undefined && isSmall) memo.parsed = part;
    return part;
  }

  /** The outcome of a multi-group transaction that this replica has passed. */
  recall(position: Position): "done" | "refused" | "forgotten" {
    if (this.refused.has(position)) return "refused";
    return this.refused.isForgotten(position) ? "forgotten" : "done";
  }

  /** Validates this group's operations against the current state, or against a draft. Null if they can be applied. */
  validate(
    position: Position,
    operations: readonly Operation[],
    draft: Draft | null = null,
  ): Rejection | null {
    const failed: Failed[] = [];
    let rejection: Rejection | null = null;
    for (const operation of operations) {
      const { kind, key, number } = operation;
      if (isOnLog(operation)) {
        const refusal = this.#logs === null ? { kind: "gone" } as const : this.#logs.refusal(key);
        if (refusal !== null) return refusal;
        if (kind === "done" && !holdsJob(this.#queues!, position, operation, draft)) {
          failed.push({ check: number, version: null });
        }
        continue;
      }
      if (movedKey(this.kv, operation) !== null || isOutOfBounds(operation)) return { kind: "moved" };
      const changed = kind === "unchanged" ? failedRange(this.kv, operation) : null;
      if (changed !== null) failed.push(changed);
      if (kind === "number") {
        const counted = this.#number(position, operation, draft);
        if (counted === "stale") rejection ??= { kind: counted };
        else if (counted === "inexact") rejection ??= { kind: counted, number };
      }
      if (kind === "update") {
        const content = this.#updated(operation, draft);
        if (content === "stale") rejection ??= { kind: content };
        else if (content === "unfit") rejection ??= { kind: content, number };
      }
      if (kind === "etcd") {
        const refusal = this.etcd.validate(operation);
        if (refusal === "stale") rejection ??= { kind: refusal };
        else if (refusal === "refused") failed.push({ check: number, version: null });
      }
      if (kind !== "check") continue;
      const { version } = draftedIn(this.kv, draft, key);
      if (!isSame(version, operation.version)) failed.push({ check: number, version });
    }
    return failed.length > 0 ? { kind: "refused", failed } : rejection;
  }

  snapshot(): Items {
    return new TxnItems(this.refused, this.#counters);
  }

  restore(position: Position): Loader {
    return new TxnLoader(position, this.refused, (counters) => {
      this.#counters = new Counters(counters);
      this.#isBlank = false;
    });
  }

  clear(): void {
    this.refused.clear();
    this.#counters = new Counters();
    this.#isBlank = true;
  }

  get isBlank(): boolean {
    return this.#isBlank;
  }

  digest(): string {
    const hash = new Hash();
    this.refused.addTo(hash);
    this.#counters.addTo(hash);
    return hash.digest();
  }

  #doAll(position: Position, operations: readonly Operation[], doesRead: boolean): Done[] {
    const all: Done[] = [];
    for (const operation of operations) {
      const done = doesRead || !isRead(operation) ? this.#do(position, operation) : null;
      if (done !== null) all.push(done);
    }
    this.#counters.evict(this.kv.isHeld);
    return all;
  }

  #do(position: Position, operation: Operation): Done | null {
    const { kind, number, key } = operation;
    const kv = this.kv;
    switch (kind) {
      case "check":
      case "unchanged":
        return null;
      case "erase":
        return {
          kind,
          number,
          deleted: kv.eraseRange(position, key, operation.to),
          ...operation.part && { part: operation.part },
        };
      case "put": {
        const { content: { type, bytes }, micros } = operation;
        const kept = operation.keepTtl ? kv.deadlines.of(key) : null;
        kv.write(position, key, type, bytes, kept ?? (micros === 0 ? null : deadlineAfter(position, micros)));
        return { kind, number };
      }
      case "update": {
        const [content, { micros }] = [this.#updated(operation) as Content, operation];
        kv.write(
          position,
          key,
          content.type,
          content.bytes,
          micros === 0 ? null : deadlineAfter(position, micros),
        );
        this.#counters.set(key, position, headOf(content));
        return { kind: "put", number };
      }
      case "etcd":
        return { kind: "number", number, value: this.etcd.apply(position, operation) };
      case "delete":
        return { kind, number, existed: kv.erase(position, key) };
      case "number": {
        const { value, deadline } = this.#number(position, operation) as Counted;
        kv.write(position, key, "application/json", numberContent(value).bytes, deadline);
        this.#counters.set(key, position, value);
        return countedDone(operation, { value, deadline });
      }
      case "append":
        return { kind, number, offset: this.#logs!.appendAt(position, key, [operation.content])!.first };
      case "enqueue": {
        const { first } = this.#queues!.appendAt(position, key, operation.content, operation.timing)!;
        return { kind: "append", number, offset: first };
      }
      case "cancel": {
        const existed = this.#queues!.change(
          position,
          key,
          ({ jobs }) => jobs.cancel(operation.id, position.major),
        );
        return { kind: "delete", number, existed };
      }
      case "multicast":
        this.#messages!.send(position, operation.message);
        return { kind, number };
      case "done":
        endJob(this.#queues!, position, operation);
        return settled;
      case "get":
        return { kind, number, entry: handled(kv.read(key)) };
      case "list": {
        const { to, limit } = operation;
        const page = kv.scan({ from: key, to, limit, reverse: false, keysOnly: false, bytes: Infinity });
        return { kind, number, page: handled(page) };
      }
    }
  }

  /**
   * The entry's new value. `stale`: the entry has been written since the command was built. `inexact`: the number
   * would be rounded.
   */
  #number(
    position: Position,
    operation: Operation & { readonly kind: "number" },
    draft: Draft | null = null,
  ): Counted | "stale" | "inexact" {
    const { key, how, value, exact } = operation;
    const { version, deadline, computed } = draftedIn(this.kv, draft, key);
    const fresh = exact === undefined || exact.micros === 0 ? null : deadlineAfter(position, exact.micros);
    if (version === null) return { value, deadline: fresh };
    const before = this.#numberAt(version, operation, computed);
    if (before === null) return "stale";
    const after = exact === undefined ? combineRounding(how, before, value) : combine(how, before, value);
    return after === null ? "inexact" : { value: after, deadline: deadline ?? fresh };
  }

  #numberAt(
    version: Position,
    { key, known }: Operation & { readonly kind: "number" },
    drafted?: Computed,
  ): number | null {
    return asNumber(drafted ?? this.#counters.at(key, version)) ??
      (isSame(version, known?.version ?? null) ? known!.value : null);
  }

  /** The entry's new content. `stale`: something other than an update or a sum has written it since the command was built. */
  #updated(
    operation: Operation & { readonly kind: "update" },
    draft: Draft | null = null,
  ): Content | "stale" | "unfit" {
    const rule = rules[operation.rule];
    const before = rule.readsEntry(operation.content) ? this.#headOf(operation, draft) : null;
    return before === "stale" ? before : rule.apply(before, operation.content) ?? "unfit";
  }

  #headOf(
    { key, known }: { readonly key: string; readonly known: KnownHead | null },
    draft: Draft | null,
  ): KnownHead | null | "stale" {
    const { version, computed } = draftedIn(this.kv, draft, key);
    if (version === null) return null;
    const cached = computed ?? this.#counters.at(key, version);
    if (cached !== null) return { version, ...asHead(cached) };
    return isSame(version, known?.version ?? null) ? known : "stale";
  }
}

function isSame(a: Position | null, b: Position | null): boolean {
  if (a === null || b === null) return a === b;
  return a.major === b.major && a.group === b.group && a.minor === b.minor;
}

/** Transactions with an idempotency key read nothing, so their stored results are small. Null leaves the key unused. */
const txnOutcomes: Outcomes = {
  write(result) {
    const { kind } = result as TxnResult;
    if (kind !== "done" && kind !== "refused") return null;
    return textBinary(JSON.stringify(result));
  },
  read(reader: Reader): TxnResult {
    const text = new TextDecoder().decode(binaryBytes(reader.binary(reader.left)));
    return JSON.parse(text) as TxnResult;
  },
  join(whole, part) {
    const [a, b] = [whole as TxnResult, part as TxnResult];
    if (a.kind === "refused" && b.kind === "refused") return { ...a, failed: [...a.failed, ...b.failed] };
    return a.kind === "done" && b.kind === "done" ? { kind: "done", done: [...a.done, ...b.done] } : a;
  },
};
