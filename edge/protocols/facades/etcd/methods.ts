/** The supported methods, with their gRPC paths and those of the JSON gateway. */
import { isLoopback } from "../../../config/read.ts";
import { hasCode } from "../../../util/errors.ts";
import type { Encodable, Type } from "../protobuf.ts";
import type { Call, Duplex } from "./call.ts";
import type { Waiting } from "./contenders.ts";
import { codes, etcdError, RpcError } from "./errors.ts";
import { keepAlive } from "./keep_alive.ts";
import { grant, listLeases, revoke, timeToLive } from "./leases.ts";
import { campaign, leader, lock, observe, proclaim, resign, unlock } from "./locks.ts";
import * as m from "./messages.ts";
import { checkHealth, etcdVersion, watchHealth } from "./probes.ts";
import { deleteRange, put, range } from "./single.ts";
import { local, Snapshot } from "./snapshot.ts";
import { compact, transact } from "./txn.ts";
import { WatchStream } from "./watch.ts";

/** What a method may know about the connection. */
export interface Peer {
  /** The URL at which the client has reached this node. */
  readonly url: string;
  header(name: string): string | undefined;
  address(): string | null;
}

export type Method<Request = unknown, Response = unknown> =
  & {
    /** See `grpcPathOf`. */
    readonly name: string;
    /** After `/v3/`. */
    readonly paths: readonly string[];
    readonly request: Type<Request>;
    readonly response: Type<Response>;
  }
  & (
    | {
      /** `public`: needs no token. `write`: refused while the node is stopping. */
      readonly kind: "public" | "read" | "write";
      run(call: Call, request: Request, peer: Peer): Promise<Encodable<Response>>;
    }
    | {
      readonly kind: "stream";
      /** A result is the only response of a unary call that may wait for long. */
      run(
        call: Call,
        stream: Duplex<Request, Encodable<Response>>,
        peer: Peer,
      ): Promise<Encodable<Response> | void>;
    }
  );

function unary<Request, Response>(
  [name, ...paths]: readonly [string, ...string[]],
  kind: "public" | "read" | "write",
  [request, response]: readonly [Type<Request>, Type<Response>],
  run: (call: Call, request: Request, peer: Peer) => Promise<Encodable<Response>>,
): Method {
  return { name, paths, kind, request, response, run } as Method;
}

function streaming<Request, Response>(
  [name, ...paths]: readonly [string, ...string[]],
  [request, response]: readonly [Type<Request>, Type<Response>],
  run: (call: Call, stream: Duplex<Request, Encodable<Response>>, peer: Peer) => Promise<void>,
): Method {
  return { name, paths, kind: "stream", request, response, run } as Method;
}

/** A unary call that is admitted like a stream, so that it holds no request slot while it waits. */
function waiting<Request, Response>(
  [name, ...paths]: readonly [string, ...string[]],
  [request, response]: readonly [Type<Request>, Type<Response>],
  serve: (call: Call, request: Request, waiting: Waiting) => Promise<Encodable<Response>>,
): Method {
  const run = async (call: Call, stream: Duplex<Request, unknown>): Promise<Encodable<Response>> => {
    const request = await stream.next();
    if (request !== null && await stream.next() === null) return await serve(call, request, stream);
    throw new RpcError(codes.invalidArgument, `Cannot serve ${name}: it takes exactly one message`);
  };
  return { name, paths, kind: "stream", request, response, run } as Method;
}

// deno-fmt-ignore
export const methods: readonly Method[] = [
  unary(["KV/Range", "kv/range"], "read", [m.RangeRequest, m.RangeResponse], range),
  unary(["KV/Put", "kv/put"], "write", [m.PutRequest, m.PutResponse], put),
  unary(["KV/DeleteRange", "kv/deleterange"], "write", [m.DeleteRequest, m.DeleteResponse], deleteRange),
  unary(["KV/Txn", "kv/txn"], "write", [m.TxnRequest, m.TxnResponse], transact),
  unary(["KV/Compact", "kv/compaction"], "write", [m.CompactRequest, m.HeaderResponse],
    async (call, { revision }) => ({ header: await compact(call, revision) })),
  streaming(["Watch/Watch", "watch"], [m.WatchRequest, m.WatchResponse],
    (call, stream, peer) => new WatchStream(call, stream).run(peer.header("hasleader") === "true")),
  unary(["Lease/LeaseGrant", "lease/grant"], "write", [m.GrantRequest, m.LeaseResponse], grant),
  unary(["Lease/LeaseRevoke", "lease/revoke", "kv/lease/revoke"], "write", [m.LeaseId, m.HeaderResponse], revokeLease),
  streaming(["Lease/LeaseKeepAlive", "lease/keepalive"], [m.LeaseId, m.LeaseResponse], keepAlive),
  unary(["Lease/LeaseTimeToLive", "lease/timetolive", "kv/lease/timetolive"], "read",
    [m.TimeToLiveRequest, m.TimeToLiveResponse], timeToLive),
  unary(["Lease/LeaseLeases", "lease/leases", "kv/lease/leases"], "read", [m.Empty, m.LeasesResponse], listLeases),
  unary(["Maintenance/Status", "maintenance/status"], "read", [m.Empty, m.StatusResponse], status),
  unary(["Maintenance/Alarm", "maintenance/alarm"], "read", [m.AlarmRequest, m.HeaderResponse], alarms),
  unary(["Cluster/MemberList", "cluster/member/list"], "read", [m.Empty, m.MembersResponse], members),
  unary(["Auth/Authenticate", "auth/authenticate"], "public", [m.AuthenticateRequest, m.AuthenticateResponse], logIn),
  waiting(["v3lockpb.Lock/Lock", "lock/lock"], [m.LockRequest, m.LockResponse], lock),
  unary(["v3lockpb.Lock/Unlock", "lock/unlock"], "write", [m.UnlockRequest, m.HeaderResponse], unlock),
  waiting(["v3electionpb.Election/Campaign", "election/campaign"], [m.CampaignRequest, m.CampaignResponse], campaign),
  unary(["v3electionpb.Election/Proclaim", "election/proclaim"], "write", [m.ProclaimRequest, m.HeaderResponse], proclaim),
  unary(["v3electionpb.Election/Leader", "election/leader"], "read", [m.LeaderRequest, m.LeaderResponse], leader),
  streaming(["v3electionpb.Election/Observe", "election/observe"], [m.LeaderRequest, m.LeaderResponse], observe),
  unary(["v3electionpb.Election/Resign", "election/resign"], "write", [m.ResignRequest, m.HeaderResponse], resign),
  unary(["grpc.health.v1.Health/Check"], "public", [m.HealthRequest, m.HealthResponse], checkHealth),
  streaming(["grpc.health.v1.Health/Watch"], [m.HealthRequest, m.HealthResponse], watchHealth),
];

/** A name without a package belongs to etcd's main one. */
export function grpcPathOf(name: string): string {
  return name.includes(".") ? `/${name}` : `/etcdserverpb.${name}`;
}

/** Whether it needs no token. */
export function isPublic({ kind, run }: Method): boolean {
  return kind === "public" || run === watchHealth;
}

export function unsupported(what: string): RpcError {
  return new RpcError(codes.unimplemented, `Cannot serve ${what}: Carillon's etcd port does not support it`);
}

function localHeader(call: Call): Promise<m.Header> {
  return new Snapshot(call, local).header();
}

async function revokeLease(call: Call, { ID }: { readonly ID: bigint }): Promise<{ header: m.Header }> {
  const position = await revoke(call, ID);
  if (position === null) throw etcdError("leaseNotFound");
  return { header: await call.headerAfter(position) };
}

async function status(call: Call) {
  const { nodes, groups, journalBytes } = await call.facade.own.service.status();
  const group = groups.find(({ id }) => id === call.facade.home());
  return {
    header: await localHeader(call),
    version: etcdVersion,
    dbSize: journalBytes,
    dbSizeInUse: journalBytes,
    leader: nodes.find(({ name }) => name === group?.coordinator)?.id,
    raftIndex: group?.decided,
    raftAppliedIndex: group?.decided,
    raftTerm: 1,
  };
}

async function alarms(call: Call, { action }: { readonly action: number }): Promise<{ header: m.Header }> {
  if (action !== 0) throw unsupported("changes of alarms");
  return { header: await localHeader(call) };
}

/** Nodes do not publish their etcd ports. Those on other machines are assumed to use the same one as this node. */
async function members(call: Call, _: unknown, { url }: Peer) {
  const { topology, self } = call.facade.options;
  const own = URL.canParse(url) ? new URL(url) : null;
  const urlsOf = (id: number, http: string): string[] => {
    if (own === null || id === self) return own === null ? [] : [url];
    const host = URL.canParse(http) ? new URL(http).hostname : "localhost";
    return isLoopback(host.replace(/^\[|\]$/g, ""))
      ? []
      : [`${own.protocol}//${host}${own.port && ":"}${own.port}`];
  };
  return {
    header: await localHeader(call),
    members: topology.nodes.map(({ id, name, link, http }) => ({
      ID: id,
      name,
      // Clients expect a URL with a port. A standalone node has no link address.
      peerURLs: [link === "" ? url : `http://${link}`],
      clientURLs: urlsOf(id, http),
    })),
  };
}

/** The password is an access token, and is returned as the session's token. The user name is ignored. */
async function logIn(call: Call, { password }: { readonly password: string }, peer: Peer) {
  const { access } = call.facade.options;
  if (!access.requiresToken) throw etcdError("authNotEnabled");
  try {
    await access.authenticate({ token: password, tokenField: "password", address: () => peer.address() });
  } catch (error) {
    throw hasCode(error, "unauthenticated") ? etcdError("authFailed", error.message) : error;
  }
  return { header: await localHeader(call), token: password };
}
