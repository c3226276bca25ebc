/** What administration calls return, besides the configuration. */
import { ClusterConfig, Emptied, QuorumLoss } from "../cluster/document/config_view.ts";
import type { NodeEvent } from "../health/event.ts";
import { AuditRecord } from "../security/credentials/audit_record.ts";
import { type Credential, Identity, type TokenCredential } from "../security/credentials/record.ts";
import {
  about,
  count,
  dateTime,
  extensible,
  flag,
  list,
  maybe,
  number,
  object,
  one,
  orNull,
  position,
  type Schema,
  type Static,
  text,
  texts,
} from "../util/schema.ts";

export type InviteResult = Static<typeof InviteResult>;
export const InviteResult = object({
  ...ClusterConfig.entries,
  invitation: orNull(text, "The secret for `carillon start --join`, valid for an hour. Null for a dry run."),
});

export type PrefixWrites = Static<typeof PrefixWrites>;
export const PrefixWrites = object({
  prefix: about(
    text,
    "The keys up to their last `/` or `:`, at most the fourth. Empty for keys without one.",
  ),
  group: text,
  writes: count,
  samples: about(count, "The number of sampled writes on which the estimate rests."),
}, "An estimate of the writes of the last ten minutes to some keys of one group.");

export type WriteReport = Static<typeof WriteReport>;
export const WriteReport = object({ node: text, prefixes: list(PrefixWrites, "The most written first.") });

const load = {
  reads: about(count, "Keys read in the last ten minutes. A scan or count is one read of its first key."),
  writes: about(count, "Keys that calls have tried to write or delete."),
  conflicts: about(count, "Calls whose condition or check failed, or that waited for another command."),
};

export type RangeUsage = Static<typeof RangeUsage>;
export const RangeUsage = object({
  from: text,
  to: orNull(text, "Exclusive. Null for no end."),
  group: text,
  keys: orNull(count, "Null if this node has no current replica."),
  bytes: orNull(count, "Of keys and values. An estimate if the group has several large ranges."),
  ...load,
});

export type PrefixUsage = Static<typeof PrefixUsage>;
export const PrefixUsage = object({
  prefix: about(text, "Keys up to one of their first four `/` or `:`, or a whole key."),
  groups: texts,
  ...load,
});

export type UsageReport = Static<typeof UsageReport>;
export const UsageReport = object({
  node: text,
  ranges: list(RangeUsage, "In the order of their keys."),
  rangeCount: maybe(count, "The number of all ranges, if `Carillon-Ranges-Max` has kept only the most used."),
  prefixes: list(PrefixUsage, "The most used, and those with the most conflicts."),
}, "The load is estimated from a sample of this node's own clients.");

export type RecoveryStatus = Static<typeof RecoveryStatus>;
export const RecoveryStatus = object({
  losses: list(QuorumLoss, "Empty while every group of the node has a quorum."),
  silent: about(texts, "The members that the node cannot reach. A recovery must name all of them."),
  emptied: maybe(
    Emptied,
    "Absent unless nodes that are up have lost data that a group needs. A recovery names them, but keeps them.",
  ),
  diagnosis: maybe(
    object({
      kind: about(text, "A row of the manual's table of losses, such as `partition` or `lost-quorum`."),
      text,
      nodes: texts,
      groups: texts,
      next: maybe(text, "The command for that row. One with `--lose` is only for a permanent loss."),
    }),
    "What is lost, according to this node and the peers that it reaches. Absent if nothing is.",
  ),
  forced: maybe(texts, "The groups that an unfinished recovery has already continued, if any."),
  contested: maybe(
    texts,
    "The survivors of an unfinished recovery without which this node has continued, if any.",
  ),
  removed: maybe(
    texts,
    "The nodes that have left the cluster. Absent if no node is missing, or if not all are known.",
  ),
});

export type LinkStatus = Static<typeof LinkStatus>;
export const LinkStatus = object(
  {
    peer: about(text, "The other node."),
    region: text,
    connected: flag,
    suspected: about(flag, "Whether heartbeats are overdue."),
    rttMs: orNull(number, "The round-trip time."),
    heardMsAgo: orNull(
      number,
      "Time since the last heartbeat. Null if nothing was ever received from the peer.",
    ),
    learnedKey: orNull(
      text,
      "The peer's node key if it was learned through a join token; null if it is configured.",
    ),
    address: maybe(text),
    connectedMs: maybe(orNull(number)),
    driver: maybe(one("udp", "h2")),
    reason: maybe(text, "Why this driver was chosen."),
    lossRatio: maybe(orNull(number)),
    mtuBytes: maybe(orNull(count)),
    congestionWindowBytes: maybe(orNull(count)),
    retransmitted: maybe(orNull(count), "Packets."),
    lost: maybe(orNull(count), "Packets."),
    sent: maybe(count, "Messages."),
    received: maybe(count, "Messages."),
    dropped: maybe(count, "Messages that were not sent."),
    sentBytes: maybe(count),
    receivedBytes: maybe(count),
    queuedBytes: maybe(count),
    reconnects: maybe(count),
    udp: maybe(
      orNull(object({
        state: one("trying", "open", "failing"),
        failure: orNull(text),
        failingMs: orNull(number),
        passedBytes: orNull(count, "The largest datagram that arrived."),
        stuckBytes: orNull(count, "The smallest datagram that did not."),
      })),
      "The state of the UDP path, also while HTTP/2 is in use. Null if UDP is not tried.",
    ),
  },
  "The link to one peer. Optional fields are absent without a link driver, and null if the driver cannot measure them.",
);

export type LinkReport = Static<typeof LinkReport>;
export const LinkReport = object({
  node: about(text, "The responding node."),
  at: about(dateTime, "The node's wall clock (RFC 3339), for estimating clock offsets."),
  links: list(LinkStatus),
  counts: orNull(
    object({ handshakes: count, handshakesRefused: count, datagramsIgnored: count }),
    "Since the node started. Null for a node without peers.",
  ),
  position,
});

/** `text` describes the event, so a reader need not know every kind. */
export type DescribedEvent = NodeEvent & { readonly text: string };
export const DescribedEvent = extensible(object({
  id: about(text, "Send it as `after` to continue after this event."),
  at: dateTime,
  node: text,
  kind: text,
  text: about(text, "A human-readable description."),
}, "The other fields depend on the kind.")) as Schema as Schema<DescribedEvent>;

export type EventPage = Static<typeof EventPage>;
export const EventPage = object({
  events: list(DescribedEvent, "Oldest first."),
  next: about(text, "Pass it as `after` to continue."),
});

export type Readiness = Static<typeof Readiness>;
export const Readiness = object({
  ready: flag,
  checks: list(
    object({ name: text, ok: flag, reason: about(text, "Why the check failed; empty if it passed.") }),
  ),
});

export type CreatedToken = Static<typeof CreatedToken>;
export const CreatedToken = object({
  ...Identity.entries,
  token: orNull(
    text,
    "The secret. The cluster stores only its hash, so it cannot be shown again. Null for a dry run.",
  ),
});

export type ImportResult = Static<typeof ImportResult>;
export const ImportResult = object({
  changed: about(texts, "The names of the credentials that were added or replaced."),
});

export interface CredentialList {
  /** Stored in the cluster, by name. Pass them to `importCredentials` to restore them. */
  readonly credentials: readonly Credential[];
  /** Listed in this node's configuration. */
  readonly configured: readonly TokenCredential[];
}

export type AuditPage = Static<typeof AuditPage>;
export const AuditPage = object({ records: list(AuditRecord, "Newest first.") });

export type BackupCheck = Static<typeof BackupCheck>;
export const BackupCheck = object({
  node: text,
  to: orNull(text, "The node's destination. Null if it has none."),
  error: orNull(text, "Why a backup could not be stored there, or not be restored."),
  warnings: about(texts, "About the destination, and the node's latest backup."),
  sharesDisk: maybe(
    flag,
    "True if the destination is on the file system of the node's data, and otherwise absent.",
  ),
});
