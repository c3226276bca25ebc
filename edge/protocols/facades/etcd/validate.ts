/** Validates a transaction before anything is read, and finds what either of its branches may touch. */
import { contains } from "../../../../services/machines/keys.ts";
import type { Need } from "../../../access/needs.ts";
import { codes, etcdError, RpcError } from "./errors.ts";
import { type Span, type StoredRange, storedRange } from "./layout.ts";
import type { Compare, RequestOp, TxnRequest } from "./messages.ts";

/** etcd's default. A nested transaction gets what its parent leaves. */
export const opsMax = 128;

export interface Footprint {
  readonly needs: Extract<Need, { readonly resource: "keys" }>[];
  /** Whether it only has reads that accept stale data. */
  isSerializable: boolean;
  /** Whether it depends on a value or a range, which the replicas cannot compare. */
  needsChecks: boolean;
}

interface Writes {
  readonly puts: Set<string>;
  readonly deletes: StoredRange[];
}

/** Throws etcd's errors. */
export function validate(request: TxnRequest): Footprint {
  const footprint: Footprint = {
    needs: [],
    isSerializable: request.success.length + request.failure.length > 0,
    needsChecks: false,
  };
  validateTxn(request, opsMax, footprint);
  if (footprint.needs.length > 1) writesOfTxn(request);
  return footprint;
}

/** By the target of a compare. */
const comparedFields = ["version", "create", "mod", null, "lease"] as const;

/** Null if the replicas cannot evaluate the compare. */
export function comparedField({ target, range_end }: Compare): typeof comparedFields[number] {
  return range_end.length === 0 ? comparedFields[target] ?? null : null;
}

function validateTxn({ compare, success, failure }: TxnRequest, room: number, footprint: Footprint): void {
  const touch = (span: Span, right: "read" | "write"): void => {
    if (span.key.length === 0) throw etcdError("emptyKey");
    footprint.needs.push({ resource: "keys", right, ...storedRange(span) });
  };
  const ops = Math.max(compare.length, success.length, failure.length);
  if (ops > room) throw etcdError("tooManyOps");
  for (const one of compare) {
    touch(one, "read");
    footprint.needsChecks ||= comparedField(one) === null;
    if (!(one.result >= 0 && one.result <= 3 && one.target >= 0 && one.target <= 4)) {
      throw new RpcError(codes.invalidArgument, "Cannot evaluate a compare with an unknown result or target");
    }
  }
  for (const op of [...success, ...failure]) {
    const { request_range: range, request_put: put, request_delete_range: deletion, request_txn: txn } = op;
    const kinds = Number(!!range) + Number(!!put) + Number(!!deletion) + Number(!!txn);
    if (kinds !== 1) throw etcdError("keyNotFound", "An operation must have exactly one request");
    footprint.isSerializable &&= range?.serializable === true;
    if (range) {
      touch(range, "read");
      const { sort_order: order, sort_target: target } = range;
      if (!(order >= 0 && order <= 2 && target >= 0 && target <= 4)) throw etcdError("invalidSort");
    } else if (put) {
      touch(spanOfKey(put.key), "write");
      footprint.needsChecks ||= put.ignore_value;
      if (put.ignore_value && put.value.length > 0) throw etcdError("valueProvided");
      if (put.ignore_lease && put.lease !== 0n) throw etcdError("leaseProvided");
    } else if (deletion) touch(deletion, "write");
    else validateTxn(txn!, room - ops, footprint);
  }
}

function spanOfKey(key: Uint8Array): Span {
  return { key, range_end: key.subarray(0, 0) };
}

/** Only one branch runs, so the two may write the same keys. */
function writesOfTxn({ success, failure }: TxnRequest): Writes {
  const [a, b] = [writesOf(success), writesOf(failure)];
  return { puts: new Set([...a.puts, ...b.puts]), deletes: [...a.deletes, ...b.deletes] };
}

/** Throws if a key that one operation puts is put or deleted by another. */
function writesOf(ops: readonly RequestOp[]): Writes {
  const all: Writes = { puts: new Set(), deletes: [] };
  const deletesAny = ({ deletes }: Writes, { puts }: Writes): boolean =>
    deletes.length > 0 && [...puts].some((key) => deletes.some((range) => contains(range, key)));
  for (const { request_put: put, request_delete_range: deletion, request_txn: txn } of ops) {
    const own: Writes = txn ? writesOfTxn(txn) : {
      puts: new Set(put ? [storedRange(spanOfKey(put.key)).from] : []),
      deletes: deletion ? [storedRange(deletion)] : [],
    };
    if (deletesAny(own, all) || deletesAny(all, own) || [...own.puts].some((key) => all.puts.has(key))) {
      throw etcdError("duplicateKey");
    }
    for (const key of own.puts) all.puts.add(key);
    all.deletes.push(...own.deletes);
  }
  return all;
}
