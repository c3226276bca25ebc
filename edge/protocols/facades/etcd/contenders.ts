/**
 * The queue behind a lock or an election, with the keys that etcd's clients use for theirs: each contender has the key
 * `NAME/LEASE` with its lease, and the one that was created first is the owner.
 */
import type { Version } from "../../../../services/api.ts";
import { roomOf } from "../../../../services/call/memory/stream_room.ts";
import { binaryBytes, binaryString } from "../../../../services/memory/bytes.ts";
import { hasCode } from "../../../util/errors.ts";
import { emptyMessage, type Type } from "../protobuf.ts";
import { whenAvailable } from "../waiting.ts";
import { Call, type Duplex } from "./call.ts";
import { RpcError } from "./errors.ts";
import { boundsOf, noBytes, storedKey, storedRange, withPrefix } from "./layout.ts";
import { grant } from "./leases.ts";
import * as m from "./messages.ts";
import { ReadBudget } from "./range.ts";
import { put } from "./single.ts";
import { linearizable, Snapshot } from "./snapshot.ts";
import { transact } from "./txn.ts";

/** Of the lease that a contender gets if it names none, as in etcd. */
const defaultTtl = 60;
const createTarget = 1, modTarget = 2;

export type Waiting = Pick<Duplex<unknown, unknown>, "signal" | "patiently">;

export interface Contenders {
  readonly header: m.Header;
  readonly position: Version;
  /** The owner is first. */
  readonly kvs: readonly m.KeyValue[];
}

export function keysOf(name: Uint8Array): ReturnType<typeof withPrefix> {
  return withPrefix(`${storedKey(name)}/`);
}

export async function contenders(call: Call, name: Uint8Array): Promise<Contenders> {
  const [snapshot, budget] = [new Snapshot(call, linearizable), new ReadBudget()];
  const kvs: m.KeyValue[] = [];
  for await (const entry of snapshot.list(keysOf(name))) kvs.push(budget.spend(snapshot.keyValueOf(entry)));
  kvs.sort((a, b) => a.create_revision - b.create_revision);
  return { header: await snapshot.header(), position: snapshot.position, kvs };
}

/** For one step of a call that has been accepted and may wait for long. */
export function nextStep({ facade, session }: Call): Call {
  return new Call(facade, session.exempt());
}

/** Joins the queue, and waits until the key is the owner. `kv` is null if the key is deleted first, as by its lease. */
export async function acquire(
  call: Call,
  { signal, patiently }: Waiting,
  request: { readonly name: Uint8Array; readonly lease: bigint; readonly value?: Uint8Array },
): Promise<{ readonly header: m.Header; readonly kv: m.KeyValue | null }> {
  const { name, value = noBytes } = request;
  const lease = request.lease ||
    (await patiently(() => grant(nextStep(call), { TTL: defaultTtl, ID: 0n }))).ID;
  const key = binaryBytes(`${binaryString(name)}/${lease.toString(16)}`);
  // An existing key keeps its place. Writing it again disarms the withdrawal of an earlier call, which may still be on its way.
  const joined = await patiently(() =>
    put(nextStep(call), filled(m.PutRequest, { key, value, lease, prev_kv: true }))
  );
  const { revision } = joined.header!;
  // The lease may own the lock through an earlier call, whose client relies on that.
  let mayWithdraw = joined.prev_kv === undefined;
  try {
    for (;;) {
      const found = await whenAvailable(call.facade.options.access, signal, async () => {
        const { header, position, kvs } = await contenders(nextStep(call), name);
        const at = kvs.findIndex((kv) => binaryString(kv.key) === binaryString(key));
        if (at < 0) return { header, kv: null };
        if (at === 0) {
          const isOurs = kvs[0]!.mod_revision === revision || await rewrite(nextStep(call), kvs[0]!);
          return isOurs ? { header, kv: kvs[0]! } : null;
        }
        mayWithdraw = true;
        await changeOf(nextStep(call), kvs[at - 1]!.key, position, signal);
        return null;
      }).catch(unlessCompacted);
      signal.throwIfAborted();
      if (found !== null) return found;
    }
  } catch (error) {
    // The client of a node that stops calls another one, and should keep its place.
    if (mayWithdraw && !call.facade.options.access.isDraining()) void withdraw(call, key, revision);
    throw error;
  }
}

/** Disarms the withdrawal of a later call with the same lease. False if the key has been deleted. */
async function rewrite(call: Call, { key, create_revision }: m.KeyValue): Promise<boolean> {
  const request_put = filled(m.PutRequest, { key, ignore_value: true, ignore_lease: true });
  return (await transact(call, ifCreatedAt(key, create_revision, { request_put }))).succeeded;
}

/** After a gap in the history, the caller reads the keys again. */
export function unlessCompacted(error: unknown): null {
  if (hasCode(error, "compacted")) return null;
  throw error;
}

async function changeOf(call: Call, key: Uint8Array, after: Version, signal: AbortSignal): Promise<void> {
  const keys = boundsOf(storedRange({ key, range_end: noBytes }));
  for await (const { kind } of call.kv.watch(keys, { after, signal })) if (kind !== "caught-up") break;
  // The watch has reserved room for a value that is not sent.
  roomOf(signal)?.reserve(0);
}

/** Runs as the node, since the caller's token may be the reason. If it fails, the key ends with its lease. */
async function withdraw({ facade }: Call, key: Uint8Array, mod_revision: number): Promise<void> {
  const request = guarded({ key, target: modTarget, mod_revision }, deletionOf(key));
  try {
    await whenAvailable(
      facade.options.access,
      new AbortController().signal,
      () => transact(new Call(facade, facade.own), request),
    );
  } catch (error) {
    if (hasCode(error, "closed")) return;
    const reason = error instanceof RpcError && error.reason || (error as Error).message;
    facade.options.log(`Cannot remove the key of a cancelled etcd lock or campaign: ${reason}`);
  }
}

/** Applies the operation only to the key that was created at this revision. */
export function ifCreatedAt(key: Uint8Array, create_revision: number, operation: m.RequestOp): m.TxnRequest {
  return guarded({ key, target: createTarget, create_revision }, operation);
}

export function deletionOf(key: Uint8Array): m.RequestOp {
  return { request_delete_range: filled(m.DeleteRequest, { key }) };
}

function guarded(compare: Partial<m.Compare>, operation: m.RequestOp): m.TxnRequest {
  return { compare: [filled(m.Compare, compare)], success: [operation], failure: [] };
}

export function filled<T>(type: Type<T>, fields: Partial<T>): T {
  return { ...emptyMessage(type.fields!()), ...fields } as T;
}
