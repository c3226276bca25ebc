/** Commits a transaction: finds the groups of its steps, and orders it in all of them at one position. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { formatPosition, type Position, start } from "../../../core/position.ts";
import { groupById, groupsReaching } from "../../../core/topology.ts";
import type { Entry, IdempotentOptions, TxnOutcome, TxnResult, Version } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { generatedPrefix, isFunctionKey } from "../../call/idempotency/function_keys.ts";
import { replayed } from "../../call/idempotency/idempotency.ts";
import { KvEntry } from "../../kv/entry.ts";
import { earlierAttempt, routeAdd } from "../../kv/added.ts";
import type { Stored } from "../../machines/kv/outcome.ts";
import { find, withoutConsistency } from "../../log/find.ts";
import type { Homed } from "../../machines/log/command.ts";
import { binaryBytes, binaryString } from "../../memory/bytes.ts";
import { binaryText } from "../../memory/text.ts";
import { awaitMove, firstMoved, loadAnywhere } from "./lookups.ts";
import { learns } from "../../replica/replicas.ts";
import { partsOf } from "../../txn/ranges.ts";
import { distinctFailures, distinctResults, impliedResult } from "../../txn/replay.ts";
import type { Content } from "../../memory/content.ts";
import { orderParts } from "../../call/order.ts";
import type { Partitions } from "../../call/partitions.ts";
import { within } from "../../call/ready.ts";
import { headerBytes, txnService } from "../../machines/command.ts";
import { hasTenant, plainKey } from "../../machines/idempotency/tenant.ts";
import { encodeTxn, groupsOf, type Known, type Operation } from "../../machines/txn/command.ts";
import {
  committed,
  forgotten,
  inexact,
  needsTimestamps,
  noNumber,
  readsTooMuch,
  rounded,
  unfit,
} from "../../txn/errors.ts";
import type { Done, TxnResult as Applied } from "../../machines/txn/machine.ts";
import { isSafe, numberText, parseExact } from "../../machines/txn/numbers.ts";
import { checkRanges } from "./unclear_ranges.ts";
import { isSameType, needsLookup, placeEtcd, splitEtcd } from "./etcd.ts";
import { headOf, type KnownHead, rules } from "../../machines/txn/updates.ts";
import { isCheck, isComputed, rangeOf, reads, type Step, Steps, what, writes } from "../../txn/steps.ts";
import type { BadRequest, Reply } from "../../machines/machine.ts";
import type { Failed } from "../../machines/txn/decision.ts";
import { checkTimed, unixMs } from "../../call/time.ts";
import { load } from "../../txn/load.ts";
import { isMessage, isOnJob, isOnLog } from "../../machines/txn/kinds.ts";
import { jobOperation } from "./jobs.ts";
import { askedMessage, placeMessage } from "./message.ts";
import { untilBegun } from "../../call/ordering/new_groups.ts";
import { pastFences } from "../../multicast/fence.ts";
import { countSince, withDeadlines } from "./range_checks.ts";
import { checked, confirmed } from "../logs/relocation.ts";

/** A version that no entry has. */
const never: Position = start;

/** A longer value is not loaded to see whether it is a number. */
const numberBytesMax = 1_024;

/** The state of one commit attempt while it resolves the groups. */
interface Attempt {
  readonly options: IdempotentOptions | undefined;
  /** Only a retry asks other nodes for numbers and deleted logs. The first attempt rarely needs them. */
  readonly isRetry: boolean;
  /** A replay has lacked the result of an append, so the groups of the logs are confirmed by quorums. */
  confirmsLogs: boolean;
  /** Why a stored number cannot be used. Thrown unless the idempotency key shows that the transaction was applied. */
  refusal: CarillonError | null;
  /** Routes the adds instead of the current time: the position of an earlier attempt, and then of this one. */
  position: Position | undefined;
}

/** A step whose operation needs nothing but its groups. */
type PlainStep = Step & {
  readonly kind: "check" | "put" | "add" | "delete" | "get" | "list" | "erase" | "etcd" | "multicast";
};

export class Transaction extends Steps {
  readonly #context: Context;
  readonly #partitions: Partitions;
  readonly #what: () => string;

  /** `action`: how error messages describe this transaction. */
  constructor(context: Context, partitions: Partitions, action: () => string = what) {
    super(context);
    this.#context = context;
    this.#partitions = partitions;
    this.#what = action;
  }

  async run(steps: readonly Step[], options?: IdempotentOptions): Promise<TxnResult> {
    const context = this.#context;
    if (steps.some((step) => "micros" in step && step.micros !== 0)) checkTimed(context, "set a TTL");
    if (steps.some(isOnJob)) checkTimed(context, "use jobs in a transaction");
    const unclear = checkRanges(context, steps, options);
    if (unclear !== undefined) await unclear;
    const message = steps.find(isMessage);
    const sent = message === undefined ? [] : placeMessage(context, message);
    const beginning = message === undefined ? null : untilBegun(context, groupsOf(sent), this.#what, options);
    if (beginning !== null) await beginning;
    const earlier = options?.idempotencyKey === undefined
      ? []
      : steps.flatMap((step) =>
        step.kind === "add" && earlierAttempt(context, this.#partitions, step, options) || []
      );
    let position = earlier.length === 0 ? undefined : (await Promise.all(earlier)).find(Boolean);
    for (let [isRetry, confirmsLogs] = [false, false];; isRetry = true) {
      const attempt: Attempt = { options, isRetry, confirmsLogs, refusal: null, position };
      // Without lookups it is proposed immediately, as a put is, so that later calls do not overtake it.
      const placed = steps.every((step) => this.#isPlain(step, isRetry))
        ? steps.map((step) => this.#placePlain(step, attempt))
        : await Promise.all(steps.map((step) => this.#place(step, attempt)));
      const operations = placed.some(Array.isArray) ? [...sent, ...placed.flat()] : placed as Operation[];
      const result = await this.#order(steps, operations, attempt);
      if (result !== null) return result;
      if (attempt.refusal !== null) throw attempt.refusal;
      // A key or a log has moved, or a number has changed since it was read.
      ({ position, confirmsLogs } = attempt);
    }
  }

  #isPlain(step: Step, isRetry: boolean): step is PlainStep {
    const { kind, key } = step;
    if (kind === "etcd") return !isRetry && !needsLookup(this.#context, step, this.#partitions.groupOf(key));
    return !isOnLog(step) && kind !== "value" && kind !== "unchanged" && !isComputed(kind) &&
      !("unrenewedSince" in step);
  }

  /** Finds the groups of a step, and reads what the replicas cannot compare. */
  async #place(step: Step, attempt: Attempt): Promise<Operation | Operation[]> {
    const { key, number } = step;
    const { options } = attempt;
    switch (step.kind) {
      case "append": {
        const { name, home } = await this.#log(key, attempt);
        return { ...step, group: home, key: name };
      }
      case "done":
      case "enqueue":
      case "cancel": {
        const { name, home } = await this.#log(key, attempt);
        return { number, group: home, key: name, ...jobOperation(step, this.#context.times()) };
      }
      case "unchanged":
        return await Promise.all(
          partsOf(this.#partitions, rangeOf(step)).map(async ({ from, to, group }) => {
            const count = await countSince(
              this.#context,
              this.#partitions,
              { from, to },
              step.since,
              options,
            );
            const check = { ...step, key: from, to, group, count };
            return await withDeadlines(this.#context, check, step.unrenewedSince, options);
          }),
        );
      case "check": {
        const { version: since, unrenewedSince } = step;
        const check = this.#placePlain(step, attempt) as Operation;
        if (since === null || unrenewedSince === undefined) return check;
        const range = {
          kind: "unchanged",
          number,
          group: check.group,
          key,
          to: `${key}\0`,
          since,
          count: 1,
        } as const;
        return [check, await withDeadlines(this.#context, range, unrenewedSince, options)];
      }
      case "value": {
        const group = this.#partitions.groupOf(key);
        const wanted = { group, key, bytesMax: step.content.bytes.byteLength };
        const entry = await loadAnywhere(this.#context, wanted, this.#what, options);
        const isEqual = entry !== null && entry !== "large" && isSameContent(key, entry, step.content);
        // A mismatch is still ordered: the idempotency key may show an earlier commit, and other checks may
        // fail too.
        return { kind: "check", number, group, key, version: isEqual ? entry.version : never };
      }
      case "number": {
        const { micros, ...operation } = step;
        const group = this.#partitions.groupOf(key);
        const known = await this.#known(step, group, attempt);
        return { ...operation, group, known, exact: { micros } };
      }
      case "update": {
        const group = this.#partitions.groupOf(key);
        return { ...step, group, known: await this.#knownHead(step, group, attempt) };
      }
      case "etcd":
        return await placeEtcd(this.#context, step, this.#partitions.groupOf(key), this.#what, attempt);
      default:
        return this.#placePlain(step, attempt);
    }
  }

  #placePlain(step: PlainStep, { options, position }: Attempt): Operation | Operation[] {
    const { kind, key, number } = step;
    const partitions = this.#partitions;
    const bytesMax = this.#context.limits.pageBytesMax;
    switch (kind) {
      case "check":
        return { kind, number, group: partitions.groupOf(key), key, version: step.version };
      case "put":
        return {
          kind,
          number,
          group: partitions.groupOf(key),
          key,
          micros: step.micros,
          content: step.content,
          ...step.keepTtl && { keepTtl: true },
        };
      case "add":
        return { ...step, kind: "put", ...routeAdd(this.#context, partitions, step, position) };
      case "multicast":
        // Its operations go before all others.
        return [];
      case "delete":
        return { kind, number, group: partitions.groupOf(key), key };
      case "etcd":
        return { kind, number, group: partitions.groupOf(key), key, action: step.action, known: null };
      case "get":
        return { kind, number, group: partitions.groupOf(key), key, bytesMax };
      case "list":
        return partsOf(partitions, rangeOf(step))
          .map(({ from, to, group }) => ({
            kind,
            number,
            group,
            key: from,
            to,
            limit: step.limit,
            bytesMax,
          }));
      case "erase":
        return partsOf(partitions, rangeOf(step)).map(({ from, to, group }, index, { length: count }) => (
          {
            kind,
            number,
            group,
            key: from,
            to,
            ...options?.idempotencyKey !== undefined && { part: { index, count } },
          }
        ));
    }
  }

  async #log(name: string, { options, isRetry, confirmsLogs }: Attempt): Promise<Homed> {
    const { orderer } = this.#context;
    const rest = withoutConsistency(options);
    const log = await find(this.#context, name, rest);
    if (groupsReaching(orderer.topology, log.home).length > 1) {
      const group = groupById(orderer.topology, log.home).name;
      throw new CarillonError(
        "config",
        `Cannot use log "${name}" in a transaction: another group spans "${group}", so its logs are ordered ` +
          "separately; use append, or the job's own done()",
      );
    }
    if (!isRetry && !learns(orderer, log.home)) return log;
    return await (confirmsLogs ? confirmed : checked)(this.#context, log, rest);
  }

  /**
   * The entry's number as known to this node. The replicas need it only if no transaction has written it. If
   * it is stale they reject the attempt, and by then this node has the new one, unless its replica lags.
   */
  async #known(
    step: Step & { readonly kind: "number" },
    group: GroupId,
    attempt: Attempt,
  ): Promise<Known | null> {
    const { options } = attempt;
    const wanted = { group, key: step.key, bytesMax: numberBytesMax };
    const isRemote = !this.#context.peers.serves(group);
    if (isRemote && !attempt.isRetry) return null;
    for (let isCurrent = isRemote;; isCurrent = true) {
      const entry = await (isCurrent ? loadAnywhere : load)(this.#context, wanted, this.#what, options);
      if (entry === null) return null;
      const text = entry === "large" ? null : numberText(entry.bytes);
      const value = text === null ? null : parseExact(text);
      if (entry !== "large" && value !== null) return { version: entry.version, value };
      if (isCurrent) {
        const refusal = text === null ? noNumber(this.#what(), step.key) : inexact(this.#what(), step.key);
        if (options?.idempotencyKey === undefined) throw refusal;
        attempt.refusal ??= refusal;
        return null;
      }
    }
  }

  /** Like `#known`, for an update. The replicas judge it, so that failed checks take precedence over its refusal. */
  async #knownHead(
    step: Step & { readonly kind: "update" },
    group: GroupId,
    attempt: Attempt,
  ): Promise<KnownHead | null> {
    const { options, isRetry } = attempt;
    const rule = rules[step.rule];
    if (!rule.readsEntry(step.content) || !isRetry && !this.#context.peers.serves(group)) return null;
    const wanted = { group, key: step.key, bytesMax: rule.entryBytesMax };
    const entry = await (isRetry ? loadAnywhere : load)(this.#context, wanted, this.#what, options);
    if (entry === null) return null;
    const known = entry === "large" ? null : { version: entry.version, ...headOf(entry) };
    // Puts of such values could make every attempt stale.
    if (isRetry && (known === null || rule.apply(known, step.content) === null)) {
      attempt.refusal ??= unfit(this.#what(), step);
    }
    return known;
  }

  async #order(
    steps: readonly Step[],
    operations: readonly Operation[],
    attempt: Attempt,
  ): Promise<TxnResult | null> {
    const { options, confirmsLogs, refusal } = attempt;
    const context = this.#context;
    const groups = groupsOf(operations);
    if (groups.length === 1) context.replicas.kv(groups[0]!);
    else if (steps.some(({ kind }) => kind === "etcd")) throw splitEtcd(this.#what());
    else if (context.orderer.topology.order.merge !== "ts") {
      throw needsTimestamps(groups.map((id) => groupById(context.orderer.topology, id).name));
    }
    // A part that waits must be able to withdraw, or it would block the ranges of the others for as long.
    const ranged = groups.length > 1 ? operations.filter(spansKeys) : [];
    const addressed = groupsOf(operations.filter(isMessage));
    const sends = addressed.length > 0;
    const bytes = encodeTxn(operations);
    const key = options?.idempotencyKey;
    const isOfFunction = key !== undefined && isFunctionKey(key);
    const command = {
      service: txnService,
      group: groups[0]!,
      groups,
      bytes,
      claims: operations.length,
      isNew: sends,
      partOf: (group: GroupId) =>
        encodeTxn(
          operations.filter((one) => one.group === group),
          ranged.some((one) => one.group !== group),
          sends && !addressed.includes(group),
        ),
      implied: (group: GroupId, isCommitted: boolean) =>
        impliedResult(operations.filter((one) => one.group === group), isCommitted),
      identity: key === undefined
        ? bytes
        : isOfFunction
        ? functionIdentity(key)
        : encodeTxn(steps.map(asked)),
      what: this.#what,
      options,
    };
    const send = (): Promise<Map<GroupId, Reply<Exclude<Applied, BadRequest>>>> =>
      orderParts<Applied>(context, command, groups);
    const byGroup = await (sends ? pastFences(context, this.#what, options, send) : send());
    const replies = [...byGroup.values()];
    const [first] = replies;
    attempt.position = first!.position;
    const position = formatPosition(first!.position);
    const failed: Failed[] = [];
    for (const { result } of replies) if (result.kind === "refused") failed.push(...result.failed);
    if (failed.length > 0) {
      const checks = steps.filter(isCheck);
      const told = distinctFailures(failed).map((one) => tellFailed(one, checks[one.check]));
      return { ok: false, position, failed: told, ...replayed(first!) };
    }
    for (const { result } of replies) {
      if (result.kind === "too-large") throw readsTooMuch(context.limits.pageBytesMax, "none");
      if (result.kind !== "inexact" && result.kind !== "unfit") continue;
      const step = steps.find((step) => !isCheck(step) && step.number === result.number)!;
      throw result.kind === "unfit" ? unfit(this.#what(), step) : inexact(this.#what(), step.key);
    }
    const isDone = first!.replayed === true;
    if (isDone || replies.some(({ result }) => result.kind === "moved")) {
      const reachable = operations.filter(({ group }) => !byGroup.get(group)!.isImplied);
      const left = await firstMoved(context, reachable, this.#what, options);
      if (left !== null) {
        // The result for keys that have moved since is stored in their new group.
        await awaitMove(context, this.#partitions, {
          ...left,
          what: this.#what,
          options: withoutConsistency(options),
          isDone,
        });
        return null;
      }
    }
    if (replies.some(({ result: { kind } }) => kind === "moved" || kind === "gone" || kind === "stale")) {
      return null;
    }
    // With a stale catalog, a repeated request misses the group that has the result of an append.
    if (!confirmsLogs && refusal === null && isDone && lacksAppend(operations, replies)) {
      MARK: mark?.("txn: a replay lacks an append");
      attempt.confirmsLogs = true;
      return null;
    }
    const done = isDone
      ? distinctResults(replayedResults(byGroup, operations), operations)
      : ([] as Done[]).concat(...replies.map(resultsOf));
    if (
      isDone && steps.some((step) => !isCheck(step) && !done.some(({ number }) => number === step.number))
    ) {
      throw forgotten();
    }
    if (replies.some(({ result }) => result.kind === "done" && result.unread)) {
      throw readsTooMuch(context.limits.pageBytesMax, writes(steps) ? "applied" : "none", { position });
    }
    if (done.some((one) => one.kind === "number" && !isSafe(one.value))) throw rounded(position);
    const results = this.#outcomes(steps, done, position);
    if (isDone && isOfFunction && !fit(results, steps)) throw forgotten();
    try {
      if (reads(steps)) await this.#addReads(results, steps, done, options);
    } catch (error) {
      throw writes(steps) ? committed(error, position) : error;
    }
    return isDone ? { ok: true, position, results, replayed: true } : { ok: true, position, results };
  }

  /** By the number of the operation. Those of reads are missing. */
  #outcomes(steps: readonly Step[], all: readonly Done[], position: Version): TxnOutcome[] {
    const outcomes: TxnOutcome[] = [];
    for (const done of all) {
      const { kind, number } = done;
      if (kind === "put" || kind === "multicast") outcomes[number] = { kind };
      else if (kind === "delete") outcomes[number] = { kind, existed: done.existed };
      else if (kind === "append") outcomes[number] = { kind, offset: done.offset };
      else if (kind === "number") {
        const { value, deadline } = done;
        outcomes[number] = deadline === undefined
          ? { kind, value }
          : { kind, value, expiresAtMs: unixMs(deadline, this.#context.times()) };
      } else if (kind === "erase") {
        const before = outcomes[number];
        const deleted = (before?.kind === "deleteRange" ? before.deleted : 0) + done.deleted;
        outcomes[number] = { kind: "deleteRange", deleted };
      }
    }
    for (const step of steps) {
      if (step.kind !== "add") continue;
      const key = step.key + position + step.suffix;
      outcomes[step.number] = { kind: "add", key: binaryText(key), keyBytes: binaryBytes(key) };
    }
    return outcomes;
  }

  /** Waits for the values that have to come from the disk. */
  async #addReads(
    outcomes: TxnOutcome[],
    steps: readonly Step[],
    all: readonly Done[],
    options: IdempotentOptions | undefined,
  ): Promise<void> {
    const entry = (stored: Stored): Entry => new KvEntry(stored, this.#context);
    const rest = withoutConsistency(options);
    const load = (): string => "load the values that a transaction has read";
    for (const done of all) {
      if (done.kind === "get") {
        const stored = await within(this.#context, load, rest, done.entry);
        outcomes[done.number] = { kind: "get", entry: stored === null ? null : entry(stored) };
      } else if (done.kind === "list") {
        const { entries } = await within(this.#context, load, rest, done.page);
        const before = outcomes[done.number];
        const all = [...before?.kind === "list" ? before.entries : [], ...entries.map(entry)];
        outcomes[done.number] = { kind: "list", entries: all };
      }
    }
    for (const step of steps) {
      if (step.kind !== "list") continue;
      const list = outcomes[step.number] as TxnOutcome & { kind: "list" };
      const entries = list.entries.toSorted((a, b) =>
        binaryString(a.keyBytes) < binaryString(b.keyBytes) ? -1 : 1
      ).slice(0, step.limit);
      outcomes[step.number] = { kind: "list", entries };
    }
  }
}

/**
 * Returns the step as the caller requested it, without looked-up data. It identifies the transaction under
 * its idempotency key. It omits `unrenewedSince`, as stored fingerprints do.
 */
function asked(step: Step): Operation {
  const { key, number } = step;
  const common = { key, number, group: 0 };
  if (isOnJob(step)) return { ...common, ...jobOperation(step) };
  switch (step.kind) {
    case "value":
      // No TTL can be this long, so the fingerprint differs from that of every put.
      return { ...common, kind: "put", micros: Number.MAX_SAFE_INTEGER, content: step.content };
    case "number":
      // Stored fingerprints have `exact` only with a TTL.
      return {
        ...step,
        group: 0,
        known: null,
        ...(step.micros === 0 ? {} : { exact: { micros: step.micros } }),
      };
    case "update":
    case "etcd":
      return { ...step, group: 0, known: null };
    case "multicast":
      return askedMessage(step);
    case "list":
      return { ...step, group: 0, to: null };
    case "unchanged":
      return { ...step, group: 0, count: 0 };
    case "add":
      return { ...step, group: 0, kind: "put" };
    default:
      return { ...step, group: 0 } as Operation;
  }
}

/** Two tenants may choose the same key. They cannot draw the same, so a drawn key survives a change of the tenant's claim. */
function functionIdentity(key: string): Uint8Array {
  const isOfTenant = hasTenant(key) && !key.includes(generatedPrefix);
  return binaryBytes("\0".repeat(headerBytes) + (isOfTenant ? key : plainKey(key)));
}

/** Whether a stored result, which may be that of other steps, has the form that these would have. */
function fit(results: readonly TxnOutcome[], steps: readonly Step[]): boolean {
  const kinds: Record<string, string> = { erase: "deleteRange", enqueue: "append", cancel: "delete" };
  const operations = steps.filter((step) => !isCheck(step));
  return results.length === operations.length &&
    operations.every(({ kind }, at) => results[at]?.kind === (kinds[kind] ?? kind));
}

/** The check of one key's renewals has the form of a range too. */
function spansKeys(operation: Operation): boolean {
  return "to" in operation && operation.to !== `${operation.key}\0`;
}

function lacksAppend(
  operations: readonly Operation[],
  replies: readonly Reply<{ readonly kind: string }>[],
): boolean {
  const done = replies.filter(({ result }) => result.kind === "done").flatMap(resultsOf);
  return operations.some((operation) =>
    isOnLog(operation) && operation.kind !== "done" && !done.some((one) => one.number === operation.number)
  );
}

/**
 * A group that lacks the idempotency key is skipped, since the others may have had all the data at that time. Not so if it
 * has part of a range deletion, whose count may be incomplete without any sign of it.
 */
function replayedResults(
  replies: ReadonlyMap<GroupId, Reply<Applied>>,
  operations: readonly Operation[],
): (readonly [GroupId, readonly Done[]])[] {
  const erasing = operations.filter(({ kind }) => kind === "erase").map(({ group }) => group);
  return [...replies].filter(([group, { result }]) => result.kind !== "repeated" || erasing.includes(group))
    .map(([group, reply]) => [group, resultsOf(reply)]);
}

function resultsOf({ result }: Reply<{ readonly kind: string }>): readonly Done[] {
  const applied = result as Applied;
  if (applied.kind === "done") return applied.done;
  if (applied.kind === "repeated") throw forgotten();
  throw new CarillonError(
    "timeout",
    `Cannot ${what()}: this node lost track of it; it may have been applied`,
    {
      outcome: "unknown",
    },
  );
}

function isSameContent(key: string, a: Content, b: Content): boolean {
  return isSameType(key, a.type, b.type) && a.bytes.byteLength === b.bytes.byteLength &&
    a.bytes.every((byte, index) => byte === b.bytes[index]);
}

function tellFailed(
  { check, version }: Failed,
  step: Step | undefined,
): (TxnResult & { ok: false })["failed"][number] {
  if (step?.kind === "done") return { check, version: null, job: step.job };
  return { check, version: version === null ? null : formatPosition(version) };
}
