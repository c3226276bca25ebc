/** What a backup holds besides data: where that was stored, and who had access to it. */
import type { QuotaRule } from "../../../services/api/quota.ts";
import type { ClusterConfig, NodeConfig } from "../../cluster/document/config_view.ts";
import type { Credential } from "../../security/credentials/record.ts";

/** The configuration without addresses, node keys and changes in progress. */
export interface Layout extends
  Omit<
    ClusterConfig,
    "nodes" | "configurationGroup" | "moves" | "logMoves" | "moveJobs" | "pending" | "pendingReasons"
  > {
  readonly nodes: readonly Pick<NodeConfig, "name" | "region">[];
}

/** Backups of earlier releases have none of these. */
export interface Settings {
  readonly layout?: Layout;
  /** Hashes of tokens, and issuers. Absent if the node could not read them. */
  readonly credentials?: readonly Credential[];
  /** Absent if there are none, and null if the node could not read them. */
  readonly quotas?: readonly QuotaRule[] | null;
}

export function savedLayout(config: ClusterConfig): Layout {
  const {
    configurationGroup: _group,
    moves: _moves,
    logMoves: _logMoves,
    moveJobs: _jobs,
    pending: _pending,
    pendingReasons: _reasons,
    restoring: _restoring,
    ...rest
  } = config;
  const members = config.nodes.filter(({ state }) => state !== "invited");
  return {
    ...rest,
    nodes: members.map(({ name, region }) => ({ name, region })),
    groups: rest.groups.map(withoutSurvival),
    ...rest.regions && { regions: rest.regions.map(withoutSurvival) },
    ...rest.global && { global: withoutSurvival(rest.global) },
  };
}

/** It tells which nodes were up, and is no part of the layout. */
function withoutSurvival<Placed extends { readonly survival?: unknown }>(
  { survival: _, ...rest }: Placed,
): Omit<Placed, "survival"> {
  return rest;
}
