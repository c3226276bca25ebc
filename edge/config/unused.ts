/** Finds settings that are valid, but have no effect in their combination (docs/design/security.md). */
import { isS3 } from "../backups/destinations/location.ts";
import { refuse } from "./read.ts";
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

type Rule = readonly [keys: readonly SettingKey[], isUnused: boolean, why: string];

/**
 * Throws `config` for a setting that promises backups or protection. Returns warnings about the others, which nodes may share.
 * `listed`: this node's entry in the file or in the stored configuration.
 */
export function unusedSettings(values: Values, listed: NodeInput | undefined, hasLink: boolean): string[] {
  const region = listed === undefined ? values.get("node.region") : listed.region ?? "local";
  const destinations = [
    values.get("backup.to") ?? [],
    values.get("backup.regions")?.map((entry) => entry.slice(entry.indexOf("=") + 1)) ?? [],
  ].flat();
  const harmless: readonly Rule[] = [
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
  ];
  const misleading: readonly Rule[] = [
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
  const found = (rules: readonly Rule[]): (readonly [place: string, why: string])[] =>
    rules.flatMap(([keys, isUnused, why]) =>
      keys.filter((key) => isUnused && values.isGiven(key)).map((key) => [values.place(key), why] as const)
    );
  for (const [place, why] of found(misleading)) {
    refuse(`${place}: ${why}; change that, or remove the setting`);
  }
  checkHosts(values.get("listen.hosts") ?? [], values.place("listen.hosts"));
  return found(harmless).map(([place, why]) => `${place} has no effect: ${why}`);
}

export function checkHosts(names: readonly string[], place: string): void {
  const pattern = names.find((name) => name.includes("*"));
  if (pattern !== undefined) {
    refuse(`${place}: "${pattern}" matches nothing, since there are no wildcards; list each name`);
  }
}
