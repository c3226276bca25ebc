/** The operator-facing events of a node, as data and as text. */
import { unreachable } from "../../core/assert.ts";
import type { JoinEvent } from "../network/link/keys/joins.ts";
import type { DriverName } from "../network/link/link.ts";
import type { RoleReason } from "../../core/view.ts";
import type { Blocked } from "../../services/api.ts";
import type { AuditRecord } from "../security/credentials/audit_record.ts";
import { describeBlocked } from "./blocked_text.ts";

/** The payload of an event. Nodes and groups are identified by name. */
export type Happening =
  /** This node became the group's coordinator (leader). `why`: why the previous one stopped. */
  | { readonly kind: "coordinates"; readonly group: string; readonly why: RoleReason }
  | { readonly kind: "follows"; readonly group: string; readonly coordinator: string }
  /** The group has no known coordinator. `lost` is the previous one, which may be this node. */
  | { readonly kind: "leaderless"; readonly group: string; readonly lost: string; readonly why: RoleReason }
  /** The holders of the group's read leases have changed. Only its coordinator reports this. */
  | { readonly kind: "lease-holders"; readonly group: string; readonly holders: readonly string[] }
  /** This node coordinates the group, and has begun to give the roles of its `silent` members to the nodes in `by`. */
  | {
    readonly kind: "replacing";
    readonly group: string;
    readonly silent: readonly string[];
    readonly by: readonly string[];
    readonly silentMs: number;
    /** Present if the members in `silent` respond, but cannot do their work: such as `disk-full`. */
    readonly symptom?: string;
  }
  /** `silentMs`: time since the last message from the peer; null if there has been none since this node started. */
  | { readonly kind: "suspected"; readonly peer: string; readonly silentMs: number | null }
  | { readonly kind: "returned"; readonly peer: string; readonly afterMs: number | null }
  | { readonly kind: "ready" }
  | { readonly kind: "unready"; readonly reasons: readonly string[] }
  | { readonly kind: "draining" }
  /** Deliveries wait for this group. */
  | { readonly kind: "stalled"; readonly group: string; readonly forMs: number }
  | { readonly kind: "resumed"; readonly group: string; readonly afterMs: number }
  /** Commands of a group wait for other groups, and requests for their data fail. Repeated when `by` changes. */
  | { readonly kind: "blocked" } & Blocked
  | { readonly kind: "unblocked"; readonly group: string; readonly afterMs: number }
  /** Requests are refused because too many are in flight. */
  | { readonly kind: "overloaded" }
  | { readonly kind: "relieved"; readonly refused: number; readonly afterMs: number }
  /** The peer's node keys changed. Links that used a removed key (`gone`) were closed. */
  | {
    readonly kind: "keys-changed";
    readonly peer: string;
    readonly added: readonly string[];
    readonly gone: readonly string[];
  }
  /** The peer is refused, because it belongs to the cluster `clusterId`, and this node to `own`. */
  | {
    readonly kind: "other-cluster";
    readonly peer: string;
    readonly clusterId: string;
    readonly own: string;
  }
  /** This node now identifies itself with these keys. */
  | { readonly kind: "own-keys-changed"; readonly keys: readonly string[] }
  /** The access tokens changed. Streams that used a removed token (`gone`) were closed. */
  | { readonly kind: "tokens-changed"; readonly added: number; readonly gone: number }
  /** An administrative request has ended. It is reported here even if the audit trail cannot store it. */
  | { readonly kind: "audit" } & Omit<AuditRecord, "id" | "at" | "node">
  /** The HTTP port serves a new certificate. `expires`: RFC 3339. */
  | {
    readonly kind: "certificate-changed";
    readonly serial: string;
    readonly expires: string;
    readonly setting?: string;
  }
  /** The certificate files have changed and are invalid. The port keeps the previous certificate. */
  | { readonly kind: "certificate-refused"; readonly reason: string }
  /** This node has stored a part of a scheduled backup. */
  | {
    readonly kind: "backup-stored";
    readonly backup: string;
    readonly part: string;
    readonly to: string;
    readonly bytes: number;
  }
  /** Without `part`, old backups could not be deleted. */
  | { readonly kind: "backup-failed"; readonly part?: string; readonly reason: string }
  /** A part is stored, but lacks the credentials. */
  | { readonly kind: "backup-warning"; readonly reason: string }
  | JoinEvent
  /** The changed configuration is invalid. The node keeps the previous one. */
  | { readonly kind: "config-refused"; readonly reason: string }
  /** The configuration was changed in ways that take effect at the next start. */
  | { readonly kind: "config-waits"; readonly changed: readonly string[] }
  /** The link to the peer was established or switched drivers. */
  | {
    readonly kind: "link-driver";
    readonly peer: string;
    readonly driver: DriverName;
    readonly reason: string;
  }
  | { readonly kind: "slow-reader"; readonly path: string }
  /**
   * A request for data has taken `ms`, of which it has spent `phases` waiting. `skipped`: the slow requests since the last
   * such event that got none, because these events are rate-limited.
   */
  | {
    readonly kind: "slow-request";
    readonly request: string;
    readonly status: string;
    readonly ms: number;
    readonly phases: {
      readonly [Phase in "admission" | "forwarding" | "consensus" | "conflict" | "storage"]?: number;
    };
    readonly groups: readonly string[];
    readonly servedBy?: string;
    readonly traceparent?: string;
    readonly skipped: number;
  }
  | { readonly kind: "checkpoint-made"; readonly group: string; readonly bytes: number }
  /** A checkpoint was installed from another node, because no log has the missing entries any longer. */
  | { readonly kind: "checkpoint-installed"; readonly group: string; readonly bytes: number }
  | { readonly kind: "trimmed"; readonly group: string; readonly upTo: number }
  /** `files`: the number counts files of the data directory, not records of the journal. */
  | { readonly kind: "damage-found"; readonly found: number; readonly files?: true }
  | { readonly kind: "repaired"; readonly repaired: number; readonly files?: true }
  /** This node's log has diverged from that of these peers. */
  | { readonly kind: "differs"; readonly group: string; readonly peers: readonly string[] }
  /**
   * This node rolled back entries that diverged from the quorum's log, after position `behind` and up to `upTo`.
   * They had at most `commands` commands. If the log no longer shows where they began, `behind` is too early.
   */
  | {
    readonly kind: "gave-up";
    readonly group: string;
    readonly behind: string;
    readonly upTo: string;
    readonly entries: number;
    readonly commands: number;
  }
  /**
   * At this position, these parts of the state differ between this node and these peers. `minority`: the nodes that
   * differ from a majority and repair themselves; empty if no majority agrees.
   */
  | {
    readonly kind: "state-differs";
    readonly group: string;
    readonly position: string;
    readonly peers: readonly string[];
    readonly parts: readonly string[];
    readonly minority: readonly string[];
  }
  /** This node has replaced its state with that of the majority, and serves it. */
  | { readonly kind: "state-repaired"; readonly group: string }
  /** Duplicate node: two processes claim the identity of this peer, or of this node itself. */
  | { readonly kind: "doubled"; readonly peer: string }
  /** The wall clock is this far ahead of the cluster's time (negative: behind), and the node does not use it. */
  | { readonly kind: "clock-wrong"; readonly aheadMs: number }
  /** Timestamps are this far ahead of the cluster's time. Negative: they omit a downtime that no peer has confirmed. */
  | { readonly kind: "clock-shifted"; readonly aheadMs: number }
  | { readonly kind: "clock-right" }
  /** The group's history is shorter than its settings ask for. `reachMs`: how far back it reaches, if that is known. */
  | {
    readonly kind: "history-cut";
    readonly group: string;
    readonly by: "memory" | "disk" | "damage";
    readonly reachMs: number | null;
  }
  | { readonly kind: "history-back"; readonly group: string }
  /** No file of the node has the values that had moved away `afterMs` ago. */
  | { readonly kind: "erased"; readonly afterMs: number }
  | { readonly kind: "disk-full" }
  | { readonly kind: "space-back"; readonly afterMs: number };

export type NodeEvent = Happening & {
  /** Unique across restarts of the node. A client can resume after it. */
  readonly id: string;
  /** When it happened, by the node's wall clock (RFC 3339). */
  readonly at: string;
  readonly node: string;
};

export const cutShortText = {
  memory: "its share of the memory budget is used up",
  disk: "disk space is short",
  damage: "a data file is damaged",
} as const;

const reasons: Readonly<Record<RoleReason, string>> = {
  "lease-expired": "the coordinator's lease expired",
  suspected: "the coordinator missed heartbeats or its link failed",
  outdone: "preempted by a higher ballot",
  "no-quorum": "the coordinator lost its quorum",
  "handed-over": "leadership transfer",
  first: "first election",
  released: "the previous coordinator stepped down",
  heard: "a coordinator announced itself",
};

/** A sentence whose subject is the node. */
export function describe(event: Happening): string {
  switch (event.kind) {
    case "coordinates":
      return `coordinates group ${event.group}: ${reasons[event.why]}`;
    case "follows":
      return `follows ${event.coordinator} in group ${event.group}`;
    case "leaderless":
      return `lost the coordinator of group ${event.group}, ${event.lost}: ${reasons[event.why]}`;
    case "lease-holders":
      return event.holders.length === 0
        ? `has ended the read leases of group ${event.group}`
        : `lets ${event.holders.join(", ")} hold the read leases of group ${event.group}`;
    case "replacing":
      return `takes group ${event.group} from ${event.silent.join(" and ")} after ${
        seconds(event.silentMs)
      } of ${event.symptom === undefined ? "silence" : `sickness (${event.symptom})`}` +
        (event.by.length === 0 ? "" : `, and gives it to ${event.by.join(" and ")}`);
    case "suspected":
      return event.silentMs === null
        ? `has not reached node ${event.peer} yet`
        : `suspects node ${event.peer}: no heartbeat for ${seconds(event.silentMs)}`;
    case "returned":
      return event.afterMs === null
        ? `is connected to node ${event.peer}`
        : `is connected to node ${event.peer} again, after ${seconds(event.afterMs)}`;
    case "ready":
      return "is ready";
    case "unready":
      return `is not ready: ${event.reasons.join("; ")}`;
    case "draining":
      return "is stopping and transfers leadership";
    case "stalled":
      return `has waited ${seconds(event.forMs)} for group ${event.group}: deliveries are stalled`;
    case "resumed":
      return `resumed deliveries after waiting ${seconds(event.afterMs)} for group ${event.group}`;
    case "blocked":
      return `refuses some requests: ${describeBlocked(event)}`;
    case "unblocked":
      return `is no longer blocked in group ${event.group}, after ${seconds(event.afterMs)}`;
    case "overloaded":
      return "refuses requests: too many are in flight";
    case "relieved":
      return `accepts requests again, after refusing ${event.refused} in ${seconds(event.afterMs)}`;
    case "keys-changed":
      return `updated the keys of node ${event.peer}: ${keyChange(event)}`;
    case "other-cluster":
      return `refuses node ${event.peer}: it belongs to cluster ${event.clusterId}, and this node to cluster ${event.own}`;
    case "own-keys-changed":
      return `identifies itself with ${event.keys.length === 1 ? "key" : "keys"} ${event.keys.join(" and ")}`;
    case "tokens-changed":
      return `reloaded its access tokens: ${event.added} added, ${event.gone} removed`;
    case "audit": {
      const { by, subject, action, target, details, outcome, error } = event;
      const request = [action, target === "" ? "" : JSON.stringify(target), details].filter(Boolean).join(
        " ",
      );
      const who = subject === undefined ? by : `${by} (subject ${JSON.stringify(subject)})`;
      return `served ${request} for ${who}: ${
        error === undefined ? outcome : `${error}, outcome ${outcome}`
      }`;
    }
    case "certificate-changed":
      if (event.setting !== undefined) return `reloaded ${event.setting}, valid until ${event.expires}`;
      return `serves a new TLS certificate, valid until ${event.expires}`;
    case "certificate-refused":
      return `keeps its current TLS certificate: ${event.reason}`;
    case "backup-stored":
      return `stored part ${event.part} of backup ${event.backup} in ${event.to}`;
    case "backup-warning":
      return `reports that ${event.reason}`;
    case "backup-failed":
      return event.part === undefined
        ? `could not delete old backups: ${event.reason}`
        : `could not back up ${event.part}, and keeps the earlier backups: ${event.reason}`;
    case "joined":
      return `joined: node ${event.peer} accepted its key`;
    case "key-learned":
      return `learned the key of node ${event.peer} through its join token; for the configuration file: key = "${event.key}"`;
    case "join-refused":
      return event.by === event.peer
        ? `was refused by node ${event.peer} in the join handshake: ${event.reason}`
        : `refused the join handshake of node ${event.peer}: ${event.reason}`;
    case "join-expired":
      return `cannot complete the join handshake with node ${event.peer}: the join token of node ${event.of} has expired; list its key, or another token`;
    case "join-used-twice":
      return `refuses ${event.other} as node ${event.peer}: its join token was already used for ${event.key}; ` +
        `if that is not its key, the token is compromised: list its key, or another token`;
    case "config-refused":
      return `keeps its current configuration: ${event.reason}`;
    case "config-waits":
      return `needs a restart to apply configuration changes: ${event.changed.join(", ")}`;
    case "link-driver":
      return `reaches node ${event.peer} over ${event.driver === "udp" ? "UDP" : "HTTP/2"}: ${event.reason}`;
    case "slow-reader":
      return `closed a stream of ${event.path}: the client stopped reading`;
    case "slow-request":
      return describeSlow(event);
    case "checkpoint-made":
      return `created a checkpoint of group ${event.group}, ${event.bytes} bytes`;
    case "checkpoint-installed":
      return `installed a checkpoint of group ${event.group}, ${event.bytes} bytes`;
    case "trimmed":
      return `trimmed the log of group ${event.group} up to entry ${event.upTo}`;
    case "damage-found":
      return `found ${damaged(event.found, event)} in its ${event.files ? "data directory" : "journal"}`;
    case "repaired":
      return `repaired ${damaged(event.repaired, event)}`;
    case "differs":
      return `has diverged from ${event.peers.join(" and ")} in group ${event.group}: ` +
        "a disk on one side lost decided entries; the group continues with the quorum's history";
    case "gave-up":
      return `rolled back diverged entries in group ${event.group}, after position ${event.behind} and up to ${event.upTo} ` +
        `(at most ${event.commands} ${
          event.commands === 1 ? "command" : "commands"
        }): a quorum lost them and decided different ones`;
    case "state-differs":
      return `has a state of group ${event.group} that differs from ${
        event.peers.join(" and ")
      } at position ${event.position} (${event.parts.join(", ")}): ` +
        (event.minority.length === 0
          ? "no majority agrees, so nothing is repaired; run carillon doctor"
          : `the majority's state replaces that of ${event.minority.join(" and ")}`);
    case "state-repaired":
      return `has replaced its state of group ${event.group} with that of the majority`;
    case "doubled":
      return `detected two processes running as node ${event.peer}, on copies of one data directory: neither can vote; stop one of them`;
    case "clock-wrong":
      return `ignores its clock, which is ${seconds(Math.abs(event.aheadMs))} ${
        event.aheadMs > 0 ? "ahead of" : "behind"
      } the cluster's time; check the time service of its machine`;
    case "clock-shifted":
      return event.aheadMs > 0
        ? `has timestamps that are ${
          seconds(event.aheadMs)
        } ahead of the clock; TTLs and leases allow for that`
        : `does not count ${
          seconds(-event.aheadMs)
        } of downtime towards TTLs until a peer confirms its clock`;
    case "clock-right":
      return "has a clock that agrees with the cluster's time and timestamps again";
    case "history-cut":
      return `drops history of group ${event.group} early: ${cutShortText[event.by]}`;
    case "history-back":
      return `retains the history of group ${event.group} as configured again`;
    case "erased":
      return `has erased moved or purged values from its files, after ${seconds(event.afterMs)}`;
    case "disk-full":
      return "refuses writes: its disk is full";
    case "space-back":
      return `accepts writes again, ${seconds(event.afterMs)} after its disk became full`;
    default:
      unreachable(event);
  }
}

function describeSlow(event: Happening & { readonly kind: "slow-request" }): string {
  const { request, status, ms, phases, groups, servedBy, traceparent, skipped } = event;
  const longest = Object.entries(phases).filter(([, ms]) => ms >= 0.5).sort(([, a], [, b]) => b - a);
  return [
    `took ${Math.round(ms)} ms for ${request} (${status})` +
    (groups.length === 0 ? "" : ` in ${groups.length === 1 ? "group" : "groups"} ${groups.join(", ")}`) +
    (servedBy === undefined ? "" : ` at node ${servedBy}`),
    longest.map(([phase, ms]) => `${phase} ${Math.round(ms)} ms`).join(", "),
    traceparent === undefined ? "" : `traceparent ${traceparent}`,
    skipped === 0 ? "" : `${skipped} more since the last one that was logged`,
  ].filter(Boolean).join("; ");
}

function damaged(count: number, { files }: { readonly files?: true }): string {
  return `${count} damaged ${files ? "file" : "record"}${count === 1 ? "" : "s"}`;
}

function keyChange(
  { added, gone }: { readonly added: readonly string[]; readonly gone: readonly string[] },
): string {
  const parts = [...added.map((key) => `${key} added`), ...gone.map((key) => `${key} removed`)];
  return parts.join(", ");
}

/** Whether events of this kind may require an operator's attention. */
export function isTroubleKind(kind: string): boolean {
  return (troubles as readonly string[]).includes(kind);
}

const troubles: readonly Happening["kind"][] = [
  "leaderless",
  "replacing",
  "suspected",
  "unready",
  "stalled",
  "blocked",
  "overloaded",
  "join-refused",
  "join-expired",
  "join-used-twice",
  "config-refused",
  "certificate-refused",
  "backup-failed",
  "backup-warning",
  "slow-reader",
  "damage-found",
  "differs",
  "gave-up",
  "state-differs",
  "doubled",
  "other-cluster",
  "clock-wrong",
  "clock-shifted",
  "history-cut",
  "disk-full",
];

function seconds(ms: number): string {
  return `${(ms / 1_000).toFixed(1)} s`;
}
