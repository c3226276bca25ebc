/**
 * Builds and validates a transaction, for an embedded node and for the client. Only `run` differs between
 * them.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Position } from "../../core/position.ts";
import type {
  CheckOptions,
  DeletedRange,
  Entry,
  IdempotentOptions,
  JobOptions,
  JobRef,
  Key,
  KeyBounds,
  PutOptions,
  Txn,
  TxnResult,
  Value,
  Version,
} from "../api.ts";
import { tracked } from "../call/effects.ts";
import { refuseIdempotencyKey } from "../call/idempotency/idempotency.ts";
import { versionOf } from "../kv/condition.ts";
import {
  type KeyRange,
  overlap,
  parseBound,
  parseBounds,
  parseErased,
  parseKey,
  prefixEnd,
} from "../machines/keys.ts";
import { checkTtl } from "../kv/ttl.ts";
import type { ServiceLimits } from "../limits.ts";
import { parseConsumer, parseLogName } from "../log/names.ts";
import type { Content } from "../memory/content.ts";
import { binaryText } from "../memory/text.ts";
import { refuseNeighbours } from "../call/arguments/neighbours.ts";
import { parseAfter, parseCount } from "../call/arguments/parse.ts";
import { type Cbor, parseValue } from "../call/arguments/values.ts";
import { noteAcknowledgement } from "../queue/acknowledgements.ts";
import { parseJobId } from "../queue/job.ts";
import { type ParsedJobOptions, parseId, parseJobOptions } from "../queue/times.ts";
import type { How } from "../machines/txn/command.ts";
import { parseOperand } from "../machines/txn/numbers.ts";
import { addedRange, positionDigits } from "../machines/txn/ranges.ts";
import type { EtcdAction } from "../machines/txn/etcd_action.ts";
import type { RuleName } from "../machines/txn/updates.ts";
import { isMessage } from "../machines/txn/kinds.ts";
import { isRead } from "../machines/txn/reads.ts";

/**
 * A step as the caller requested it. Keys are binary strings. Checks and operations are numbered separately,
 * from 0.
 */
export type Step =
  & { readonly number: number; readonly key: string }
  & (
    | { readonly kind: "check"; readonly version: Position | null } & Unrenewed
    | { readonly kind: "value"; readonly content: Content }
    | { readonly kind: "put"; readonly micros: number; readonly content: Content; readonly keepTtl?: true }
    | { readonly kind: "unchanged"; readonly to: string | null; readonly since: Position } & Unrenewed
    | { readonly kind: "add"; readonly micros: number; readonly content: Content; readonly suffix: string }
    /** `prefix`: as the caller gave it, for `refuseUnclearRanges`. */
    | { readonly kind: "erase"; readonly to: string | null; readonly prefix?: Key | undefined }
    | { readonly kind: "delete" | "get" }
    | { readonly kind: "number"; readonly how: How; readonly value: number; readonly micros: number }
    | { readonly kind: "update"; readonly rule: RuleName; readonly micros: number; readonly content: Content }
    | { readonly kind: "etcd"; readonly action: EtcdAction }
    | { readonly kind: "append"; readonly content: Content; readonly isLetter?: true }
    | { readonly kind: "enqueue"; readonly content: Content; readonly options: ParsedJobOptions }
    | { readonly kind: "cancel"; readonly id: string }
    | { readonly kind: "multicast"; readonly groups: readonly string[]; readonly content: Content }
    /** Only a node sets `failures` and `isLetter`, when it dead-letters the job. */
    | { readonly kind: "done"; readonly consumer: string; readonly job: string; readonly failures?: string }
    | { readonly kind: "list"; readonly limit: number }
  );

interface Unrenewed {
  readonly unrenewedSince?: Position;
}

/** A transaction of an adapter. */
export interface UpdatingTxn extends Txn {
  /**
   * A put whose content the replicas compute: see machines/txn/updates.ts. If the rule refuses
   * the entry, the commit throws `bad-request` with the number of the `operation` in its facts.
   */
  update(key: Key, rule: RuleName, operand: Content, options?: { readonly ttlMs?: number }): this;
  /** See machines/txn/etcd.ts. Its result is a `number`. */
  etcd(key: Key, action: EtcdAction): this;
}

/** The maximum number of checks, and of operations. */
const defaultStepsMax = 1_000;
const listMax = 1_000;
const whyNotRead = "it reads, and read results are not stored for replay";

export abstract class Steps implements Txn<never> {
  readonly #cbor: Cbor;
  readonly #limits: ServiceLimits;
  readonly #stepsMax: number;
  readonly #steps: Step[] = [];
  readonly #jobs: JobRef[] = [];
  #checks = 0;
  #operations = 0;
  /** The total size of the values. */
  #bytes = 0;
  #isOver = false;

  constructor(
    { cbor, limits }: { readonly cbor: Cbor; readonly limits: ServiceLimits },
    stepsMax = defaultStepsMax,
  ) {
    this.#stepsMax = stepsMax;
    this.#cbor = cbor;
    this.#limits = limits;
  }

  check(key: Key, expected: Pick<Entry, "version"> | Version | null, options?: CheckOptions): this {
    const version = typeof expected === "string" ? expected : versionOf(expected, "the condition of a check");
    return this.#check({
      kind: "check",
      key: this.#key(key),
      version: version === null ? null : parseAfter(version),
      ...unrenewedOf(options),
    });
  }

  checkValue(key: Key, value: Value): this {
    return this.#check({ kind: "value", key: this.#key(key), content: this.#content(value) });
  }

  checkRange(range: KeyBounds, since: Version, options?: CheckOptions): this {
    const { from, to } = parseBounds(range, this.#limits);
    return this.#check({
      kind: "unchanged",
      key: from,
      to,
      since: parseAfter(since),
      ...unrenewedOf(options),
    });
  }

  put(key: Key, value: Value, options?: PutOptions): this {
    const [micros, keepTtl] = [microsOf(options), options?.keepTtl ?? false];
    if (typeof keepTtl !== "boolean") {
      throw new CarillonError("bad-request", "Cannot use this keepTtl: it must be true or false");
    }
    const step = { kind: "put", key: this.#key(key), content: this.#content(value), micros } as const;
    return this.#add(keepTtl ? { ...step, keepTtl } : step);
  }

  update(key: Key, rule: RuleName, operand: Content, options?: { readonly ttlMs?: number }): this {
    const micros = microsOf(options);
    return this.#add({ kind: "update", rule, key: this.#key(key), content: this.#content(operand), micros });
  }

  etcd(key: Key, action: EtcdAction): this {
    if (action.name === "put") this.#content(action.value);
    return this.#add({ kind: "etcd", key: this.#key(key), action });
  }

  delete(key: Key): this {
    return this.#add({ kind: "delete", key: this.#key(key) });
  }

  deleteRange(range: DeletedRange): this {
    const { from, to } = parseErased(range, this.#limits);
    return this.#add({ kind: "erase", key: from, to, prefix: (range as KeyBounds).prefix });
  }

  add(prefix: Key, value: Value, options?: { readonly ttlMs?: number; readonly suffix?: Key }): this {
    const key = parseKey(prefix, this.#limits.keyBytesMax - positionDigits);
    const suffix = parseBound(options?.suffix ?? "", this.#limits.keyBytesMax - positionDigits - key.length);
    return this.#add({ kind: "add", key, suffix, content: this.#content(value), micros: microsOf(options) });
  }

  increment(key: Key, by: number | bigint = 1, options?: { readonly ttlMs?: number }): this {
    return this.#number("sum", key, by, microsOf(options));
  }

  sum(key: Key, by?: number | bigint, options?: { readonly ttlMs?: number }): this {
    return this.increment(key, by, options);
  }

  min(key: Key, value: number | bigint): this {
    return this.#number("min", key, value);
  }

  max(key: Key, value: number | bigint): this {
    return this.#number("max", key, value);
  }

  append(log: string, value: Value, given?: JobOptions): this {
    const [key, options, content] = [parseLogName(log), parseJobOptions(given), this.#content(value)];
    return this.#add(
      options === undefined ? { kind: "append", key, content } : { kind: "enqueue", key, content, options },
    );
  }

  multicast(groups: readonly string[], value: Value): this {
    if (
      !Array.isArray(groups) || groups.length === 0 || [...groups].some((name) => typeof name !== "string")
    ) {
      throw new CarillonError("bad-request", "Cannot address groups: pass a list with at least one name");
    }
    // A listener resumes by position, so it could lose a second message at the same one.
    if (this.#steps.some(isMessage)) {
      throw new CarillonError(
        "bad-request",
        "Cannot add a second message to a transaction: it can send only one, so combine them",
      );
    }
    return this.#add({
      kind: "multicast",
      key: "",
      groups: [...new Set(groups)],
      content: this.#content(value),
    });
  }

  cancel(log: string, id: string): this {
    return this.#add({ kind: "cancel", key: parseLogName(log), id: parseId(id) });
  }

  done(job: JobRef): this {
    if (typeof job?.id !== "string" || job.log === undefined || job.consumer === undefined) {
      throw new CarillonError(
        "bad-request",
        "Cannot acknowledge this job: pass the job itself, or { log, consumer, id }",
      );
    }
    parseJobId(job.id);
    this.#check({
      kind: "done",
      key: parseLogName(job.log),
      consumer: parseConsumer(job.consumer),
      job: job.id,
    });
    this.#jobs.push(job);
    return this;
  }

  get(key: Key): this {
    return this.#add({ kind: "get", key: this.#key(key) });
  }

  list(prefix: Key, limit?: number): this {
    const key = parseBound(prefix, this.#limits.keyBytesMax);
    return this.#add({ kind: "list", key, limit: parseCount(limit, 100, listMax, "limit") });
  }

  /** Only the interface `Txn` knows the result types, and `never` is assignable to all of them. */
  async commit(options?: IdempotentOptions): Promise<TxnResult<never>> {
    const steps = this.#finish(options);
    const result = tracked(options, (options) => this.run(steps, options));
    for (const job of this.#jobs) noteAcknowledgement(job, result);
    return await result as TxnResult<never>;
  }

  protected abstract run(steps: readonly Step[], options?: IdempotentOptions): Promise<TxnResult>;

  /** Returns the steps; can be called once. Throws `bad-request` if they cannot be committed together. */
  #finish(options: IdempotentOptions | undefined): readonly Step[] {
    if (this.#isOver) {
      throw new CarillonError("bad-request", `Cannot ${what()}: it has been committed before`);
    }
    this.#isOver = true;
    // The program may still add steps while the commit waits.
    const steps = [...this.#steps];
    if (steps.length === 0) throw new CarillonError("bad-request", `Cannot ${what()}: it has no operations`);
    if (reads(steps)) refuseIdempotencyKey(options, what(), whyNotRead);
    refuseTwice(steps);
    refuseDependent(steps);
    return steps;
  }

  #check(step: DistributiveOmit<Step, "number">): this {
    if (this.#checks === this.#stepsMax) throw tooMany(this.#stepsMax, "checks");
    this.#push(step, this.#checks++);
    return this;
  }

  #add(step: DistributiveOmit<Step, "number">): this {
    if (this.#operations === this.#stepsMax) throw tooMany(this.#stepsMax, "operations");
    this.#push(step, this.#operations++);
    return this;
  }

  /** The step is a new object, so it need not be copied. */
  #push(step: DistributiveOmit<Step, "number"> & { number?: number }, number: number): void {
    step.number = number;
    this.#steps.push(step as Step);
  }

  #number(how: How, key: Key, value: number | bigint, micros = 0): this {
    return this.#add({ kind: "number", how, key: this.#key(key), value: parseOperand(value), micros });
  }

  #key(key: Key): string {
    return parseKey(key, this.#limits.keyBytesMax);
  }

  /** The values go into one command, so together they have the size limit of a record batch. */
  #content(value: Value): Content {
    const content = parseValue(value, this.#cbor, this.#limits);
    this.#bytes += content.bytes.byteLength;
    const limit = this.#limits.batchBytesMax;
    if (this.#bytes <= limit) return content;
    throw new CarillonError(
      "too-large",
      `Cannot add to a transaction: its values would have ${this.#bytes} bytes, and at most ${limit} are allowed`,
      { facts: { limit } },
    );
  }
}

type DistributiveOmit<T, K extends string> = T extends unknown ? Omit<T, K> : never;

export function what(): string {
  return "commit a transaction";
}

/** Whether the transaction returns entries. Such results are not stored under an idempotency key. */
export function reads(steps: readonly Step[]): boolean {
  return steps.some(isRead);
}

export function isCheck({ kind }: Step): boolean {
  return kind === "check" || kind === "value" || kind === "unchanged" || kind === "done";
}

/** The keys that a step may touch. Not for a message, or a step on a log. */
export function rangeOf(step: Step): KeyRange {
  const { kind, key } = step;
  if (kind === "add") return addedRange(key);
  return { from: key, to: "to" in step ? step.to : kind === "list" ? prefixEnd(key) : `${key}\0` };
}

export function writes(steps: readonly Step[]): boolean {
  return steps.some((step) => step.kind === "done" || !isCheck(step) && !isRead(step));
}

/** Whether the transaction needs disk space. */
export function stores(steps: readonly Step[]): boolean {
  return steps.some((step) =>
    step.kind === "add" || step.kind === "append" || step.kind === "enqueue" || isMessage(step) ||
    setsKey(step)
  );
}

/** For a step or an operation. */
function setsKey({ kind, action }: { readonly kind: string; readonly action?: EtcdAction }): boolean {
  return kind === "put" || isComputed(kind) || action?.name === "put";
}

/** The replicas compute the new value from the old one. */
export function isComputed(kind: string): boolean {
  return kind === "number" || kind === "update";
}

function unrenewedOf(options: CheckOptions | undefined): Unrenewed | undefined {
  return options?.unrenewedSince === undefined
    ? undefined
    : { unrenewedSince: parseAfter(options.unrenewedSince) };
}

function microsOf(options: { readonly ttlMs?: number } | undefined): number {
  return options?.ttlMs === undefined ? 0 : checkTtl(options.ttlMs);
}

function tooMany(stepsMax: number, things: string): CarillonError {
  return new CarillonError(
    "too-large",
    `Cannot add to a transaction: it has ${stepsMax} ${things} already`,
    { facts: { limit: stepsMax } },
  );
}

/** A second write to a key would hide the first, and a number would have two values at one version. */
function refuseTwice(steps: readonly Step[]): void {
  const written = new Set<string>();
  for (const step of steps) {
    const { kind } = step;
    if (kind !== "put" && kind !== "delete" && kind !== "add" && !isComputed(kind)) continue;
    const key = kind === "add" ? `${step.key}<position>${step.suffix}` : step.key;
    if (written.has(key)) {
      throw new CarillonError(
        "bad-request",
        `Cannot ${what()}: it writes ${JSON.stringify(binaryText(key))} twice; combine the two operations`,
      );
    }
    written.add(key);
  }
}

/** Replicas compute numbers, and the size of reads, before they apply anything. A range must not change these. */
function refuseDependent(steps: readonly Step[]): void {
  for (const step of steps) {
    if (step.kind !== "erase" && step.kind !== "add") continue;
    const range = rangeOf(step);
    const depends = (other: Step): boolean => {
      const { kind, number, key } = other;
      if (step.kind === "add") {
        return isComputed(kind) && key.length === step.key.length + positionDigits + step.suffix.length;
      }
      return isComputed(kind) || (number < step.number ? kind === "put" || kind === "add" : isRead(other));
    };
    const other = steps.find((other) => depends(other) && overlap(range, rangeOf(other)));
    if (other === undefined) continue;
    const why = step.kind === "add"
      ? `may write the key that operation ${step.number} adds`
      : `uses keys that operation ${step.number} deletes; read them before the deletion, and put them after it`;
    throw new CarillonError("bad-request", `Cannot ${what()}: operation ${other.number} ${why}`);
  }
}

/** Throws `bad-request` if a deletion may take the neighbours of its prefix. */
export function refuseUnclearRanges(steps: readonly Step[]): void {
  for (const step of steps) {
    if (step.kind === "erase") refuseNeighbours("delete these keys", step, undefined, "give start and end");
  }
}
