/** Shared by the tests of erasure. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import type { NodeOptions } from "../../../../mod.ts";
import type { Cluster } from "../../../harness/cluster.ts";

/** The contents of a node's files, by name. */
export function filesAt(cluster: Cluster, node: string): [string, Buffer][] {
  const directory = cluster.directory(node);
  return readdirSync(directory).filter((name) => statSync(join(directory, name)).isFile())
    .map((name) => [name, readFileSync(join(directory, name))]);
}

/** The kinds of files that have the text. */
export function kindsWith(cluster: Cluster, text: string, ...nodes: string[]): string[] {
  const kinds = nodes.flatMap((node) => filesAt(cluster, node)).filter(([, bytes]) => bytes.includes(text))
    .map(([name]) => name.split("-")[0]!);
  return [...new Set(kinds)].sort();
}

export const pendingAt = (cluster: Cluster, name: string) =>
  cluster.node(name).components.checkpoints.erasure();

/** Everything takes seconds instead of minutes: the time limit is 30 seconds. */
export const hurried = (more: NodeOptions = {}) => (): NodeOptions => ({
  checkpoints: {
    eraseAfterMs: 5_000,
    everyMs: 5_000,
    restMs: 500,
    wantedMs: 500,
    reclaimMs: 500,
    lookMs: 250,
  },
  ...more,
});
