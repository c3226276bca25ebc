/** The checks of the whole cluster at the end of a run. */
import type { NodeId } from "../../../core/ids.ts";
import { metaId } from "../../../core/topology.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { retried } from "./leftovers.ts";
import { read, save } from "../work/saved.ts";
import type { World } from "../world.ts";

/** Even after healing, a connection may break or wait for a retransmission. */
const checksMax = 3;

/** The product's own check must find nothing, and reach every group, since each has a quorum. */
export async function checkCluster(
  { operator, coverage, loop }: World,
  node: NodeId,
): Promise<void> {
  const { admin } = operator.at(node);
  for (let checks = 1;; checks++) {
    const { findings, unchecked } = await admin.check();
    demand(findings.length === 0, "cluster-check", () => `n${node} finds ${JSON.stringify(findings)}`);
    coverage.add(`cluster checks: ${unchecked.length === 0 ? "complete" : "incomplete"}`);
    if (unchecked.length === 0) return;
    demand(checks < checksMax, "cluster-check", () => `n${node} cannot check ${JSON.stringify(unchecked)}`);
    await loop.sleep(500);
  }
}

/** All nodes with a disk get the same cluster id. */
export async function checkOneId(world: World): Promise<void> {
  const { operator, machines, plan } = world;
  const running = () =>
    world.reachable().flatMap((id) => machines.get(id)!.incarnation?.local?.components ?? []);
  const isDue = running().some(({ services }) => services.cluster !== null);
  if (plan.durability === "memory" || !isDue) return;
  await operator.until("every node to store the id", () => running().every(({ node }) => node.cluster.id));
  const ids = new Set(running().map(({ node }) => node.cluster.id));
  demand(ids.size === 1, "cluster-check", () => `the nodes belong to the clusters ${[...ids]}`);
}

/** A move verifies its copy, and would otherwise hide a wrong one from the clients. */
export function checkNoFailedMoves({ machines, losses }: World): void {
  const wasRecovered = losses.events.some(({ kind }) => kind === "recovery");
  const isStruck = (number: number): boolean =>
    losses.isStruck(metaId) ||
    losses.moves.some((move) =>
      move.number === number && [move.source, move.target].some((id) => losses.isStruck(id))
    );
  for (const { incarnation } of machines.values()) {
    const failed = (incarnation?.member?.control.config().failedMoves ?? []).filter(({ number }) =>
      !(wasRecovered && isStruck(number) && excused("struck-data"))
    );
    demand(failed.length === 0, "moves", () => `moves have failed: ${JSON.stringify(failed)}`);
  }
}

/** After a recovery, a backup must have exactly the keys and logs that clients see. */
export async function checkBackupMatches(world: World): Promise<void> {
  const { operator } = world;
  const { services } = operator.at(world.reachable()[0]!).components;
  world.backup = await operator.until("a backup", () => save(services, {}));
  const saved = await read(world.backup);
  const entries = await retried(world, () => Array.fromAsync(services.kv.list({ keysOnly: true })));
  // These may expire between the two.
  const brief = [...saved.entries].filter(([key, { expiresAtMs }]) =>
    expiresAtMs !== undefined && entries.every((one) => one.key !== key)
  ).map(([key]) => key);
  const logs = await retried(world, () => services.logs());
  for (
    const [inBackup, listed] of [
      [[...saved.entries.keys()], [...entries.map(({ key }) => key), ...brief]],
      [[...saved.logs.keys()], logs.map(({ name }) => name)],
    ] as const
  ) {
    const odd = [...inBackup, ...listed].find((name) => inBackup.includes(name) !== listed.includes(name));
    demand(
      odd === undefined,
      "recovery",
      () => `only ${listed.includes(odd!) ? "a list" : "a backup"} has "${odd}"`,
    );
  }
}
