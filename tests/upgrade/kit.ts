/** What the tests with processes of earlier releases share. */
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { CarillonWithAdmin, ClusterStatus } from "../../mod.ts";
import type { Extensions, Jobs, Purging, Queues } from "../../services/api.ts";
import { type RealNode, sourceCommand } from "../harness/real_cluster.ts";
import { testedBinary } from "../harness/tested_binary.ts";
import { until } from "../harness/until.ts";

/** What a client and an embedded node have in common. */
export type Handle = Queues & Jobs & CarillonWithAdmin & Extensions & Purging;

/** Limits that only turn a hang into a message. A busy machine must stay far below them. */
export const patientMs = 180_000;
export const testMs = 900_000;

export const current = testedBinary ?? sourceCommand;

/** The releases that can run beside this one, newest first. */
export const peerReleases = [{ version: "0.5.0", commit: "604251765", level: 6 }] as const;

/** Null while the node does not respond. */
export function statusAt({ url }: RealNode): Promise<ClusterStatus | null> {
  return fetch(`${url}/v1/cluster`).then((response) => response.ok ? response.json() : null, () => null);
}

export async function reachesLevel(node: RealNode, level: number): Promise<void> {
  await until(
    `${node.name} has level ${level}`,
    async () => (await statusAt(node))?.commandLevel === level,
    patientMs,
  );
}

/** Waits until every node is connected to the others, and every group has a coordinator. */
export async function allLinked(nodes: readonly RealNode[]): Promise<void> {
  for (const node of nodes) {
    await until(`${node.name} is linked, and knows the coordinators`, async () => {
      const status = await statusAt(node);
      return status?.nodes.every(({ connected }) => connected) &&
        status.groups.every(({ coordinator }) => coordinator !== null);
    }, patientMs);
  }
}

/**
 * Repeats a call while it is refused without effect. A node can be ready before the groups of other nodes and the
 * configuration group have a coordinator, and a client gives up after asking each node once.
 */
export async function accepted<T extends object>(call: () => Promise<T>): Promise<T> {
  let refusal: unknown;
  return await until(() => `a call is accepted after ${refusal}`, () =>
    call().catch((error) => {
      if (!error.retryable || error.outcome !== "none") throw error;
      refusal = error;
      return null;
    }), patientMs);
}

/** Deletes all that a stopped node has stored, except its key. */
export function wipe({ directory }: RealNode): void {
  for (const name of readdirSync(directory).filter((one) => one !== "node.key")) {
    rmSync(join(directory, name), { recursive: true });
  }
}

export async function stop(...nodes: readonly RealNode[]): Promise<void> {
  for (const node of nodes) node.signal("SIGTERM");
  await Promise.all(nodes.map((node) => node.exited()));
}

/** Stops all these nodes, then starts them with `command`, and waits until they are ready. */
export async function restart(nodes: readonly RealNode[], command = current): Promise<void> {
  await stop(...nodes);
  for (const node of nodes) node.start(command);
  await Promise.all(nodes.map((node) => node.ready(patientMs)));
}
