/** Finds settings that are valid, but have no effect in their combination (docs/design/security.md). */
import { isS3 } from "../backups/destinations/location.ts";
import { isPattern } from "./origins.ts";
import type { SettingKey } from "./settings.ts";
import type { NodeInput } from "./tables.ts";
import type { Values } from "./values.ts";

const ofS3: readonly SettingKey[] = [
  "backup.endpoint",
  "backup.s3Region",
  "backup.ca",
  "backup.accessKeyId",
  "backup.secretAccessKey",
  "backup.sessionToken",
];

/** `listed`: this node's entry in the file or in the stored configuration. */
export function unusedSettings(values: Values, listed: NodeInput | undefined, hasLink: boolean): string[] {
  const region = listed === undefined ? values.get("node.region") : listed.region ?? "local";
  const destinations = [
    values.get("backup.to") ?? [],
    values.get("backup.regions")?.map((entry) => entry.slice(entry.indexOf("=") + 1)) ?? [],
  ].flat();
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
      ["backup.every", "backup.keep", "backup.keepDays", "backup.recipients", ...ofS3],
      destinations.length === 0,
      "no backups are made without backup.to",
    ],
    [ofS3, destinations.length > 0 && !destinations.some(isS3), "no backup destination begins with s3://"],
    [
      ["cluster.id"],
      values.get("durability.ack") === "memory",
      'with durability.ack = "memory", every start is empty',
    ],
    [["tls.etcdClientCa"], !values.isGiven("listen.etcd"), "it protects only listen.etcd, which is off"],
  ];
  return [
    ...rules.flatMap(([keys, isUnused, why]) =>
      keys.filter((key) => isUnused && values.isGiven(key)).map((key) =>
        `${values.place(key)} has no effect: ${why}`
      )
    ),
    ...unusedHosts(values.get("listen.hosts") ?? [], values.place("listen.hosts")),
    ...unusedOrigins(values.get("listen.origins") ?? [], values.place("listen.origins")),
  ];
}

export function unusedHosts(names: readonly string[], place: string): string[] {
  return names.filter((name) => name.includes("*"))
    .map((name) =>
      `${JSON.stringify(name)} in ${place} has no effect: there are no wildcards; list each name`
    );
}

export function unusedOrigins(origins: readonly string[], place: string): string[] {
  return origins.filter((origin) => origin.includes("*") && !isPattern(origin)).map((origin) =>
    `${
      JSON.stringify(origin)
    } in ${place} has no effect: a domain must follow the wildcard, as in "https://*.app.example"`
  );
}
