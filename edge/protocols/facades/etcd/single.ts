/** Range, Put and DeleteRange as transactions of one operation. The plain get and put take a shorter path. */
import type { Call } from "./call.ts";
import { asKey, storedKey } from "./layout.ts";
import type * as m from "./messages.ts";
import { isFiltered } from "./range.ts";
import { nullIfCompacted } from "./revisions.ts";
import { local } from "./snapshot.ts";
import { numberIn, transact } from "./txn.ts";

type Response<Name extends keyof m.ResponseOp> = NonNullable<m.ResponseOp[Name]>;

function only(op: m.RequestOp): m.TxnRequest {
  return { compare: [], success: [op], failure: [] };
}

export async function range(call: Call, request: m.RangeRequest): Promise<m.RangeResponse> {
  const { key } = request;
  const isPlain = key.length > 0 && request.range_end.length === 0 && request.revision <= 0 &&
    request.sort_order === 0 && request.sort_target === 0 && !request.keys_only && !request.count_only &&
    !isFiltered(request);
  if (isPlain) {
    const options = request.serializable ? { ...local, ...call.options() } : call.options();
    const { entry, position } = await call.kv.read(asKey(storedKey(key)), options);
    const kvs = entry === null ? [] : [call.facade.revisions.keyValueOf(entry, key)];
    const header = await call.headerAt(position).catch(nullIfCompacted);
    if (header !== null) return { header, kvs, more: false, count: kvs.length };
  }
  return (await transact(call, only({ request_range: request }))).responses[0]!.response_range!;
}

export async function put(call: Call, request: m.PutRequest): Promise<Response<"response_put">> {
  const { key, value, lease } = request;
  const isPlain = key.length > 0 && lease === 0n && !request.ignore_value && !request.ignore_lease &&
    !request.prev_kv;
  if (isPlain) {
    const result = await call.txn().etcd(asKey(storedKey(key)), { name: "put", lease: "", value }).commit(
      call.writeOptions(),
    );
    if (result.ok) return { header: call.facade.header(numberIn(result.results[0]!)), prev_kv: undefined };
  }
  return (await transact(call, only({ request_put: request }))).responses[0]!.response_put!;
}

export async function deleteRange(
  call: Call,
  request: m.DeleteRequest,
): Promise<Response<"response_delete_range">> {
  return (await transact(call, only({ request_delete_range: request }))).responses[0]!.response_delete_range!;
}
