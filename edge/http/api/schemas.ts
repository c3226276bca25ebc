/** JSON Schemas of the response bodies. Clients should ignore unknown fields. */
import { problems } from "../../formats/problems.ts";
import type { Schema } from "./operation.ts";
import { positionPattern } from "./parameters.ts";

/** An object with these fields. A name that ends in "?" marks an optional field. */
export function object(fields: Readonly<Record<string, Schema>>, description?: string): Schema {
  const required = Object.keys(fields).filter((name) => !name.endsWith("?"));
  return {
    type: "object",
    ...(description === undefined ? {} : { description }),
    ...(required.length === 0 ? {} : { required }),
    properties: Object.fromEntries(
      Object.entries(fields).map(([name, schema]) => [name.replace(/\?$/, ""), schema]),
    ),
  };
}

const text = (description?: string): Schema => ({
  type: "string",
  ...(description === undefined ? {} : { description }),
});
const nameList: Schema = { type: "array", items: { type: "string" } };
const count = (description?: string): Schema => ({
  type: "integer",
  minimum: 0,
  ...(description === undefined ? {} : { description }),
});
const number = (description?: string): Schema => ({
  type: "number",
  ...(description === undefined ? {} : { description }),
});
const boolean: Schema = { type: "boolean" };
const orNull = (schema: Schema): Schema => ({ ...schema, type: [schema["type"], "null"] });
const one = (...values: string[]): Schema => ({ type: "string", enum: values });
const position: Schema = {
  type: "string",
  pattern: positionPattern,
  description: "A position in the total order: 20 hex digits that sort as text.",
};
const list = (name: string): Schema => ({ type: "array", items: ref(name) });

export function ref(name: string): Schema {
  return { $ref: `#/components/schemas/${name}` };
}

/** A value in JSON has one of these two fields. In CBOR it is a byte string, `bytes`. */
const payload = {
  "type?": text("The content type; empty if none was given."),
  "text?": text("The value, if it is UTF-8."),
  "base64?": { type: "string", contentEncoding: "base64", description: "The value, if it is not UTF-8." },
  "bytes?": { description: "The value in CBOR, as a byte string." },
};
const key = {
  key: text("The key. Bytes that are not UTF-8 are shown as replacement characters."),
  "key64?": {
    type: "string",
    contentEncoding: "base64url",
    description: "The exact key, if it is not UTF-8.",
  },
};
const range = { from: text(), to: orNull(text()) };
const generation = {
  "generation?": count("The number of times that a log with this name has been deleted."),
};
const appendedAt = { "appendedAtMs?": count("When the record was appended, in milliseconds since 1970.") };
const logInfo = {
  name: text(),
  ...generation,
  group: text("The group that orders the log."),
  first: count("The offset of the oldest record that is kept."),
  next: count("The offset that the next new record will get."),
  bytes: count(),
  "retention?": object(
    { "ageMs?": count(), "bytes?": count(), "records?": count() },
    "The limits beyond which records are deleted. Absent if everything is kept.",
  ),
  "firstAtMs?": count("When the oldest kept record was appended or restored, in milliseconds since 1970."),
  position,
};
const consumer = {
  log: text(),
  name: text(),
  waiting: count("Records waiting for delivery."),
  delayed: count("Waiting records whose delay has not elapsed."),
  leased: count("Records currently leased to workers."),
  done: count(),
  retried: count("The number of redeliveries."),
  failed: count("Records moved to the dead-letter log."),
  needed: count("The offset of the oldest unfinished record."),
  position,
};
const extent = { log: text(), first: count("The first new offset."), next: count("The offset after them.") };
const message = { position, groups: nameList, ...payload };
const caughtUp = object(
  { kind: one("caught-up"), position },
  "Everything up to this position has been sent.",
);
const stalled = object(
  { kind: one("stalled"), group: text(), forMs: number() },
  "Deliveries are waiting for this group.",
);

/** A command of /v1/order, without its data. */
function command(kind: string, fields: Readonly<Record<string, Schema>>): Schema {
  const skipped = count("With `every`: the number of commands omitted before this one.");
  return object({ kind: one(kind), position, group: text(), ...fields, "skipped?": skipped });
}
const keyOrBytes = { "key?": text(), "key64?": text("The key in base64url, if it is not UTF-8.") };
const keyRanges: Schema = {
  type: "array",
  items: object({ start: object(keyOrBytes), "end?": object(keyOrBytes) }),
};

const check = object({
  name: text(),
  ok: boolean,
  reason: text("Why the check failed; empty if it passed."),
});
const group = {
  id: count(),
  name: text(),
  shape: one("star", "ring"),
  acceptors: nameList,
  coordinator: orNull(text()),
  ballot: text(),
  decided: count(),
  spans: nameList,
  keys: { type: "array", items: object(range) },
  roles: nameList,
  lag: count("Entries that this node has not delivered yet."),
  lagMs: orNull(number()),
};
const member = {
  id: count(),
  name: text(),
  region: text(),
  http: text("The advertised URL of its HTTP API; empty if it has none."),
  connected: boolean,
  rttMs: orNull(number()),
};
/** A value is null if the driver does not measure it. Optional fields come from the driver. */
const link = {
  peer: text("The other node."),
  region: text(),
  connected: boolean,
  rttMs: orNull(number("The round-trip time.")),
  suspected: { type: "boolean", description: "Whether heartbeats are overdue." },
  heardMsAgo: orNull(number("Time since the last heartbeat.")),
  learnedKey: orNull(text("The node key that the peer presented in the join handshake.")),
  "address?": text(),
  "driver?": one("udp", "h2"),
  "reason?": text("Why this driver was chosen."),
  "connectedMs?": orNull(number()),
  "lossRatio?": orNull(number()),
  "lost?": orNull(count()),
  "retransmitted?": orNull(count()),
  "mtuBytes?": orNull(count()),
  "congestionWindowBytes?": orNull(count()),
  "queuedBytes?": count(),
  "sent?": count("Messages."),
  "received?": count("Messages."),
  "sentBytes?": count(),
  "receivedBytes?": count(),
  "dropped?": count("Messages that were not sent."),
  "reconnects?": count(),
  "udp?": {
    type: ["object", "null"],
    properties: {
      state: one("trying", "open", "failing"),
      failure: orNull(text()),
      failingMs: orNull(number()),
      passedBytes: orNull(count()),
      stuckBytes: orNull(count()),
    },
  },
};
const waits = {
  type: "array",
  items: object({ groups: nameList, on: text(), forMs: number() }),
  description: "Merges of this node that wait for a group.",
};
const blocked = {
  type: "array",
  items: object({
    group: text(),
    by: nameList,
    sinceMs: number(),
    commands: count(),
    keys: { type: "array", items: text() },
    logs: nameList,
    messages: { type: "boolean" },
  }),
  description:
    "For each group, the commands that wait for the groups `by`, and the first 20 keys and logs that they block.",
};

const ownedKeys: Schema = {
  type: "array",
  description: "Key ranges: `from` is inclusive, `to` is exclusive (null: unbounded).",
  items: object({ from: text(), to: orNull(text()) }),
};

const moveProgress = {
  source: text(),
  target: text(),
  state: one("moving", "moved", "cancelled"),
  cancellable: boolean,
  blockedBy: { ...nameList, description: "Groups without a quorum that its next step needs." },
  description: text(),
};

const configuredRegion = object({
  name: text(),
  nodes: nameList,
  policy: orNull(object({
    group: text(),
    survive: one("node", "region"),
    replicas: { ...nameList, type: ["string", "array"], description: "`home`, `all`, or a list of regions." },
    state: one("active", "leaving"),
  }, "Null unless the region has been added.")),
  groups: { ...nameList, description: "The group of its policy, or else those that it coordinates." },
  keys: ownedKeys,
  write: orNull(
    object({ region: text(), roundTripMs: orNull(number()) }, "The farthest region that a write waits for."),
  ),
  survives: orNull(
    object({ nodes: count(), region: boolean }, "The failures after which it still accepts writes."),
  ),
  storedIn: nameList,
});

const configuredGroup = object({
  name: text(),
  id: count(),
  acceptors: nameList,
  learners: nameList,
  proposers: nameList,
  ring: { ...nameList, description: "All nodes with a role in the group, in ring order." },
  q1: count("Election quorum (Paxos phase 1)."),
  q2: count("Write quorum (Paxos phase 2)."),
  shape: one("star", "ring"),
  leadMs: number(),
  spans: nameList,
  keys: ownedKeys,
});

const config = {
  version: count("The number of runtime changes; 0 while the configuration files define the cluster."),
  cluster: text(),
  merge: one("ts", "rr"),
  "turn?": count("Present with the merge `rr`, as are the next two."),
  "skipRate?": number(),
  "skipIntervalMs?": number(),
  nodes: {
    type: "array",
    items: object({
      name: text(),
      id: count(),
      region: text(),
      link: text(),
      http: text(),
      keys: { ...nameList, description: "Public keys, or the public part of a join token." },
      state: one("member", "invited", "drained", "leaving"),
    }),
  },
  groups: { type: "array", items: configuredGroup },
  "configurationGroup?": { ...configuredGroup, description: "The group that orders changes of the cluster." },
  "moves?": {
    type: "array",
    description: "Unfinished key moves, oldest first.",
    items: object({
      number: count(),
      from: text(),
      to: orNull(text()),
      ...moveProgress,
    }),
  },
  "logMoves?": {
    type: "array",
    description: "Unfinished log moves, oldest first.",
    items: object({ number: count(), "name?": text(), "prefix?": text(), ...moveProgress }),
  },
  "regions?": { type: "array", items: configuredRegion },
  pending: { ...nameList, description: "Requested changes that are not complete." },
};

const expiry = {
  "expiresAtMs?": count("When the entry expires, in milliseconds since 1970. Absent if it has no TTL."),
};
const more = {
  "more?": {
    ...boolean,
    description: "More changes at this position follow, so do not resume from it yet.",
  },
};

const terms = {
  grants: list("Grant"),
  "expiresAtMs?": count("Unix milliseconds."),
  "rate?": count("Requests per second at each node."),
  "streams?": count("Open streams and waiting requests at each node."),
};

export const schemas = {
  Entry: object({ ...key, version: position, ...expiry, ...payload }),
  EntryPage: object({
    entries: list("Entry"),
    cursor: orNull(text("Send it to get the next page; null on the last one.")),
    position,
  }),
  AddedEntry: object({ ...key, version: position, ...expiry }),
  IncrementedEntry: object({ value: number("The new value."), ...expiry, version: position }),
  RenewedEntry: object({
    renewed: { type: "boolean", description: "False if the entry has no TTL, so nothing was changed." },
    ...expiry,
    position,
  }),
  CountedEntries: object({ count: count("Number of entries."), position }),
  DeletedEntries: object({ deleted: count("Number of entries."), position }),
  WrittenEntries: object({
    written: count(),
    existing: count("Entries skipped because their keys existed."),
    "ended?": count("Entries skipped because they had expired."),
    position,
  }),
  Change: {
    oneOf: [
      object({ kind: one("put"), ...key, version: position, ...expiry, ...payload, ...more }),
      object({ kind: one("delete"), ...key, position, ...more }),
      caughtUp,
    ],
  },
  Log: object(logInfo),
  CreatedLog: object({ ...logInfo, created: boolean }),
  LogList: object({ logs: list("Log"), "cursor?": orNull(text("Present if the answer is a page.")) }),
  Record: object({ offset: count(), position, ...appendedAt, ...payload }),
  NewRecord: object({
    "text?": text(),
    "json?": { description: "Any JSON. It is stored as it was sent." },
    "base64?": { type: "string", contentEncoding: "base64" },
    "type?": text("A content type."),
    "appendedAtMs?": count("The original time of a copied record. Only in an append to one log."),
  }, "A record to append. It has one of `text`, `json` and `base64`."),
  RecordPage: object({
    records: list("Record"),
    next: count("The offset from which to continue."),
    tail: count("The offset that the next new record will get."),
    ...generation,
    position,
  }),
  Appended: object({ ...extent, position }),
  Deleted: object({ existed: boolean, position }),
  Consumer: object(consumer),
  ConsumerList: object({ consumers: list("Consumer") }),
  Job: object({
    id: text("Identifies this delivery of the record (a receipt handle)."),
    tries: count("Delivery attempts, including this one."),
    offset: count(),
    position,
    ...appendedAt,
    ...payload,
  }),
  Jobs: object({
    jobs: list("Job"),
    "isolated?": {
      ...boolean,
      description: "The job is delivered alone, because its lease keeps expiring.",
    },
    generation: count("The number of times that a log with this name has been deleted."),
    position,
  }),
  Delayed: object({ position }),
  Settled: object({ lost: nameList, position }, "`lost`: the jobs that were not settled."),
  Sought: object({ next: count("The first offset not yet delivered to the consumer."), position }),
  AppendedToLogs: object({ results: { type: "array", items: object(extent) }, position }),
  Committed: object({
    position,
    results: {
      type: "array",
      items: object({
        "existed?": { ...boolean, description: "For `delete`." },
        "value?": number("For `sum`, `min` and `max`: the new value."),
        ...expiry,
        "deleted?": count("For `deleteRange`."),
        "key?": text("For `add`."),
        "key64?": text("For `add`, if the key is not UTF-8: its bytes in base64url."),
        "offset?": count("For `append`."),
        "entry?": { anyOf: [ref("Entry"), { type: "null" }], description: "For `get`." },
        "entries?": { ...list("Entry"), description: "For `list`." },
      }),
    },
  }),
  BatchResult: object({
    index: count("The index of the call in the batch."),
    "error?": {
      ...ref("Problem"),
      description: "Why the call failed. Its `outcome` applies to this call only.",
    },
    "ok?": { ...boolean, description: "False if the condition of a write failed." },
    "entry?": { anyOf: [ref("Entry"), { type: "null" }], description: "For `get`." },
    "current?": { anyOf: [ref("Entry"), { type: "null" }], description: "What a failed condition found." },
    "position?": position,
    "version?": position,
    "created?": boolean,
    "existed?": { ...boolean, description: "For `delete`." },
    "renewed?": { ...boolean, description: "For `renew`: false if the entry has no TTL." },
    "key?": text("For `add`: the new key."),
    "key64?": key["key64?"],
    "value?": number("For `increment`: the new value."),
    ...expiry,
    "log?": text(),
    "first?": count("For `append`: the offset of the record."),
    "next?": count("For `append`: the offset of the next record."),
    "replayed?": { ...boolean, description: "The write had been applied under the same idempotency key." },
  }),
  Multicasted: object({ position }),
  Delivery: { oneOf: [object({ kind: one("message"), ...message }), caughtUp, stalled] },
  Command: {
    oneOf: [
      ...["put", "add"].map((kind) =>
        command(kind, { ...keyOrBytes, bytes: count("The size of the value."), "ttlMs?": number() })
      ),
      command("renew", { ...keyOrBytes, ttlMs: number() }),
      ...["delete-range", "move"].map((kind) => command(kind, { ranges: keyRanges })),
      command("expire", {}),
      command("move-catalog", {}),
      command("txn", {
        count: count("The number of checks and operations."),
        ops: { type: "array", items: object({ op: text(), ...keyOrBytes, "log?": text() }) },
      }),
      command("delete", keyOrBytes),
      command("append", { logs: nameList, records: count(), bytes: count() }),
      ...["create", "retain", "trim", "begin", "delete-log", "find-log", "unlist", "delay", "move-logs"].map((
        kind,
      ) => command(kind, { logs: nameList })),
      ...["take", "settle", "seek", "forget", "create-consumer"].map((kind) =>
        command(kind, { logs: nameList, consumer: text() })
      ),
      command("message", { groups: nameList, bytes: count() }),
      caughtUp,
      stalled,
    ],
  },
  Group: object(group),
  Groups: object({ groups: list("Group"), position }),
  Node: object(member),
  Nodes: object({ nodes: list("Node"), position }),
  Config: object(config),
  Writes: object({
    node: text(),
    prefixes: {
      type: "array",
      items: object({ prefix: text(), group: text(), writes: count(), samples: count() }),
    },
  }),
  Losses: object({
    losses: {
      type: "array",
      items: object({
        group: text("Empty for the configuration group."),
        missing: nameList,
        by: text("The survivor with the most complete log."),
        http: text("That node's URL."),
        position,
      }),
    },
    silent: nameList,
  }),
  Recovered: object({ groups: nameList }),
  Invitation: object({
    ...config,
    invitation: orNull(text("For `carillon start --join` on the new machine; null in a dry run.")),
  }),
  Cluster: object({
    cluster: text(),
    node: text("The responding node."),
    version: text(),
    merge: one("ts", "rr"),
    durability: one("sync", "async", "memory"),
    position,
    nodes: list("Node"),
    groups: list("Group"),
    "configurationGroup?": ref("Group"),
    waits,
    "blocked?": blocked,
    journalBytes: count(),
    "memory?": object({
      budgetBytes: count(),
      source: one("setting", "container", "machine"),
      residentBytes: count(),
      isUnderPressure: boolean,
      keyBytes: count(),
      keyBytesMax: count(),
      refusesKeys: boolean,
    }, "The memory budget of the responding node, and its use."),
    upMs: number(),
    "commandLevel?": count(
      "The newest command level that all nodes support. It rises when the last node is upgraded.",
    ),
    notReady: nameList,
  }),
  Link: object(link),
  Links: object({
    node: text("The responding node."),
    at: { type: "string", format: "date-time" },
    links: list("Link"),
    counts: { type: ["object", "null"], additionalProperties: { type: "integer" } },
    position,
  }),
  Event: {
    ...object({
      id: text("Send it as `after` to continue after this event."),
      at: { type: "string", format: "date-time" },
      node: text(),
      kind: text(),
      text: text("A human-readable description."),
    }, "The other fields depend on the kind."),
    additionalProperties: true,
  },
  EventPage: object({ events: list("Event"), next: text("Send it as `after` the next time.") }),
  Live: object({ status: one("live"), "checks?": { type: "array", items: check } }),
  Ready: {
    ...object({
      status: one("ready"),
      "checks?": { type: "array", items: check },
      "waits?": waits,
      "blocked?": blocked,
    }),
    additionalProperties: true,
  },
  Grant: object({
    kind: one("keys", "logs", "groups", "cluster"),
    "name?": text("One key, log or group."),
    "prefix?": text("Instead of `name`. Empty for all."),
    rights: nameList,
  }),
  Identity: object({ name: text(), "subject?": text("The `sub` claim of a JWT."), ...terms }),
  NewToken: object({ name: text(), ...terms, "validMs?": count("Instead of `expiresAtMs`.") }),
  CreatedToken: object({ name: text(), ...terms, token: orNull(text("Null for a dry run.")) }),
  Credential: object({
    name: text(),
    "hash?": text("`sha256:` and the token's hash in hex."),
    "issuer?": { type: "object", description: "Instead of `hash`.", additionalProperties: true },
    ...terms,
    "revokedSubjects?": { type: "array", items: object({ subject: text(), atMs: count() }) },
  }),
  Credentials: object({
    credentials: list("Credential"),
    "configured?": {
      ...list("Credential"),
      description: "Listed in this node's configuration. Not imported.",
    },
  }),
  ImportedCredentials: object({ changed: nameList }),
  Revoked: object({ existed: boolean }),
  AuditPage: object({
    records: {
      type: "array",
      items: object({
        id: text(),
        at: text("RFC 3339."),
        node: text(),
        by: text("The name of a credential, `root` or `anonymous`."),
        "subject?": text(),
        action: text(),
        target: text(),
        details: text(),
        outcome: one("applied", "none", "unknown"),
        "error?": text("The error code."),
      }),
    },
  }),
  Version: object({ name: text(), version: text(), api: text(), node: text(), runtime: text() }),
  Explanation: object({ code: text(), status: count(), title: text(), meaning: text() }),
  Document: { type: "object", description: "An OpenAPI document.", additionalProperties: true },
  Problem: {
    ...object({
      type: text("The path of a page about this error."),
      title: text(),
      status: count(),
      code: { type: "string", enum: Object.keys(problems) },
      detail: text("What happened, and what to do."),
      outcome: {
        ...one("none", "unknown", "applied"),
        description: "Whether the write was applied: no, possibly, or yes.",
      },
      retryable: { type: "boolean", description: "Whether the same request may succeed later." },
      "retryAfterMs?": number(),
    }, "An error (RFC 9457). Some codes have further fields."),
    additionalProperties: true,
  },
} as const satisfies Record<string, Schema>;

export type SchemaName = keyof typeof schemas;
