/** carillon config export: prints the cluster's current configuration as a file for all its nodes. */
import { CarillonError } from "../../../core/errors.ts";
import { normalized } from "../../../core/key_ranges.ts";
import type { Admin } from "../../admin/api.ts";
import type { ClusterConfig } from "../../cluster/control.ts";
import { prefixOf } from "../../cluster/document/prefixes.ts";
import { shardingOf } from "../../cluster/regions/flags.ts";
import type { GlobalInput } from "../../cluster/regions/input.ts";
import { regionOfGroup, shardNames } from "../../cluster/regions/owner.ts";
import { tokenEntry } from "../../config/tokens.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { regionSection } from "../deploy/config_text.ts";
import { keyLine, section } from "../../config/toml_text.ts";

export function exportConfig(call: Call): Promise<number> {
  return withNode(call, async (carillon) => {
    const config = await carillon.admin.config(timeoutOf(call));
    const { clusterId } = await carillon.status(timeoutOf(call));
    if (call.output.format !== "text") await call.output.json({ ...config, clusterId });
    else {await call.output.line(
        [fileOf(config, clusterId), ...await tokenEntries(carillon.admin)].join("\n\n"),
      );}
    return exits.fine;
  });
}

/** The `[[tokens]]` of the node that is asked. Only administrators may read them. */
async function tokenEntries(admin: Admin): Promise<readonly string[]> {
  try {
    return (await admin.credentials({ local: true })).configured.map(tokenEntry);
  } catch (error) {
    if (error instanceof CarillonError && ["forbidden", "config"].includes(error.code)) {
      return [];
    }
    throw error;
  }
}

/** Omits settings that have their default value. */
function fileOf(config: ClusterConfig, clusterId: string | undefined): string {
  const { cluster, merge, turn, skipRate, skipIntervalMs, nodes, regions = [], global } = config;
  const owned = (...names: readonly string[]): GlobalInput & { readonly id: number } => {
    const own = names.map((group) => config.groups.find(({ name }) => name === group)!);
    const { id } = own[0]!;
    const keys = own.length === 1 ? own[0]!.keys : normalized(own.flatMap(({ keys }) => keys));
    const ranges = keys.filter((range) => prefixOf(range) === null);
    const prefixes = keys.flatMap((range) => prefixOf(range) ?? []);
    return { prefixes, ...ranges.length > 0 && { keys: ranges }, id };
  };
  const placed = regions.flatMap((region) => {
    const { name, nodes, policy } = region;
    // A file cannot describe a region without nodes, so its group is listed with its roles.
    if (policy === null || nodes.length === 0) return [];
    const { group, survive, replicas, localReads } = policy;
    // A file lists only the first shard. The cluster creates the others.
    const { id, ...keys } = owned(...shardNames(region));
    return [{
      name,
      group,
      id,
      survive,
      replicas,
      ...localReads && { localReads },
      ...shardingOf(policy),
      ...keys,
    }];
  });
  const groups = config.groups.filter(({ name }) =>
    name !== global?.group && placed.every((region) => region.name !== regionOfGroup(config, name)?.name)
  );
  const everybody = nodes.map(({ name }) => name);
  const unlessAll = (names: readonly string[]): readonly string[] | undefined =>
    everybody.every((name) => names.includes(name)) ? undefined : names;
  return [
    ...section("[cluster]", { name: cluster, id: clusterId, merge, turn, skipRate, skipIntervalMs }).slice(1),
    ...nodes.flatMap(({ name, id, region, zone, host, link, http, keys }) =>
      section("[[nodes]]", {
        name,
        id,
        region,
        zone,
        host,
        link: link || undefined,
        http: http || undefined,
        ...(keys.length === 0 ? {} : keyLine(keys)),
      })
    ),
    ...groups.flatMap((
      { name, learners, proposers, ring, leadMs, spans, keys, id, acceptors, q1, q2, shape },
    ) =>
      section(`[groups.${JSON.stringify(name)}]`, {
        id,
        acceptors,
        q1,
        q2,
        shape,
        learners: unlessAll(learners),
        proposers: unlessAll(proposers),
        ring: shape === "ring" ? ring : undefined,
        leadMs: leadMs || undefined,
        spans: spans.length === 0 ? undefined : spans,
        keys: keys.length === 0 ? undefined : keys,
      })
    ),
    ...placed.flatMap(regionSection),
    ...global === undefined ? [] : section("[global]", { group: global.group, ...owned(global.group) }),
  ].join("\n");
}
