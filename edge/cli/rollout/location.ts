/**
 * Where a directory's cluster runs. A wrong context, namespace or Docker host looks like a cluster that was removed, or
 * has another cluster's nodes under the same names, so a rollout compares it with the location that it has recorded.
 *
 * The record has the platform's ids, since every operator has other names for contexts and hosts. On Kubernetes, they are the UIDs
 * of objects in the namespace, because a namespaced role cannot read the namespace itself. Nodes that report the directory's
 * `cluster.id` take precedence, so a running cluster can move.
 */
import type { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { printable } from "../../util/escape.ts";
import { configFile, locationFile } from "../deploy/files.ts";
import type { DeployNode } from "../deploy/platform.ts";
import type { Driver, Location } from "./driver.ts";
import { allOf } from "./lock.ts";
import { restoreLine } from "./loss.ts";
import { type Records, rolloutLine } from "./rollout.ts";
import { isUnreachable, statusesIn, type Survey } from "./survey.ts";

/** `restore` also works where no node is, and `fetch` with a cluster that a colleague has restored. */
export type Purpose = "change" | "restore" | "fetch";

/** The record in this text, if it is for the cluster `id`. A damaged one counts as none, and the next rollout replaces it. */
export function locationIn(text: string, id: string | undefined): Location | null {
  try {
    const { cluster, description, ids, storage } = JSON.parse(text) as Location & { cluster: string };
    const isValid = cluster === id && typeof description === "string" && Array.isArray(ids) && ids.length > 0;
    return isValid ? { description, ids, ...storage && { storage } } : null;
  } catch {
    return null;
  }
}

export function locationText(id: string, location: Location): string {
  return `${JSON.stringify({ cluster: id, ...location }, null, 2)}\n`;
}

/** The nodes of the directory's cluster must have responded. */
export async function recordLocation(driver: Driver, records: Records): Promise<void> {
  if (records.saveLocation === undefined) return;
  const [recorded, here] = [await records.location!(), await driver.location?.()];
  if (!here?.ids.length) return;
  // Operators may have other names for it, and rights to read other ids. A machine may be down.
  const known = overlap(recorded, here) ? recorded : null;
  const storage = Object.entries({ ...known?.storage, ...here.storage })
    .filter(([name]) => records.nodes.some((node) => node.name === name));
  await records.saveLocation({
    description: isWithin(known, here) ? known!.description : here.description,
    ids: [...new Set([...known?.ids ?? [], ...here.ids])].sort(),
    ...storage.length > 0 && { storage: Object.fromEntries(storage) },
  });
}

/** Throws unless the nodes that were seen can be those of the directory's cluster. It must precede every change. */
export async function checkLocation(
  driver: Driver,
  records: Records,
  found: Survey,
  purpose: Purpose = "change",
): Promise<void> {
  const id = await records.clusterId?.();
  const running = statusesIn(found).flatMap(({ clusterId }) => clusterId ?? []);
  const sightings = [...found.seen.values()];
  if (id === undefined || records.location === undefined || running.includes(id)) return;
  if (sightings.every(isUnreachable) || purpose === "restore" && running.length === 0) return;
  const [recorded, here] = [await records.location(), await driver.location?.()];
  if (overlap(recorded, here) || recorded === null && purpose !== "change") return;
  if (running.length > 0) {
    throw errorFrom("check-failed", {
      action: "continue",
      text: `${configFile} is for cluster ${id}, but the nodes run cluster ${running[0]}; ${
        told(recorded, here)
      }`,
      remark: `. Nothing was changed. ${remedy}. If a colleague has restored the cluster there, ${
        recorded === null ? "fetch its files" : `delete ${locationFile}, and fetch its files`
      }`,
      next: rolloutLine(records, "fetch"),
    });
  }
  const areAbsent = sightings.every((one) => one.kind === "absent" || isUnreachable(one));
  if (recorded === null) {
    if (!areAbsent) return;
    const reachable = records.nodes.filter(({ name }) => found.seen.get(name)?.kind === "absent");
    if ((await allOf(reachable.map((node) => driver.mayHaveData(node)))).includes(true)) return;
  }
  throw notFound(records, id, recorded, here);
}

/** For machines without data. Throws unless they are the recorded ones, so that the cluster was evidently removed. */
export async function checkRemoved(driver: Driver, records: Records, id: string): Promise<void> {
  const [recorded, here] = [await records.location!(), await driver.location?.()];
  // An empty directory may be a disk that is not mounted.
  const hasDirectories = Object.values(recorded?.storage ?? {}).some((one) => one.startsWith("/"));
  if (!isWithin(recorded, here) || hasDirectories) throw notFound(records, id, recorded, here);
}

/**
 * Throws if a node would leave its data behind, also if its container was removed. Data in the new storage may be an outdated
 * copy, so it is accepted only for nodes that the operator has `named`. Without any, all nodes are checked.
 */
export async function checkStorage(
  driver: Driver,
  records: Records,
  named: readonly DeployNode[] = [],
): Promise<void> {
  const { storage = {} } = await records.location!() ?? {};
  for (const node of named.length > 0 ? named : records.nodes) {
    if (Object.hasOwn(storage, node.name)) {
      await driver.checkStorage?.(node, storage[node.name]!, named.length > 0);
    }
  }
}

/** Whether the recorded location is known to be another than the driver's. */
export async function isElsewhere(driver: Driver, records: Records): Promise<boolean> {
  const recorded = await records.location!();
  return recorded !== null && !overlap(recorded, await driver.location?.());
}

function notFound(records: Records, id: string, recorded: Location | null, here?: Location): CarillonError {
  const moved = recorded === null ? "" : `If you have moved the nodes' data, delete ${locationFile}. `;
  // In another place, a wrong setting is likelier than a loss, and a restore would begin a second cluster.
  const isOtherPlace = recorded !== null && recorded.description !== here?.description;
  const restore = restoreLine(records, []);
  return errorFrom("check-failed", {
    action: `find the nodes of cluster ${id}`,
    text: told(recorded, here),
    remark: `. Nothing was changed. ${remedy}. ${moved}To begin an EMPTY cluster with the same tokens, run "${
      rolloutLine(records, "up --new-cluster")
    }". If the disks are lost, they need a restore${isOtherPlace ? `: "${restore}"` : ""}`,
    next: isOtherPlace ? rolloutLine(records, "up --dry-run") : restore,
  });
}

const remedy =
  "If that is the wrong place, correct your context, namespace, Docker host, Compose project or account";

function told(recorded: Location | null, here: Location | undefined): string {
  const now = here?.description ?? "on its machines";
  const other = recorded?.description === now && !isWithin(recorded, here)
    ? ", which now has another identity"
    : "";
  const before = recorded === null
    ? "the directory has no record of where it runs"
    : `the cluster ran ${recorded.description}`;
  return printable(`${before}, and this command has looked ${now}${other}`);
}

function overlap(recorded: Location | null, here: Location | undefined): boolean {
  return here?.ids.some((id) => recorded?.ids.includes(id)) === true;
}

function isWithin(recorded: Location | null, here: Location | undefined): boolean {
  return overlap(recorded, here) && (here!.isSingle ?? here!.ids.every((id) => recorded!.ids.includes(id)));
}
