/** Finds settings that are valid, but have no effect in their combination (decision 0098). */
import type { SettingKey } from "./settings.ts";
import type { NodeInput } from "./tables.ts";
import type { Values } from "./values.ts";

/** `listed`: this node's entry in the file or in the stored configuration. */
export function unusedSettings(values: Values, listed: NodeInput | undefined, hasLink: boolean): string[] {
  const region = listed === undefined ? values.get("node.region") : listed.region ?? "local";
  const rules: readonly (readonly [keys: readonly SettingKey[], isUnused: boolean, why: string])[] = [
    [
      ["node.region"],
      values.get("node.region") !== region,
      `the node's entry in [[nodes]] has the region "${region}"`,
    ],
    [
      ["cluster.turn", "cluster.skipRate", "cluster.skipIntervalMs"],
      values.get("cluster.merge") !== "rr",
      'it needs cluster.merge = "rr"',
    ],
    [
      ["listen.link", "link.driver", "link.mtu", "link.trace"],
      !hasLink,
      'the node has no link until [[nodes]] has its entry from "carillon init"',
    ],
    [
      ["link.mtu", "link.trace"],
      hasLink && values.get("link.driver") === "h2",
      'it is for UDP, and link.driver is "h2"',
    ],
    [
      ["backup.every", "backup.keep", "backup.recipients", "backup.endpoint", "backup.accessKeyId"],
      !values.isGiven("backup.to") && !values.isGiven("backup.regions"),
      "no backups are made without backup.to",
    ],
    [["tls.etcdClientCa"], !values.isGiven("listen.etcd"), "it protects only listen.etcd, which is off"],
  ];
  return [
    ...rules.flatMap(([keys, isUnused, why]) =>
      keys.filter((key) => isUnused && values.isGiven(key)).map((key) =>
        `${values.place(key)} has no effect: ${why}`
      )
    ),
    ...(["listen.hosts", "listen.origins"] as const).flatMap((key) =>
      unusedWildcards(values.get(key) ?? [], values.place(key))
    ),
  ];
}

export function unusedWildcards(names: readonly string[], place: string): string[] {
  return names.filter((name) => name.includes("*"))
    .map((name) =>
      `${JSON.stringify(name)} in ${place} has no effect: there are no wildcards; list each name`
    );
}
