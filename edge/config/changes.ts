/** Finds the configuration changes that need a restart: everything except node keys and access tokens. */
import type { Config } from "../config.ts";

/** The names of the settings and sections that differ. */
export function changesNeedingRestart(before: Config, after: Config): string[] {
  const values = new Map(before.origins.map(({ key, value }) => [key, value]));
  const changed = after.origins.filter(({ key, value }) =>
    key !== "listen.token" && values.get(key) !== value
  );
  const sections: [string, (config: Config) => unknown][] = [
    ["[[nodes]]", ({ topology }) => topology.nodes],
    ["[groups]", ({ topology }) => topology.groups ?? []],
    ["[regions]", ({ topology }) => topology.regions ?? []],
    ["[dev]", ({ delays }) => [...delays]],
  ];
  const differ = sections.filter(([, part]) => JSON.stringify(part(before)) !== JSON.stringify(part(after)));
  return [...changed.map(({ key }) => key), ...differ.map(([name]) => name)];
}
