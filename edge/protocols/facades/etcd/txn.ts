/**
 * Txn and Compact. An attempt evaluates the compares on a snapshot, and commits the chosen writes on the condition that
 * the compares still have these results. The snapshot may therefore be stale, and a Txn costs one round of consensus.
 * Only an outcome without writes needs a linearizable read.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Entry, TxnOutcome, Version } from "../../../../services/api.ts";
import { contains } from "../../../../services/machines/keys.ts";
import type { EtcdAction } from "../../../../services/machines/txn/etcd_action.ts";
import { binaryString } from "../../../../services/memory/bytes.ts";
import type { UpdatingTxn } from "../../../../services/txn/steps.ts";
import { hasCode } from "../../../util/errors.ts";
import { positionFor } from "../position.ts";
import type { Call } from "./call.ts";
import { etcdError, RpcError } from "./errors.ts";
import {
  asKey,
  attachedKey,
  boundsOf,
  compactedKey,
  grantedPrefix,
  leaseName,
  noBytes,
  optionalLeaseName,
  reserveKey,
  type Span,
  storedKey,
  type StoredRange,
  storedRange,
  ttlOf,
} from "./layout.ts";
import type * as m from "./messages.ts";
import {
  compareValues,
  type Found,
  isWritten,
  range,
  rangeAtRevision,
  ReadBudget,
  type Write,
} from "./range.ts";
import { justBefore } from "./revisions.ts";
import { type Freshness, linearizable, local, Snapshot } from "./snapshot.ts";
import { comparedField, validate } from "./validate.ts";

const evictionsMax = 3;

export function transact(call: Call, request: m.TxnRequest): Promise<m.TxnResponse> {
  const { needs, isSerializable, needsChecks } = validate(request);
  call.authorize(needs);
  const written = needs.filter(({ right }) => right === "write").map(({ from }) => from);
  if (written.length === 0) return attempts(call, request, isSerializable ? local : linearizable, false);
  const run = (): Promise<m.TxnResponse> => attempts(call, request, local, true);
  return needsChecks ? call.facade.inTurn(written, run) : run();
}

/** `isTentative`: the first snapshot may be stale. */
async function attempts(
  call: Call,
  request: m.TxnRequest,
  freshness: Freshness,
  isTentative: boolean,
): Promise<m.TxnResponse> {
  for (let evictions = 0, usesReserve = false;; isTentative = false) {
    const snapshot = new Snapshot(call, freshness);
    const attempt = new Attempt(call, snapshot);
    if (isTentative) freshness = linearizable;
    try {
      const respond = await attempt.plan(request);
      if (!attempt.hasWrites) {
        if (isTentative) continue;
        const response = await respond(null);
        const at = await positionToRepeatAt(call, request, snapshot, freshness);
        if (at === null) return response;
        freshness = { at };
        continue;
      }
      const result = await attempt.commit(usesReserve);
      if (result.ok) return await respond(result).catch(applied);
      // Notices if the group has lost the counter.
      await call.facade.revisions.at(result.position, call.options());
      // That position was ordered during this call, so a read after it is linearizable.
      freshness = { consistency: "session", after: result.position };
    } catch (error) {
      // With another outcome, the commit was a late resend, and a new attempt could apply the writes twice.
      if (hasCode(error, "compacted") && error.outcome === "none") {
        // The snapshot has left the history while it was being read.
        if (freshness.at !== undefined) freshness = linearizable;
        if (++evictions === evictionsMax) {
          throw etcdError("timedOut", `${error.message}; raise store.historyMb`);
        }
      } else if (attempt.attached > 0 && !usesReserve && error instanceof CarillonError) {
        await call.facade.leaseReserve.admit(error, call.session.holder, attempt.attached);
        usesReserve = true;
      } else if (!(error instanceof RpcError && isTentative)) throw error;
    }
  }
}

/**
 * Null if the reads need not be repeated. They may not be linearizable if a multi-group transaction was parked at their
 * position (docs/design/reads.md). The keys of both branches are checked, because a repeat may take the other branch.
 */
async function positionToRepeatAt(
  call: Call,
  request: m.TxnRequest,
  snapshot: Snapshot,
  freshness: Freshness,
): Promise<Version | null> {
  if (freshness === local || freshness.at !== undefined) return null;
  if (freshness === linearizable && snapshot.isOneRead) return null;
  const ranges = validate(request).needs.map(({ from, to }) => ({ from, to: to! }));
  return await positionFor(call.facade.own.service, ranges, snapshot.position, call.options());
}

function applied(cause: unknown): never {
  if (!(cause instanceof CarillonError || cause instanceof RpcError)) throw cause;
  const message = `The transaction was applied, but its reads failed: ${cause.message}`;
  throw new CarillonError("timeout", message, { outcome: "applied", cause });
}

export function numberIn(outcome: TxnOutcome): number {
  return (outcome as TxnOutcome & { readonly kind: "number" }).value;
}

interface Committed {
  readonly position: Version;
  readonly results: readonly TxnOutcome[];
}

/** Builds a response once the outcome is known. `committed` is null if nothing was written. */
type Respond<T> = (header: m.Header, committed: Committed | null) => T | Promise<T>;

const compareFields = ["version", "create_revision", "mod_revision", "value", "lease"] as const;
/** By the result of a compare: the bits of the orders less (1), equal (2) and greater (4) that satisfy it. */
const satisfying = [2, 4, 1, 5] as const;
const absent: m.KeyValue = {
  key: noBytes,
  create_revision: 0,
  mod_revision: 0,
  version: 0,
  value: noBytes,
  lease: 0n,
};

class Attempt {
  /** How many of its puts name a lease. */
  attached = 0;
  readonly #call: Call;
  readonly #snapshot: Snapshot;
  readonly #budget = new ReadBudget();
  readonly #entries = new Map<string, Entry | null>();
  /** The keys whose versions are checked, and the compares that the replicas repeat. */
  readonly #checkedKeys = new Set<string>();
  readonly #compares: (readonly [string, EtcdAction])[] = [];
  /** In the order of the operations. */
  readonly #writes: (StoredRange & { readonly isPut?: true })[] = [];
  /** They can fail, so they precede the commit. As in etcd, the errors of puts come first. */
  readonly #historicalReads: (() => Promise<unknown>)[] = [];
  #pending: UpdatingTxn | null = null;
  #operations = 0;

  constructor(call: Call, snapshot: Snapshot) {
    this.#call = call;
    this.#snapshot = snapshot;
  }

  get hasWrites(): boolean {
    return this.#writes.length > 0;
  }

  get #txn(): UpdatingTxn {
    return this.#pending ??= this.#call.txn();
  }

  async plan(request: m.TxnRequest): Promise<(committed: Committed | null) => Promise<m.TxnResponse>> {
    const respond = await this.#branch(request);
    for (const read of this.#historicalReads) await read();
    return async (committed) => {
      if (committed !== null) {
        return await respond(this.#call.facade.header(numberIn(committed.results.at(-1)!)), committed);
      }
      // The position is known only after the first read, so the header is completed afterwards.
      const header = { ...this.#call.facade.header(0) };
      const response = await respond(header, null);
      Object.assign(header, await this.#snapshot.header());
      return response;
    };
  }

  commit(usesReserve: boolean): ReturnType<UpdatingTxn["commit"]> {
    if (usesReserve) this.#txn.check(reserveKey, null);
    for (const key of this.#checkedKeys) this.#txn.check(asKey(key), this.#entries.get(key)!);
    for (const [key, compare] of this.#compares) this.#txn.etcd(asKey(key), compare);
    this.#txn.etcd(asKey(this.#writes[0]!.from), { name: "revision" });
    return this.#txn.commit(this.#call.writeOptions());
  }

  /** As in etcd, the compares of a nested transaction do not see the writes of its parent. */
  async #branch({ compare, success, failure }: m.TxnRequest): Promise<Respond<m.TxnResponse>> {
    let succeeded = true;
    for (const one of compare) succeeded &&= await this.#holds(one);
    const steps: Respond<m.ResponseOp>[] = [];
    for (const op of succeeded ? success : failure) steps.push(await this.#operation(op));
    return async (header, committed) => {
      const responses: m.ResponseOp[] = [];
      for (const step of steps) responses.push(await step(header, committed));
      return { header, succeeded, responses };
    };
  }

  async #operation(op: m.RequestOp): Promise<Respond<m.ResponseOp>> {
    if (op.request_put) return await this.#put(op.request_put);
    if (op.request_range) return this.#range(op.request_range);
    if (op.request_delete_range) return this.#delete(op.request_delete_range);
    const respond = await this.#branch(op.request_txn!);
    return async (header, committed) => ({ response_txn: await respond(header, committed) });
  }

  async #holds(compare: m.Compare): Promise<boolean> {
    const name = compareFields[compare.target]!, orders = satisfying[compare.result]!;
    const isSatisfied = (kv: m.KeyValue): boolean =>
      (orders & 1 << Math.sign(compareValues(kv[name], compare[name])) + 1) !== 0;
    const field = comparedField(compare);
    if (field === null) {
      const kvs = await this.#checked(compare);
      return kvs.length === 0 ? name !== "value" && isSatisfied(absent) : kvs.every(isSatisfied);
    }
    const key = storedKey(compare.key);
    const holds = isSatisfied(await this.#keyValue(key) ?? absent);
    const operand = String(BigInt(compare[name] as number | bigint));
    this.#compares.push([key, { name: "compare", field, orders: holds ? orders : 7 - orders, operand }]);
    return holds;
  }

  async #put(request: m.PutRequest): Promise<Respond<m.ResponseOp>> {
    const { key, ignore_value: keepsValue, ignore_lease: keepsLease } = request;
    const span = { key, range_end: noBytes }, keys = storedRange(span);
    const [previous] = keepsValue ? await this.#checked(span) : [];
    const exists = { ...absent, ...span, target: 0, result: 1 };
    if ((keepsValue || keepsLease) && !await this.#holds(exists)) throw etcdError("keyNotFound");
    if (request.lease !== 0n) {
      // The replicas write this note. A foreign key in a lease keeps its owner from revoking it.
      const note = binaryString(attachedKey(request.lease, key));
      this.#call.authorize([{ resource: "keys", right: "write", from: note, to: `${note}\0` }]);
      const granted = grantedPrefix + leaseName(request.lease);
      this.#checkedKeys.add(granted);
      this.attached++;
      if (ttlOf(await this.#entry(granted)) === 0) throw etcdError("leaseNotFound");
    }
    const value = keepsValue ? previous!.value : request.value;
    const lease = keepsLease ? null : optionalLeaseName(request.lease);
    this.#next().etcd(asKey(keys.from), { name: "put", lease, value });
    const replaced = this.#replaced(request.prev_kv ? span : null);
    this.#writes.push({ ...keys, isPut: true });
    return async (header, committed) => ({
      response_put: { header, prev_kv: (await replaced(committed))[0] },
    });
  }

  #delete(request: m.DeleteRequest): Respond<m.ResponseOp> {
    const keys = storedRange(request), index = this.#operations;
    let count = numberIn;
    if (request.range_end.length > 0) {
      if (keys.from < keys.to) this.#next().deleteRange(boundsOf(keys));
      count = (outcome) => (outcome as TxnOutcome & { readonly kind: "deleteRange" }).deleted;
    } else this.#next().etcd(asKey(keys.from), { name: "delete" });
    if (this.#operations === index) {
      return (header) => ({ response_delete_range: { header, deleted: 0, prev_kvs: [] } });
    }
    const replaced = this.#replaced(request.prev_kv ? request : null);
    this.#writes.push(keys);
    return async (header, committed) => ({
      response_delete_range: {
        header,
        deleted: count(committed!.results[index]!),
        prev_kvs: await replaced(committed),
      },
    });
  }

  /** For adding one operation. */
  #next(): UpdatingTxn {
    this.#operations++;
    return this.#txn;
  }

  /** What the next write replaces is read from the history after the commit, so that it conflicts with nothing. */
  #replaced(span: Span | null): (committed: Committed | null) => Promise<m.KeyValue[]> {
    const earlier = this.#writes.length;
    return async (committed) => {
      if (span === null) return [];
      const snapshot = new Snapshot(this.#call, { at: justBefore(committed!.position) });
      const writes = this.#writes.slice(0, earlier);
      return (await this.#read(snapshot, span)).filter((kv) => !isWritten(writes, kv));
    };
  }

  /** No write depends on a Range, so it is read from the history after the commit, and needs no check. */
  #range(request: m.RangeRequest): Respond<m.ResponseOp> {
    if (request.revision > 0) {
      let found: Found;
      this.#historicalReads.push(async () =>
        found = await rangeAtRevision(this.#snapshot, request, this.#budget)
      );
      return (header) => ({ response_range: { header, ...found } });
    }
    const earlier = this.#writes.length;
    return async (header, committed) => {
      const isLast = earlier === this.#writes.length;
      const after = committed === null
        ? this.#snapshot
        : new Snapshot(this.#call, { at: committed.position });
      const snapshot = isLast ? after : new Snapshot(this.#call, { at: justBefore(committed!.position) });
      const writes: Write[] = [];
      for (const { isPut, ...keys } of isLast ? [] : this.#writes.slice(0, earlier)) {
        // No later operation may write a key that has been put.
        const entry = isPut && contains(storedRange(request), keys.from) ? await after.get(keys.from) : null;
        writes.push(entry === null ? keys : { ...keys, kv: after.keyValueOf(entry) });
      }
      return { response_range: { header, ...await range(snapshot, request, this.#budget, writes) } };
    };
  }

  /** Reads keys that must be unchanged at the commit. */
  async #checked(span: Span): Promise<m.KeyValue[]> {
    const keys = storedRange(span);
    if (span.range_end.length === 0) {
      this.#checkedKeys.add(keys.from);
      return [await this.#keyValue(keys.from) ?? []].flat();
    }
    const kvs = await this.#read(this.#snapshot, span);
    if (keys.from < keys.to) this.#txn.checkRange(boundsOf(keys), this.#snapshot.position);
    return kvs;
  }

  async #read(snapshot: Snapshot, span: Span): Promise<m.KeyValue[]> {
    const keys = storedRange(span);
    const entries = span.range_end.length === 0
      ? [await snapshot.get(keys.from) ?? []].flat()
      : snapshot.list(keys);
    const kvs: m.KeyValue[] = [];
    for await (const entry of entries) kvs.push(this.#budget.spend(snapshot.keyValueOf(entry)));
    return kvs;
  }

  async #keyValue(key: string): Promise<m.KeyValue | undefined> {
    const entry = await this.#entry(key);
    return entry === null ? undefined : this.#budget.spend(this.#snapshot.keyValueOf(entry));
  }

  async #entry(key: string): Promise<Entry | null> {
    if (!this.#entries.has(key)) this.#entries.set(key, await this.#snapshot.get(key));
    return this.#entries.get(key)!;
  }
}

/** Compact only raises the oldest revision that clients may use. The history itself is bounded by its size. */
export async function compact(call: Call, revision: number): Promise<m.Header> {
  for (;;) {
    const { entry, position } = await call.kv.read(compactedKey, call.options());
    const now = await call.facade.revisions.atOrAfter(position, call.options());
    if (revision <= call.facade.compactedIn(entry, now)) throw etcdError("compacted");
    if (revision > now) throw etcdError("futureRevision");
    const result = await call.kv.put(compactedKey, { json: revision }, { ifEntry: entry, ...call.options() });
    if (result.ok) return await call.headerAfter(result.version);
  }
}
