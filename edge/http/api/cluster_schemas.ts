/** JSON Schemas of the status, configuration and events of a cluster. */
import type { Schema } from "./operation.ts";
import {
  boolean,
  count,
  list,
  nameList,
  number,
  object,
  one,
  orNull,
  position,
  ref,
  text,
} from "./schema_fields.ts";

const range = { from: text(), to: orNull(text()) };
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
  "refusal?": text(
    "Present if its release cannot run beside that of the responding node: why, and what to do.",
  ),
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

export const clusterSchemas = {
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
    "emptied?": object(
      {
        nodes: nameList,
        groups: nameList,
        "changing?": { type: "array", items: object({ group: { type: "string" }, holders: nameList }) },
      },
      "Nodes that are up without their data, and groups of which no copy is reachable. " +
        "`changing` names the nodes that have held a copy of a group whose learners are changing.",
    ),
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
} as const satisfies Record<string, Schema>;
