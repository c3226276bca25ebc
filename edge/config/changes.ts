/** Compares a reloaded configuration with the running one: what needs a restart, and what must be refused. */
import type { Config, TlsSettings } from "../config.ts";
import { refuse } from "./read.ts";

/** A shorter part of a random token could be guessed. */
const strongTokenLengthMin = 16;

/**
 * Throws `config` if the new root tokens would protect the node less than the current ones. Addresses play no part: the
 * node stays bound to those that it started with, and a proxy may expose even a loopback address.
 * `files`: the untrimmed text of each token file, by path.
 */
export function checkStillProtected(
  current: readonly string[],
  next: readonly string[],
  files: ReadonlyMap<string, string>,
): void {
  if (current.length === 0) return;
  if (next.length === 0) {
    refuse(
      "a configuration without listen.token: the running node would accept every request; " +
        "add the setting again, or restart the node to run it without a token",
    );
  }
  const isStrong = ({ length }: string): boolean => length >= strongTokenLengthMin;
  for (const [path, text] of files) {
    const token = text.trim();
    if (text.endsWith("\n") || current.includes(token)) continue;
    if (current.some((old) => old.startsWith(token)) || !isStrong(token) && current.every(isStrong)) {
      refuse(`listen.token: ${path} seems half-written; if its token is complete, end it with a line break`);
    }
  }
}

/** Throws `config` if a token would lose its expiry, as it does when the file is cut off inside its entry. */
export function checkStillExpiring(
  current: Config["credentials"] = [],
  next: Config["credentials"] = [],
): void {
  const lasting = next.find(({ hash, expiresAtMs }) =>
    expiresAtMs === undefined && current.some((old) => old.hash === hash && old.expiresAtMs !== undefined)
  );
  if (lasting === undefined) return;
  refuse(
    `the token "${lasting.name}" without expires: it would never expire; set a date, or restart the node`,
  );
}

/** The names of the settings and sections that differ, other than node keys and access tokens. */
export function changesNeedingRestart(before: Config, after: Config): string[] {
  const values = new Map(before.origins.map(({ key, value }) => [key, value]));
  // `origins` masks PEM text.
  const pem = ({ tls }: Config, key: string): string | undefined =>
    key.startsWith("tls.") ? tls?.[key.slice(4) as keyof TlsSettings] : undefined;
  const changed = after.origins.filter(({ key, value }) =>
    // A running node has nothing to do with `cluster.id`.
    key !== "listen.token" && key !== "cluster.id" && values.get(key) !== value ||
    pem(before, key) !== pem(after, key)
  );
  const sections: [string, (config: Config) => unknown][] = [
    ["[[nodes]]", ({ topology }) => topology.nodes],
    ["[groups]", ({ topology }) => topology.groups ?? []],
    ["[regions]", ({ topology }) => topology.regions ?? []],
    ["[global]", ({ topology }) => topology.global],
    ["[dev]", ({ delays }) => [...delays]],
  ];
  const differ = sections.filter(([, part]) => JSON.stringify(part(before)) !== JSON.stringify(part(after)));
  return [...changed.map(({ key }) => key), ...differ.map(([name]) => name)];
}
