/** Compares every value in the tables of docs/reference/limits.md with the constant that enforces it. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { defaultLimits as core } from "../../core/limits.ts";
import { defaultAdmissionLimits as admission } from "../../edge/access/admission.ts";
import { defaultServiceLimits as services, valueBytesCeiling } from "../../services/limits.ts";
import { readTree } from "../tidy/sources.ts";

const root = join(import.meta.dir, "../..");
const { sources } = readTree(root);

/** The number that `pattern` captures in the files under `folder`. All matches must agree. */
function find(folder: string, pattern: RegExp): number {
  const values = new Set(
    sources.filter(({ path }) => path.startsWith(folder))
      .flatMap(({ text }) => [...text.matchAll(new RegExp(pattern, "g"))])
      .map((match) => evaluate(match[1]!)),
  );
  if (values.size !== 1) {
    throw new Error(`Expected one value for ${pattern} in ${folder}, found ${values.size}`);
  }
  return [...values][0]!;
}

/** Evaluates `1_000`, `7 * 24` or `64 << 20`. */
function evaluate(expression: string): number {
  const [product, shift = "0"] = expression.replaceAll("_", "").split("<<");
  return product!.split("*").reduce((result, factor) => result * Number(factor), 2 ** Number(shift));
}

const arithmetic = String.raw`(\d[\d_ *<]*)`;

/** A constant or field, read from the source because most are private to their modules. */
function constant(folder: string, name: string): number {
  return find(folder, new RegExp(String.raw`\b${name}(?:(?:: \w+)? =|:) ${arithmetic}[;,}]`));
}

/** A field of the object constant `name`. */
function field(folder: string, name: string, key: string): number {
  return find(folder, new RegExp(String.raw`const ${name}\b[^=\n]*= \{[^}]*\b${key}: ${arithmetic}`));
}

const idempotencyMs = (): number => constant("services/", "ageMicrosMax") / 1_000;
const ofEtcd = (name: string): number => constant("edge/protocols/facades/etcd", name);
const history = (): number[] => [services.historyBytes, services.historiesBytes];

/** The numbers of each row, in bytes and milliseconds, by the start of its first cell. */
const expected: Readonly<Record<string, () => readonly number[]>> = {
  "Key": () => [services.keyBytesMax],
  "Value, record or message": () => [services.valueBytesMax, valueBytesCeiling],
  "Content type": () => [services.typeBytesMax],
  "Log or consumer name": () => [find("services/", /const logName = .*\{1,(\d+)\}/)],
  "TTL and other durations": () => [constant("services/", "durationMsMax")],
  "Lock TTL": () => [field("services/", "lockTtlRange", "minMs"), constant("services/kv", "ttlMsDefault")],
  "Integers in counters": () => [Number.MAX_SAFE_INTEGER],

  "Timeout": () => [services.timeoutMsMax, services.timeoutMs],
  "Long poll": () => [field("edge/", "defaultHttpLimits", "waitMsMax")],
  "Wait of `erasure`": () => [constant("edge/client", "nodeTimeoutMsMax")],
  "HTTP body": () => [constant("edge/", "batchBodyBytesMax")],
  "Nesting": () => [
    constant("edge/formats/json", "depthMax"),
    constant("edge/formats/cbor", "depthMax"),
  ],
  "Decoded CBOR": () => [constant("edge/", "cborDepthMax"), constant("edge/", "cborItemsMax")],
  "Append": () => [services.batchRecordsMax, services.batchBytesMax],
  "Logs per append": () => [services.logsMax],
  "Groups per message": () => [services.groupsMax],
  "Calls per": () => [constant("edge/", "batchCallsMax")],
  "Values in its results": () => [constant("edge/", "batchValueBytesMax")],
  "Keys per": () => [constant("services/", "getManyKeysMax")],
  "Calls in flight": () => [constant("edge/client", "inFlightMax"), constant("edge/client", "inFlightMin")],
  "Hints per response": () => [constant("edge/formats/hints", "hintsBytesMax")],
  "Hints that a client keeps": () =>
    ["rangesBytesMax", "logsMax"].map((name) => constant("edge/client/routes", name)),
  "URLs that a client discovers": () => [constant("edge/client/nodes", "discoveredMax")],
  "Entries per import": () => [services.pageItemsMax],
  "Items per page": () => [services.pageItemsMax, services.pageItems],
  "Items per CBOR page": () => [constant("edge/", "cborPageItems")],
  "Bytes per scan page": () => [services.pageBytesMax],
  "Bytes per log page": () => [services.pageBytesMax, services.pageBytes],
  "Atomic range deletion": () =>
    ["erasedPerCommand", "erasedRangesMax"].map((name) => constant("services/", name)),
  "Atomic trim": () => [constant("services/", "piecesPerTrim")],
  "Placed ranges within one range of a transaction": () => [constant("services/txn/ranges", "partsMax")],
  "Idempotency key": () => [constant("services/", "idempotencyKeyMax")],

  "Checks and operations":
    () => [constant("services/txn", "defaultStepsMax"), constant("services/txn", "defaultStepsMax")],
  "Values in a transaction": () => [services.batchBytesMax],
  "Entries per `list`": () => [constant("services/txn", "listMax"), find("services/txn", /(\d+), listMax/)],
  "Total reads": () => [services.pageBytesMax, constant("services/", "readEntriesMax")],
  "Parked multi-group commands": () => [services.parkedCommands, services.parkedBytes],

  "Consumers named": () => [constant("services/", "consumersMax")],
  "Schedules per log": () => [constant("services/", "schedulesMax")],
  "Value of a schedule": () => [constant("services/", "scheduledBytesMax")],
  "Interval of a schedule":
    () => [constant("services/queue", "everyMsMin"), constant("services/queue", "everyMsMax")],
  "Records per take": () => [constant("services/queue", "recordsMax")],
  "Lease": () => [constant("services/queue", "msMax"), constant("services/queue", "leaseMsDefault")],
  "Delay": () => [constant("services/", "durationMsMax")],
  "Id of a job": () => [constant("services/queue", "idBytesMax")],
  "Last error": () => [constant("services/queue", "reasonBytesMax")],
  "Attempts": () => [find("services/", /triesDefault, ([\d_]+)/), constant("services/", "triesDefault")],
  "Leased jobs": () => [constant("services/", "openMax")],
  "Runs of consecutive slots": () => [constant("services/machines/queue", "runsMax")],
  "Unfinished jobs of a log": () => [
    constant("services/queue/schedule", "marksMax"),
    constant("services/machines/queue", "schedulesMax"),
  ],
  "Jobs per page": () => [
    constant("services/queue", "recordsMax"),
    constant("services/queue/listing", "limitDefault"),
    services.pageBytes,
  ],
  "Forgotten consumers": () => [constant("services/machines/queue", "forgottenMax")],
  "Stack in a dead letter": () => [constant("services/queue", "stackLengthMax")],
  "Records per `log.delay`": () => [constant("services/", "delayedMax")],

  "Changes kept": history,
  "Index of the history": () => [services.historyIndexBytes],
  "Messages retained": () => [services.retainedMessageBytes, services.retainedMessages],
  "Checkpointed commands": () => [core.retainBytes, core.retainEntries],
  "Idempotency keys per group": () => [services.idempotencyKeys, idempotencyMs()],
  "Duplicate messages": () => [services.idempotencyKeys],
  "Changes of coordinator": () => ["gapsMax", "exactGaps"].map((name) => constant("services/replica", name)),
  "Positions of multi-group commands": () => [constant("services/replica", "positionsMax")],
  "Purges": () => [constant("services/", "purgesMax")],
  "Events per node": () => [constant("edge/health", "eventsMax")],

  "Concurrent requests": () => [constant("edge/", "requestsMax"), constant("edge/", "requestsMin")],
  "Request bodies": () => [constant("edge/", "requestBytesMax")],
  "Unread large": () => [
    constant("edge/", "(?:answer|response)BytesMax"),
    find("edge/", /export const largeBytes: number = ([\d <]+)/),
  ],
  "Unread stream data": () =>
    ["queuedBytesMax", "burstFactor", "readingMs"].map((name) => constant("edge/access", name)),
  "Undecided commands": () => [core.pendingCommands, core.pendingBytes],
  "Concurrent backups": () => [constant("edge/", "backupsMax"), constant("edge/access", "logBackupsMax")],
  "Backups read from one replica": () => [constant("services/backup", "sourcesMax")],
  "Clients following events": () => [constant("edge/", "followersMax")],
  "Value cache": () => [field("edge/", "defaultCheckpointLimits", "cacheBytes")],
  "Data not yet written": () => [field("edge/", "defaultCheckpointLimits", "unwrittenBytes")],
  "Records waiting": () => [constant("edge/node", "backlogBytesMax")],
  "Journal growth": () => [field("edge/", "defaultCheckpointLimits", "slackBytes")],
  "Replication lag": () => [constant("edge/", "readyLagEntries"), constant("edge/", "readyLagMs")],

  "Watches": () => [admission.watchesMax, find("edge/node/memory/budget", /watchesMax: .*share\(([\d <]+),/)],
  "Streams for watches": () => [
    admission.watchStreamsMax,
    find("edge/node/memory/budget", /watchStreamsMax: .*share\(([\d <]+),/),
  ],
  "Other streams and long polls": () => [admission.streamsMax],
  "Connections that have a stream": () => [],
  "Connections to the etcd port": () => [],
  "Streams on one HTTP/2 connection": () =>
    ["bun", "deno"].map((name) =>
      constant("edge/runtime", `${name}StreamsMax`) - constant("edge/", "requestsPerConnection")
    ),
  "Streams of a page": () => [constant("edge/client/connections.ts", "connectionsMax") - 1],
  "Changes that a mirror buffers": () =>
    ["changesMax", "bytesMax"].map((name) => constant("edge/mirror/follower.ts", name)),
  "Renewals beyond": () => [
    admission.renewalsMax,
    ...["renewalsBytesMax", "renewalBytesMax"].map((name) => constant("edge/access", name)),
  ],
  "Renewals while": () => [
    field("edge/node", "backloggedRenewals", "perSecond"),
    constant("edge/node", "backloggedRenewalBytesMax"),
  ],
  "Keep-alive streams": () => [ofEtcd("keepAliveStreamsMin")],

  "Headers": () => [constant("edge/runtime", "headMs")],
  "Idle connection": () => [constant("edge/runtime/serve.ts", "idleMs")],
  "Idle stream": () => [field("edge/", "defaultHttpLimits", "heartbeatMs")],
  "Client not reading": () => [field("edge/", "defaultHttpLimits", "stallMs")],
  "Wait of a write": () => [constant("services/limits", "orderWaitMsMax")],
  "Quorum unreachable": () => [constant("services/", "outageMs")],
  "Multi-group command undecided": () => [constant("services/", "blockedMs")],

  "Cluster, node or group name": () => [1 + find("core/", /const nameRule = .*\{0,(\d+)\}/)],
  "Node or group id": () => [find("core/", /id < 1 \|\| id > ([\d_]+)/)],
  "Key ranges in a cluster": () => [
    constant("edge/cluster/rules/document_size", "rangesMax"),
    constant("edge/cluster/rules/document_size", "boundsSizeMax") / 1e6,
    // Each such prefix is in four bounds of 44 characters.
    Math.floor(constant("edge/cluster/rules/document_size", "boundsSizeMax") / (4 * 44) / 1e4) * 1e4,
  ],
  "The configuration without its key ranges": () => [],
  "Acceptors": () => [constant("edge/", "metaAcceptorsMax")],
  "Shards of a region": () =>
    ["shardsMax", "sparesMax", "togetherMax", "patternLengthMax"].map((name) =>
      constant("edge/cluster/regions/sharding", name)
    ),
  "Size of a region": () =>
    ["perRegionMax", "perMachineMax"].map((name) => constant("edge/cli/deploy", name)),
  "Unfinished key moves": () => [constant("edge/", "openMovesMax"), constant("edge/", "movesPerJob")],
  "Unfinished move jobs, such as calls of `place`":
    () => [constant("edge/", "moveJobsMax"), constant("edge/cluster/", "queuedMax")],
  "Move jobs that wait for a group without a quorum": () => [constant("edge/", "blockedJobsMax")],
  "Size of a move": () => [constant("services/call/memory/move_room", "journalBytes")],
  "Unfinished log moves": () => [constant("edge/", "logMovesMax"), constant("services/", "logsPerBatch")],
  "Slow requests in the log": () =>
    ["slowBurst", "slowIntervalMs", "slowRequestsMax"].map((name) => constant("edge/", name)),
  "Groups in latency metrics": () => [constant("edge/", "latencyGroupsMax")],
  "Reads, and writes, that a node samples": () =>
    ["sampledCallsMax", "samplePeriodMs", "sampleWindowMs", "sampledKeyBytesMax"].map((name) =>
      constant("edge/access", name)
    ),
  "Access tokens": () => [constant("edge/config", "secretsMax")],
  "Certificate, key or CA file": () => [constant("edge/runtime", "pemBytesMax")],
  "Certificate lifetime": () => [
    ...["minMs", "maxMs"].map((key) => field("edge/cli/node/cert", "validRange", key)),
    constant("edge/security/tls", "certificateValidMs"),
  ],
  "Node keys": () => [constant("edge/config", "keysMax"), constant("edge/network/link", "heldKeysMax")],
  "Invitation lifetime": () => [constant("edge/", "inviteMs")],
  "Join token lifetime": () => ["min", "max", "usual"].map((key) => field("edge/cli", "validMs", key)),

  "Credential name": () => [1 + find("edge/security/credentials/record", /\]\{0,(\d+)\}/)],
  "Stored credentials": () => ["credentialsMax", "credentialBytesMax"].map((name) => constant("edge/", name)),
  "Quota rules": () => [constant("edge/", "quotaRulesMax")],
  "Grants per credential": () => [constant("edge/security/credentials", "grantsMax")],
  "Revoked subjects": () => [constant("edge/", "revokedSubjectsMax")],
  "Import of credentials": () => [constant("edge/", "credentialsBodyBytesMax")],
  "Requests with unknown tokens": () => [constant("edge/", "unverifiedRequestsMax")],
  "Callers whose rate": () => [constant("edge/", "rateBucketsMax")],
  "Audit records": () =>
    ["auditRecordsKept", "auditPageMax", "unstoredRecordsMax"].map((name) => constant("edge/", name)),

  "JWT length": () => [constant("edge/", "jwtLengthMax"), constant("edge/", "subjectLengthMax")],
  "JWT lifetime": () => [constant("edge/", "jwtLifetimeMsMax"), constant("edge/admin", "defaultLifetimeMs")],
  "Issuer's clock": () => [constant("edge/security/credentials", "clockToleranceMs")],
  "Public keys per issuer": () => [constant("edge/", "issuerKeysMax"), constant("edge/", "keysTriedMax")],
  "Required claims per issuer": () => [constant("edge/security/credentials", "requirementsMax")],
  "JWKS response": () =>
    ["jwksBytesMax", "jwksKeysMax", "jwksTimeoutMs"].map((name) => constant("edge/", name)),
  "JWKS age": () => [constant("edge/", "jwksRefreshMs"), constant("edge/", "jwksPauseMs")],
  "Requests waiting for a JWKS": () => [constant("edge/", "waitingJwtsMax")],
  "Signature checks": () =>
    ["signatures", "suspectSignatures", "renewals"].map((name) =>
      constant("edge/access/jwt", `${name}PerSecond`)
    ),
  "Cached JWTs": () => [constant("edge/", "verifiedJwtsMax")],
  "Refused tokens":
    () => [constant("edge/", "promptRefusalsPerSecond"), constant("edge/", "delayedBytesMax")],

  "Deno key": () => [constant("edge/protocols/facades", "denoKeyBytesMax")],
  "Deno read": () =>
    ["Ranges", "Entries", "ReadBytes"].map((name) => constant("edge/protocols/facades", `deno${name}Max`)),
  "Deno write": () =>
    ["Checks", "Mutations"].map((name) => constant("edge/protocols/facades", `deno${name}Max`)),
  "Deno watch": () => [constant("edge/protocols/facades", "denoWatchedMax")],
  "Retries of a Deno write": () => [constant("edge/protocols/facades", "denoRetryMs")],

  "gRPC message": () => ["messageBytesMax", "smallMessageBytesMax"].map(ofEtcd),
  "Operations per Txn": () => ["opsMax", "itemsMax"].map(ofEtcd),
  "Data read by one call": () => [ofEtcd("readBytesMax")],
  "Calls that wait": () => [ofEtcd("waitingMax"), ofEtcd("waitingBytesMax"), services.timeoutMs],
  "Shortest lease": () => [ofEtcd("ttlMin") * 1_000],
  "Health watches": () => [ofEtcd("healthWatchesMax")],
  "Leased keys deleted atomically": () =>
    ["atomicKeysMax", "atomicKeyBytesMax", "forwardedKeysMax"].map(ofEtcd),
  "Datagram size": () => [constant("edge/config", "mtuBytesMin"), constant("edge/config", "mtuBytesLimit")],
  "Send queue": () => [
    constant("edge/network/link", "controlBytesMax"),
    constant("edge/network/link", "payloadBytesMax"),
  ],
  "Unread data of a forwarded": () =>
    ["streamWindowBytes", "windowBytesMax", "growthBytesMax"].map((name) =>
      constant("edge/network/forwarding", name)
    ),
  "Bundle of forwarded calls": () => [constant("services/call/peers", "bundleBytesMax")],
  "Unsent forwarded responses": () => [constant("edge/network/forwarding", "heldBytesMax")],
  "Replies above 1 MiB that are arriving from other nodes":
    () => [constant("edge/network/forwarding", "heldBytesMax")],
  "Messages held": () => [constant("edge/network/link", "heldMax"), constant("edge/network/link", "holdMs")],
  "UDP handshakes": () => [
    field("edge/network/link", "handshakeRate", "perSecond"),
    field("edge/network/link", "handshakeRate", "burst"),
    field("edge/network/link", "unprovedRate", "perSecond"),
    field("edge/network/link", "handshakeRatePerPeer", "perSecond"),
  ],
  "UDP replies": () =>
    ["replyRate", "replyRateEach"].map((name) => field("edge/network/link", name, "perSecond")),
  "HTTP/2 handshakes": () =>
    ["perSecond", "burst"].map((key) => field("edge/network/link/http2", "\\w+", key)),
  "Join handshakes": () => ["perSecond", "burst"].map((key) => field("edge/network/link/join", "\\w+", key)),
};

const units: Readonly<Record<string, number>> = {
  KiB: 2 ** 10,
  MiB: 2 ** 20,
  s: 1_000,
  min: 60_000,
  h: 3_600_000,
  day: 86_400_000,
  days: 86_400_000,
  years: 365.25 * 86_400_000,
};

function numbersIn(cell: string): number[] {
  return [...cell.matchAll(/(\d+(?: \d{3})*(?:\.\d+)?)(?: (\w+))?/g)]
    .map(([, digits, unit]) => Number(digits!.replaceAll(" ", "")) * (units[unit ?? ""] ?? 1));
}

const rows = [
  ...readFileSync(join(root, "docs/reference/limits.md"), "utf8").matchAll(/^\| (.+?) \| (.+?) \|/gm),
]
  .filter(([, name]) => name !== "Limit" && name !== "---")
  .map(([, name, value]) => ({
    value: value!,
    name: Object.keys(expected).filter((start) => new RegExp(`^${start}(?![a-z])`).test(name!))
      .sort((a, b) => b.length - a.length)[0] ?? name!,
  }));

test("the page has one row for each limit", () => {
  expect(rows.map(({ name }) => name)).toEqual(Object.keys(expected));
});

for (const { name, value } of rows) {
  test(`${name}: ${value}`, () => expect<unknown>(numbersIn(value)).toEqual(expected[name]?.()));
}
