/** The limits by which a node protects its memory, disk and connections. */
import { overloaded, type Tables, type Under } from "./table.ts";

export function nodeTables(under: Under): Tables {
  const [core, services, edge] = [under("core/limits"), under("services/"), under("edge/")];
  const [access, node, runtime] = [under("edge/access"), under("edge/node"), under("edge/runtime")];
  const [memory, mirror] = [under("edge/node/memory"), under("edge/mirror/follower")];
  const ofBudget = (field: string): string =>
    `1/${memory.count(new RegExp(String.raw`\b${field}: Math\.floor\(bytes / (\d+)\)`))} of the budget`;
  const watches = (field: string): string =>
    `default ${access.count(`defaultAdmissionLimits.${field}`)}, or one per ${
      memory.bytes(new RegExp(String.raw`${field}: .*share\(([\d <]+),`))
    } of the budget if fewer`;
  const http2Streams = (name: string): number =>
    runtime.number(`${name}StreamsMax`) - edge.number("requestsPerConnection");
  // One row a line, as on the page.
  // deno-fmt-ignore
  return {
    load: [
      ["Concurrent requests", `${edge.count("requestsMax")}; down to ${edge.count("requestsMin")} while the event loop lags and they take over a second`, overloaded],
      ["Further requests that wait for other groups", `${access.count("asideFactor")} times as many`, "they count as concurrent requests"],
      ["Request bodies in memory", edge.bytes("requestBytesMax"), overloaded],
      [`Unread responses of ${edge.bytes(/export const largeBytes: number = ([\d <]+)/)} or more`, edge.bytes("(?:answer|response)BytesMax"), "stalled clients are disconnected, then `overloaded`"],
      ["Unread data of all streams", `${access.bytes("queuedBytesMax")}; ${access.count("burstFactor")} times as much for clients that have read within ${access.time("readingMs")}`, "stalled clients are disconnected, and can resume; large items wait"],
      ["Undecided commands proposed per group", `${core.count("pendingCommands")} commands, ${core.bytes("pendingBytes")}`, overloaded],
      ["Concurrent backups", `${edge.count("backupsMax")}; ${access.count("logBackupsMax")} more of single logs`, overloaded],
      ["Backups that read from one replica", under("services/backup").count("sourcesMax"), "another replica is used, else `overloaded`"],
      ["Clients following events", edge.count("followersMax"), overloaded],
      ["Value cache (`node.cacheMb`)", `default ${edge.bytes("defaultCheckpointLimits.cacheBytes")}`, "reads go to disk"],
      ["Data not yet written to data files", edge.bytes("defaultCheckpointLimits.unwrittenBytes"), "writes are refused"],
      ["Records waiting for the journal", node.bytes("backlogBytesMax"), "commands are refused, and those of peers are fetched later"],
      ["Journal growth while no checkpoint completes", `${edge.bytes("defaultCheckpointLimits.slackBytes")} above its normal size`, "writes are refused, except renewals"],
      ["Replication lag", `${edge.count("readyLagEntries")} log entries, or ${edge.time("readyLagMs")}`, "`/readyz` fails"],
    ],
    memory: [
      ["Keys, logs, queues and key ranges", "the share", "new keys, logs (except dead-letter logs), consumers and delays are refused; moves to the node are cancelled"],
      ["Growth of existing logs, queues and TTLs", `a reserve of 1/${memory.count(/const reserve = 1 \/ (\d+)/)} of the share`, "appends are refused too, and so is a key's first TTL or etcd lease"],
      ["Catalog of logs, or key ranges, on a full node", "the size of the reserve", "new logs, or new ranges, are refused in the whole cluster"],
      ["Queues, once the reserve is used up", "the size of the reserve", "a take returns one job, or `overloaded` while its consumer's unfinished jobs are not due"],
      ["Key ranges", `1/${memory.count(/state\.ranges, Math\.floor\(share \/ (\d+)\)/)} of the share`, "`place` and `keys move` are refused if they add a boundary"],
      ["Data on a diskless node", ofBudget("valueBytes"), "new keys, appends, larger values and large transactions are refused"],
      ["Idempotency records", ofBudget("recordBytes"), "the surplus reduces the share, by up to half"],
      ["Parked commands", `${ofBudget("parkedBytes")}; more while an unreachable group blocks them`, "multi-group writes [wait](../design/store.md#waiting-for-room), then `overloaded` with the outcome `none`"],
      [`Multi-group transactions in flight with over ${under("services/call/memory").count("fewClaims")} steps`, ofBudget("parkedBytes"), "they wait, then `overloaded` with the outcome `none`"],
    ],
    streams: [
      ["Watches (`node.watches`)", watches("watchesMax"), "`overloaded`; an etcd watch is cancelled"],
      ["Streams that carry watches (`node.watches`)", watches("watchStreamsMax"), "`overloaded`; `Unavailable` for etcd"],
      ["Other streams and long polls", `${access.count("defaultAdmissionLimits.streamsMax")}; fewer in a small budget`, overloaded],
      ["Connections that have a stream", "half of the open-file limit (`ulimit -n`)", overloaded],
      ["Connections to the etcd port", "three quarters of the open-file limit", "further connections are closed"],
      ["Streams per HTTP/2 connection to the HTTP port", `${http2Streams("bun")} on Bun and in the executable, ${http2Streams("deno")} on Deno`, "`overloaded`; Deno KV watches [poll](../building/deno-kv.md#many-watches)"],
      ["Streams from a web page to one `http://` host", `${under("edge/client/connections").number("connectionsMax") - 1}`, "watches [take turns](../building/browsers.md#many-watches-in-one-page)"],
      ["Changes that a mirror buffers, besides one page and the current batch", `${mirror.count("changesMax")} or ${mirror.bytes("bytesMax")}, plus the rest of a transaction`, "the mirror stops reading its watch"],
      ["Renewals beyond the limit of concurrent requests", `${access.count("defaultAdmissionLimits.renewalsMax")}, with ${access.bytes("renewalsBytesMax")} of bodies; ${access.bytes("renewalBytesMax")} each`, "`overloaded`; a keep-alive stream renews one lease at a time"],
      ["Renewals while other writes wait for the disk", `${node.count("backloggedRenewals.perSecond")} per second, ${node.bytes("backloggedRenewalBytesMax")} each`, "`overloaded`; keep-alives wait"],
      ["Keep-alive streams that a connection may always open", under("edge/protocols/facades/etcd").count("keepAliveStreamsMin"), "further ones count as other streams"],
    ],
    timeouts: [
      ["Headers of a connection's first request (not on Deno)", runtime.time("headMs"), "the connection is closed"],
      ["Idle connection (not on Deno)", under("edge/runtime/serve.ts").time("idleMs"), "the connection is closed"],
      ["Idle stream", edge.time("defaultHttpLimits.heartbeatMs"), "the node sends a heartbeat"],
      ["Client not reading its stream", edge.time("defaultHttpLimits.stallMs"), "`slow-reader`"],
      ["Wait of a write for its client's position", `${under("services/limits").time("orderWaitMsMax")}, or half of its timeout`, "`behind`"],
      ["Quorum unreachable", services.time("outageMs"), "requests for the group fail with `no-quorum`."],
      ["Partner of a multi-group command silent", under("services/commit/stalls").time("silentMs"), "the configuration group [decides the command](guarantees.md#the-loss-of-a-region)"],
      ["Multi-group command undecided", `${services.time("arbitratedMs")}; ${services.time("blockedMs")} if the configuration group has no quorum`, "conflicting requests fail with `no-quorum`"],
    ],
  };
}
