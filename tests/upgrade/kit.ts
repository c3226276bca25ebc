/** What the tests with processes of earlier releases share. */
import type { CarillonWithAdmin, ClusterStatus } from "../../mod.ts";
import type { Extensions, Jobs, Purging } from "../../services/api.ts";
import { type RealNode, sourceCommand } from "../harness/real_cluster.ts";
import { testedBinary } from "../harness/tested_binary.ts";
import { until } from "../harness/until.ts";

/** What a client and an embedded node have in common. */
export type Handle = Jobs & CarillonWithAdmin & Extensions & Purging;

export const current = testedBinary ?? sourceCommand;

/** The releases that can run beside this one, newest first. */
export const peerReleases = [
  { version: "0.4.0", commit: "337f80f8", level: 5 },
  { version: "0.3.0", commit: "1c42a026", level: 4 },
  { version: "0.2.0", commit: "a419f3e2", level: 3 },
] as const;

/** Null while the node does not respond. */
export function statusAt({ url }: RealNode): Promise<ClusterStatus | null> {
  return fetch(`${url}/v1/cluster`).then((response) => response.ok ? response.json() : null, () => null);
}

export async function reachesLevel(node: RealNode, level: number): Promise<void> {
  await until(`${node.name} has level ${level}`, async () => (await statusAt(node))?.commandLevel === level);
}

export async function stop(...nodes: readonly RealNode[]): Promise<void> {
  for (const node of nodes) node.signal("SIGTERM");
  await Promise.all(nodes.map((node) => node.exited()));
}

/** Stops all these nodes, then starts them with `command`, and waits until they are ready. */
export async function restart(nodes: readonly RealNode[], command = current): Promise<void> {
  await stop(...nodes);
  for (const node of nodes) node.start(command);
  await Promise.all(nodes.map((node) => node.ready()));
}
