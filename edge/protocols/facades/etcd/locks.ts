/** The lock and election services, which clients use that do not implement these recipes themselves. */
import { roomOf } from "../../../../services/call/memory/stream_room.ts";
import { binaryString } from "../../../../services/memory/bytes.ts";
import type { Decoded, Encodable } from "../protobuf.ts";
import type { Call, Duplex } from "./call.ts";
import {
  acquire,
  contenders,
  deletionOf,
  filled,
  ifCreatedAt,
  keysOf,
  nextStep,
  unlessCompacted,
  type Waiting,
} from "./contenders.ts";
import { codes, RpcError } from "./errors.ts";
import { boundsOf, keysPrefix, noBytes } from "./layout.ts";
import * as m from "./messages.ts";
import { deleteRange } from "./single.ts";
import { transact } from "./txn.ts";

type Named = Decoded<typeof m.LeaderRequest>;
type Leading = Decoded<typeof m.ProclaimRequest>;
type Leader = Encodable<Decoded<typeof m.LeaderResponse>>;
type HeaderOnly = Decoded<typeof m.HeaderResponse>;

/** Clients recognise these by their text. */
const expired = "mutex: session is expired";
const notLeader = "election: not leader";
const noLeader = "election: no leader";

export async function lock(
  call: Call,
  request: Decoded<typeof m.LockRequest>,
  waiting: Waiting,
): Promise<Decoded<typeof m.LockResponse>> {
  const { header, kv } = await acquire(call, waiting, request);
  if (kv === null) throw new RpcError(codes.unknown, expired, "Its lease has ended, or its key was deleted");
  return { header, key: kv.key };
}

export async function unlock(call: Call, { key }: Decoded<typeof m.UnlockRequest>): Promise<HeaderOnly> {
  return { header: (await deleteRange(call, filled(m.DeleteRequest, { key }))).header };
}

export async function campaign(
  call: Call,
  request: Decoded<typeof m.CampaignRequest>,
  waiting: Waiting,
): Promise<Decoded<typeof m.CampaignResponse>> {
  const { header, kv } = await acquire(call, waiting, request);
  if (kv === null) {
    throw new RpcError(codes.unknown, notLeader, "Its lease has ended, or its key was deleted");
  }
  return { header, leader: { name: request.name, key: kv.key, rev: kv.create_revision, lease: kv.lease } };
}

export async function proclaim(call: Call, request: Leading): Promise<HeaderOnly> {
  const { key, rev, lease } = leaderIn(request);
  // A put without a lease would detach the key from the campaign's, and the leadership would never expire.
  const request_put = filled(m.PutRequest, { key, lease, ignore_lease: lease === 0n, value: request.value });
  // A missing key has the creation revision 0.
  const { header, succeeded } = await transact(call, ifCreatedAt(key, rev || -1, { request_put }));
  if (!succeeded) throw new RpcError(codes.unknown, notLeader);
  return { header };
}

export async function resign(call: Call, request: Pick<Leading, "leader">): Promise<HeaderOnly> {
  const { key, rev } = leaderIn(request);
  return { header: (await transact(call, ifCreatedAt(key, rev, deletionOf(key)))).header };
}

function leaderIn({ leader }: Pick<Leading, "leader">): NonNullable<Leading["leader"]> {
  if (leader === undefined) throw new RpcError(codes.unknown, '"leader" field must be provided');
  return leader;
}

export async function leader(call: Call, { name }: Named): Promise<Leader> {
  const { header, kvs: [kv] } = await contenders(call, name);
  if (kv === undefined) throw new RpcError(codes.unknown, noLeader);
  return { header, kv };
}

/** Sends the leader, and then each new leader and each value that one proclaims. */
export async function observe(call: Call, stream: Duplex<Named, Leader>): Promise<void> {
  const { signal } = stream;
  const name = (await stream.next())?.name ?? noBytes;
  let sent: m.KeyValue | undefined;
  const isSent = (key: Uint8Array): boolean =>
    sent !== undefined && binaryString(key) === binaryString(sent.key);
  const followLeader = async (): Promise<void> => {
    const step = nextStep(call);
    const { header, position: after, kvs: [first] } = await contenders(step, name);
    if (first && !(isSent(first.key) && first.mod_revision === sent!.mod_revision)) {
      await stream.send({ header, kv: first });
    }
    sent = first;
    for await (const change of step.kv.watch(boundsOf(keysOf(name)), { after, signal })) {
      if (change.kind === "caught-up") continue;
      if (change.kind !== "put") {
        if (isSent(change.keyBytes.subarray(keysPrefix.length))) return;
        continue;
      }
      const kv = call.facade.revisions.keyValueOf(change.entry);
      if (sent === undefined || isSent(kv.key)) {
        await stream.send({ header: call.facade.header(kv.mod_revision), kv: sent = kv });
      }
      roomOf(signal)?.reserve(0);
    }
  };
  while (!signal.aborted) await stream.patiently(followLeader).catch(unlessCompacted);
}
