/** The limits of a cluster's configuration, of moves, and of the links between nodes. */
import { formatCount } from "./constants.ts";
import { overloaded, refused, type Tables, type Under } from "./table.ts";

export function clusterTables(under: Under): Tables {
  const [core, services, edge] = [under("core/"), under("services/"), under("edge/")];
  const [access, config, cli] = [under("edge/access"), under("edge/config"), under("edge/cli")];
  const [cluster, sharding] = [under("edge/cluster/"), under("edge/cluster/regions/sharding")];
  const [document, deploy] = [under("edge/cluster/rules/document_size"), under("edge/cli/deploy")];
  const [link, forwarding] = [under("edge/network/link"), under("edge/network/forwarding")];
  const cert = under("edge/cli/node/cert");
  const rate = (prefix: string, name = String.raw`\w+`): string =>
    `${under(prefix).count(`${name}.perSecond`)}, burst ${under(prefix).count(`${name}.burst`)}`;
  // A prefix of the form `tenant/UUID/` is in four boundaries of 44 characters.
  const tenants = Math.floor(document.number("boundsSizeMax") / (4 * 44) / 10_000) * 10_000;
  // One row a line, as on the page.
  // deno-fmt-ignore
  return {
    cluster: [
      ["Cluster, node or group name (letters, digits, `_.-`)", `${1 + core.number(/const nameRule = .*\{0,(\d+)\}/)} characters`, refused],
      ["Node or group id", core.count(/id < 1 \|\| id > ([\d_]+)/), "refused; a group with the highest id prevents runtime changes"],
      ["Key ranges (a placed tenant takes up to two)", document.count("rangesMax"), "moves that could add a range are refused"],
      ["Total length of range boundaries", `${document.count("boundsSizeMax")} characters: about ${formatCount(tenants)} prefixes like \`tenant/UUID/\``, "moves that could add a range are refused"],
      ["Configuration, without its key ranges", "`store.valueKb`", "new groups and ranges are refused"],
      ["Acceptors of the configuration group", edge.count("metaAcceptorsMax"), "they are chosen automatically"],
      ["Shards of a region", `${sharding.count("shardsMax")}; ${sharding.count("sparesMax")} \`spares\`; ${sharding.count("togetherMax")} prefixes in \`together\`, of ${sharding.count("patternLengthMax")} characters each`, refused],
      ["Region that `deploy` generates", `${deploy.count("perRegionMax")} machines or nodes; ${deploy.count("perMachineMax")} nodes per machine`, refused],
      ["Slow requests logged", `${edge.count("slowBurst")} in a burst, then one per ${edge.time("slowIntervalMs")}; the last ${edge.count("slowRequestsMax")} are kept as events`, "they are only counted"],
      ["Groups in latency metrics", edge.count("latencyGroupsMax"), "the rest count as `(other)`"],
      ["Reads, and writes, that a node samples", `${access.count("sampledCallsMax")} in ${access.time("samplePeriodMs")}, kept for ${access.time("sampleWindowMs")}; ${access.bytes("sampledKeyBytesMax")} of each key`, "the sampling rate falls"],
      ["Access tokens (`listen.token`)", config.count("secretsMax"), refused],
      ["Certificate, key or CA file", under("edge/runtime").bytes("pemBytesMax"), refused],
      ["Certificate lifetime (`cert --valid`)", `${cert.time("validRange.minMs")} to ${cert.time("validRange.maxMs")}; default ${under("edge/security/tls").time("certificateValidMs")}`, "refused; it never exceeds the CA's lifetime"],
      ["Node keys", `${config.count("keysMax")} listed per node, ${link.count("heldKeysMax")} per key file`, refused],
      ["Invitation lifetime", edge.time("inviteMs"), "it expires"],
      ["Join token lifetime (`init --valid`)", `${cli.time("validMs.min")} to ${cli.time("validMs.max")}; default ${cli.time("validMs.usual")}`, "it expires"],
    ],
    moves: [
      ["Unfinished key moves", `${edge.count("openMovesMax")}; ${edge.count("movesPerJob")} per move job`, "move jobs wait; `keys split` and `keys merge` are refused"],
      ["Unfinished move jobs, such as calls of `place`", `${edge.count("moveJobsMax")}; ${cluster.count("queuedMax")} for the same keys`, overloaded],
      ["Move jobs that wait for a group without a quorum", `${edge.count("blockedJobsMax")}, in addition`, overloaded],
      ["Size of a move", `what fits on every replica of the target, with up to ${under("services/call/memory").bytes("journalBytes")} of disk for the journal`, "the move is cancelled"],
      ["Unfinished log moves", `${edge.count("logMovesMax")}, in batches of ${services.count("logsPerBatch")} logs`, refused],
      ["Moves that a group remembers", `${services.count("returnsMax")} per range, ${services.count("arrivalsMax")} in all`, "`compacted` for a watch that resumes across an older move"],
    ],
    links: [
      ["Datagram size (`link.mtu`)", `${config.count("mtuBytesMin")} to ${config.count("mtuBytesLimit")} bytes`, refused],
      ["Send queue per peer", `${link.bytes("controlBytesMax")} of control messages, ${link.bytes("payloadBytesMax")} per other lane`, "messages are dropped, and the protocol resends them"],
      ["Unread data of a forwarded stream", `${forwarding.bytes("streamWindowBytes")}, growing to ${forwarding.bytes("windowBytesMax")} for a fast reader; ${forwarding.bytes("growthBytesMax")} of growth per peer`, "the serving node waits"],
      ["Bundle of forwarded calls, or of their results", `about ${under("services/call/peers").bytes("bundleBytesMax")}`, "another bundle is sent; a larger item is sent alone"],
      ["Unsent forwarded responses per peer", forwarding.bytes("heldBytesMax"), "stalled responses are aborted"],
      ["Large responses being received from all peers", forwarding.bytes("heldBytesMax"), "further responses wait"],
      ["Messages held while a link opens", `${link.count("heldMax")}, for ${link.time("holdMs")}`, "they go to the send queue"],
      ["UDP handshakes per second", `${rate("edge/network/link", "handshakeRate")}; ${link.count("unprovedRate.perSecond")} more without a cookie; ${link.count("handshakeRatePerPeer.perSecond")} per peer`, "ignored"],
      ["UDP replies per second without a connection, except cookies", `${link.count("replyRate.perSecond")}; ${link.count("replyRateEach.perSecond")} per subnet`, "not sent"],
      ["HTTP/2 handshakes per second", rate("edge/network/link/http2"), refused],
      ["Join handshakes per second", rate("edge/network/link/join"), refused],
    ],
  };
}
