/** The limits of credentials and quotas, and of the ports for Deno KV and etcd clients. */
import { formatTime } from "./constants.ts";
import { badRequest, overloaded, refused, type Tables, tooLarge, type Under } from "./table.ts";

export function accessTables(under: Under): Tables {
  const [edge, credentials, jwt] = [
    under("edge/"),
    under("edge/security/credentials"),
    under("edge/access/jwt"),
  ];
  const [facades, etcd] = [under("edge/protocols/facades"), under("edge/protocols/facades/etcd")];
  const quotas = under("services/call/quotas");
  const unauthenticated = "`unauthenticated`";
  const margins = [
    quotas.bytes(/resource === "bytes" \? ([\d <]+) :/),
    `${quotas.bytes(/resource === "bytes" \? [\d <]+ : ([\d <]+)\)/)} of memory`,
    `${quotas.count(/resource === "logs" \? (\d+) :/)} logs`,
  ].join(", ");
  // One row a line, as on the page.
  // deno-fmt-ignore
  return {
    quotas: [
      ["Quota rules", edge.count("quotaRulesMax"), tooLarge],
      ["Pattern of a rule", `${quotas.count("patternSegmentsMax")} segments, ${quotas.bytes("patternBytesMax")}`, refused],
      ["Wait of a write that fits only if others in flight fail", quotas.time("pendingMsMax"), overloaded],
      ["Leases of jobs above `keyMemory`", quotas.bytes(/purpose === "lease"\) return limit \+ \(([\d <]+)\)/), "each consumer gets one job at a time"],
      ["Dead letters and jobs in back-off", `twice the quota, plus ${margins}`, "a failed job stays in its queue; a consumer with many jobs in back-off gets `overloaded`"],
      ["Results, exchanges and snapshots of state machines", "the same as for dead letters", "a snapshot fails, and replicas wait"],
    ],
    credentials: [
      ["Credential name (letters, digits, `_.-`)", `${1 + under("edge/security/credentials/record").number(/\]\{0,(\d+)\}/)} characters`, badRequest],
      ["Stored credentials", `${edge.count("credentialsMax")}, ${edge.bytes("credentialBytesMax")}`, tooLarge],
      ["Grants per credential", credentials.count("grantsMax"), tooLarge],
      ["Revoked subjects per issuer", edge.count("revokedSubjectsMax"), tooLarge],
      ["Import of credentials", edge.bytes("credentialsBodyBytesMax"), tooLarge],
      ["Requests with unknown tokens that wait for the node to catch up", edge.count("unverifiedRequestsMax"), overloaded],
      ["Callers whose rate a node tracks", edge.count("rateBucketsMax"), "the oldest may burst again"],
      ["Audit records", `${edge.count("auditRecordsKept")}; ${edge.count("auditPageMax")} per page; ${edge.count("unstoredRecordsMax")} waiting for a quorum`, "the credential with the most records loses its oldest"],
    ],
    jwts: [
      ["JWT length", `${edge.count("jwtLengthMax")} characters; ${edge.count("subjectLengthMax")} for \`sub\``, unauthenticated],
      ["JWT lifetime (`--max-lifetime`)", `${edge.time("jwtLifetimeMsMax")}; default ${under("edge/admin").time("defaultLifetimeMs")}`, unauthenticated],
      ["`iat` or `nbf` in the future", credentials.time("clockToleranceMs"), unauthenticated],
      ["Public keys per issuer", `${edge.count("issuerKeysMax")}, of which ${edge.count("keysTriedMax")} without \`kid\``, refused],
      ["Required claims per issuer (`--require`)", credentials.count("requirementsMax"), refused],
      ["JWKS response", `${edge.bytes("jwksBytesMax")}, ${edge.count("jwksKeysMax")} keys, ${edge.time("jwksTimeoutMs")}`, "the previous keys stay in use"],
      ["JWKS age", `${edge.time("jwksRefreshMs")}; ${edge.time("jwksPauseMs")} for an unknown key`, "it is fetched again"],
      ["Requests waiting for a JWKS", edge.count("waitingJwtsMax"), overloaded],
      ["Signature checks per second and node", `${jwt.count("signaturesPerSecond")}; ${jwt.count("suspectSignaturesPerSecond")} for addresses that sent forgeries; ${jwt.count("renewalsPerSecond")} more for known subjects`, overloaded],
      ["Cached JWTs", edge.count("verifiedJwtsMax"), "the oldest are verified again"],
      ["Refused tokens per second", `${edge.count("promptRefusalsPerSecond")}; ${edge.bytes("delayedBytesMax")} of further requests are delayed`, "they compete with valid requests"],
    ],
    deno: [
      ["Key", facades.bytes("denoKeyBytesMax"), "status 413"],
      ["Read", `${facades.count("denoRangesMax")} ranges, ${facades.count("denoEntriesMax")} entries; ${facades.bytes("denoReadBytesMax")} per range`, "status 413"],
      ["Write", `${facades.count("denoChecksMax")} checks, ${facades.count("denoMutationsMax")} mutations`, "status 413"],
      ["Watch", `${facades.count("denoWatchedMax")} keys`, "status 413"],
      ["Retries of a write within the node", facades.time("denoRetryMs"), "status 409 if it may have been applied, else 503"],
    ],
    etcd: [
      ["gRPC message", `${etcd.bytes("messageBytesMax")}, or 50 % more as JSON; ${etcd.bytes("smallMessageBytesMax")} on a stream`, "`ResourceExhausted`"],
      ["Operations per Txn", `${etcd.count("opsMax")} per branch; ${etcd.count("itemsMax")} with all nested ones`, "`InvalidArgument`"],
      ["Data read by one call", etcd.bytes("readBytesMax"), "`ResourceExhausted`; set a limit"],
      ["Call without a deadline, except Lock and Campaign", under("services/limits").time("defaultServiceLimits.timeoutMs"), "it times out"],
      ["Calls that wait while the node is overloaded", `${etcd.count("waitingMax")}, with ${etcd.bytes("waitingBytesMax")} of requests, for ${under("services/limits").time("defaultServiceLimits.timeoutMs")}`, "`too many requests`"],
      ["Shortest lease", formatTime(etcd.number("ttlMin") * 1_000), "it is rounded up"],
      ["Health watches per node", etcd.count("healthWatchesMax"), "`Unimplemented`, which clients treat as healthy"],
      ["Keys of a lease that are deleted atomically", `${etcd.count("atomicKeysMax")}, with ${etcd.bytes("atomicKeyBytesMax")} of names; ${etcd.count("forwardedKeysMax")} at a node without the replica`, "the keys are deleted in steps"],
    ],
  };
}
