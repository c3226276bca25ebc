/** Writes `cluster.id` to a deployment, so that its nodes never begin an empty cluster. */
import type { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { printable } from "../../util/escape.ts";
import { sleep } from "../../util/timer.ts";
import { configFile, locationFile } from "../deploy/files.ts";
import type { DeployNode } from "../deploy/platform.ts";
import type { Driver } from "./driver.ts";
import { recordLocation } from "./location.ts";
import { isBlank } from "./loss.ts";
import { type Records, type Rollout, rolloutLine } from "./rollout.ts";
import { statusesIn, type Survey, survey } from "./survey.ts";

/** A cluster draws its id within moments of its start, unless a member is down. */
const looksMax = 5;
const pauseMs = 500;

/** Must precede an installation, which would take the id away from a node. Throws if the nodes could not start with the directory's. */
export async function adoptClusterId(rollout: Rollout, found: Survey): Promise<void> {
  const { records, say } = rollout;
  const own = await records.clusterId?.();
  const ids = [...new Set(statusesIn(found).flatMap(({ clusterId }) => clusterId ?? []))];
  if (own !== undefined && ids.length > 0 && !ids.includes(own)) {
    throw errorFrom("check-failed", {
      action: "continue",
      text: `${configFile} is for cluster ${own}, but the nodes run cluster ${ids[0]}, ` +
        "so they may have started on empty disks. Check their volumes. Only to keep the running cluster, " +
        "remove the id from [cluster]",
      next: `${rolloutLine(records, "run")} -- doctor`,
    });
  }
  if (own !== undefined && ids.includes(own)) await locate(rollout);
  if (own !== undefined || ids.length !== 1 || records.setClusterId === undefined) return;
  if (!rollout.begins(`writing cluster.id to ${configFile}`, `write cluster.id to ${configFile}`)) return;
  await records.setClusterId(ids[0]).catch((error: Error) =>
    say(`warning: add id = "${ids[0]}" to [cluster] by hand: ${error.message}`)
  );
  await locate(rollout);
}

async function locate({ driver, records, isDryRun, say }: Rollout): Promise<void> {
  if (isDryRun) return;
  await recordLocation(driver, records).catch((error: Error) =>
    say(`warning: cannot write ${locationFile}: ${error.message}`)
  );
}

/** The last step of a rollout. `nodes` are running. */
export async function shareClusterId(rollout: Rollout, nodes: readonly DeployNode[]): Promise<void> {
  const { records, driver, clock, say } = rollout;
  if (rollout.isDryRun || records.clusterId === undefined) return;
  const before = await records.clusterId();
  for (let looks = 1; before === undefined && looks <= looksMax; looks++) {
    const found = await rollout.look();
    await adoptClusterId(rollout, found);
    if (statusesIn(found).some(({ clusterId, durability }) => clusterId || durability === "memory")) break;
    await sleep(clock, pauseMs);
  }
  const id = await records.clusterId();
  if (id === undefined) return;
  // Nodes may have been started, added or moved.
  if (before !== undefined) await locate(rollout);
  if (driver.sendClusterId !== undefined) await driver.sendClusterId(nodes, id);
  else if (before === undefined) say("each node gets cluster.id with its next image");
}

/** Whether all nodes that respond are empty, and have begun no cluster. */
export function areWaitingEmpty(found: Survey): boolean {
  return statusesIn(found).every(({ clusterId, configurationGroup, groups }) =>
    clusterId === undefined && configurationGroup?.decided === 0 &&
    groups.every(({ decided }) => decided === 0)
  );
}

/** Whether each node waits on an empty volume for the cluster of `cluster.id`, or is down and has no data. */
export async function haveStartedEmpty(driver: Driver, records: Records): Promise<boolean> {
  const found = await survey(driver, records.nodes, new Map());
  return areWaitingEmpty(found) &&
    await isBlank(driver, records.nodes.filter((node) => !found.responding.includes(node)));
}

/** For `--new-cluster`. Throws if no node runs and some have data, on which they would start as the old cluster. */
export async function refuseLeftData(driver: Driver, records: Records): Promise<void> {
  const places: string[] = [];
  for (const node of records.nodes) {
    // The rollout's survey reports a node that cannot be checked.
    if (await driver.stateOf(node).catch(() => "running") === "running") return;
  }
  for (const node of records.nodes) {
    if (await isBlank(driver, [node])) continue;
    const storage = await driver.storageFor?.(node);
    places.push(storage === undefined ? node.name : `${node.name} (${printable(storage)})`);
  }
  if (places.length === 0) return;
  throw errorFrom("check-failed", {
    action: "begin an empty cluster",
    text: `there is still data on ${places.join(", ")}`,
    remark: ". Nothing was changed. If you no longer need it, delete it and repeat this command. " +
      "To keep the cluster, omit --new-cluster",
  });
}

/** Throws if every node has started without its data, since `cluster.id` would make them wait forever. */
export async function refuseAllEmpty({ records }: Rollout, found: Survey): Promise<void> {
  const id = await records.clusterId?.();
  if (
    id === undefined || !found.config?.nodes.every(({ name }) => found.seen.get(name)?.kind === "responds")
  ) return;
  if (!areWaitingEmpty(found) || found.responding.length < records.nodes.length) return;
  throw withoutData(records, id, "all nodes have started empty");
}

/** For machines without data. Throws unless the nodes were taken off them, since the volumes may only be unmounted. */
export async function checkTornDown(driver: Driver, records: Records, id: string): Promise<void> {
  for (const node of records.nodes) {
    if (await driver.stateOf(node) === "absent" && !await driver.isEnabled?.(node)) continue;
    throw withoutData(records, id, `${node.name} is installed, but all nodes are empty`);
  }
}

function withoutData(records: Records, id: string, state: string): CarillonError {
  return errorFrom("check-failed", {
    action: `find the data of cluster ${id}`,
    text: `${state}. Check their volumes. Only to begin an empty cluster, ` +
      "add --new-cluster. If the disks are lost, they need a restore",
    next: rolloutLine(records, "restore"),
  });
}
