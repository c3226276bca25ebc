/**
 * The kinds of clients whose checks relate all their data, such as a sum over accounts in several groups. They are checked up to
 * the first loss, and to the end if no loss strikes that data. The other kinds consult the losses for each key or log.
 */
import { metaId } from "../../../core/topology.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import type { Losses } from "../losses.ts";
import type { Kind } from "./workload.ts";

interface Footprint {
  /** The prefixes of its keys. `everywhere`: it uses all keys, or logs or messages in any group. */
  readonly data: readonly string[] | "credentials" | "everywhere";
  /** Those of its oracles that judge a response when it arrives. No other kind or check may use their names. */
  readonly oracles: readonly string[];
}

export const footprints: Readonly<Partial<Record<Kind, Footprint>>> = {
  "lists": { data: ["a-list-"], oracles: [] },
  "counts": { data: ["a-count-", "z-count-"], oracles: ["exactly-once"] },
  "ranges": { data: ["lz-", "m-"], oracles: ["ranges"] },
  "history": { data: ["a-h", "z-h"], oracles: ["history"] },
  "expiry": { data: ["a-mortal-", "z-mortal-"], oracles: ["expiry"] },
  "tenants": { data: "credentials", oracles: ["access"] },
  "routed": { data: "everywhere", oracles: ["client-order"] },
  "watches": { data: "everywhere", oracles: ["watch"] },
  "messages": { data: "everywhere", oracles: ["message-session", "real-time", "message-once", "order"] },
  "readers": { data: "everywhere", oracles: ["readers"] },
  "transfers": { data: "everywhere", oracles: ["transfers"] },
  "sales": { data: "everywhere", oracles: ["sales"] },
  "bank": { data: "everywhere", oracles: [] },
  "sequences": { data: "everywhere", oracles: ["same-node-order", "outcomes"] },
  "eager-reads": { data: "everywhere", oracles: ["stale-read", "stale-bounded-read"] },
  "outcomes": { data: "everywhere", oracles: ["reported-outcome"] },
  "catalog": { data: "everywhere", oracles: ["catalog"] },
  "backups": { data: "everywhere", oracles: ["backup"] },
  "queues": { data: "everywhere", oracles: ["queue"] },
  "jobs": { data: "everywhere", oracles: ["jobs"] },
  "job-listings": { data: "everywhere", oracles: ["job-listing"] },
  "job-restores": { data: "everywhere", oracles: ["job-restore"] },
  "log-deletions": { data: "everywhere", oracles: ["log-deletion"] },
  "durations": { data: "everywhere", oracles: ["durations"] },
  "placements": { data: "everywhere", oracles: ["erasure", "placement"] },
  "restore": { data: "everywhere", oracles: ["restore"] },
};

export function strikesKind(losses: Losses, kind: Kind): boolean {
  const { data = [] } = footprints[kind] ?? {};
  if (data === "everywhere") return losses.any;
  if (data === "credentials") return losses.isStruck(metaId);
  return data.some((prefix) => losses.strikes(prefixRange(prefix)));
}
