/** Opens the destinations of a deployment's backups on the operator's machine, with the directory's settings and secrets. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Destination, S3Credentials } from "../../../backups/destinations/destination.ts";
import { type Location, locationOfRegion, withFormer } from "../../../backups/destinations/location.ts";
import { openDestination } from "../../../backups/destinations/open.ts";
import { listBackups } from "../../../backups/stored/catalog.ts";
import { parseName } from "../../../backups/stored/layout.ts";
import type { BackupSettings } from "../../../config/backup.ts";
import { backupPlanOf } from "../../../config/backup_values.ts";
import { isDirectory, joinPath, readTextIfThere, readTextNow } from "../../../runtime/system.ts";
import { loadAuthorities } from "../../../security/tls/load.ts";
import type { Call } from "../../command.ts";
import { platforms } from "../../deploy.ts";
import { loadAsNode } from "../../deploy/cluster.ts";
import { configFile, nodeFilesDirectory, secretPaths } from "../../deploy/files.ts";
import { type DeployNode, machineOf, tlsFilesIn } from "../../deploy/platform.ts";
import type { Directory } from "../directory.ts";
import type { Driver } from "../driver.ts";
import { allOf } from "../lock.ts";
import { regionOf } from "../loss.ts";
import { mountedOn } from "./mounted.ts";

export interface Opened {
  readonly destinations: readonly Destination[];
  /** Why others cannot be listed. */
  readonly failures: readonly CarillonError[];
}

/** `nodes`: on the machines that they are going to have. The caller closes the destinations. */
export async function openDestinations(
  call: Call,
  directory: Directory,
  driver: Driver,
  nodes: readonly DeployNode[],
): Promise<Opened> {
  const settings = await settingsOf(directory);
  const from = call.all("from");
  if (settings === undefined && from.length === 0) {
    call.fail(
      `${configFile} schedules no backups; name a file or location with --from, or rebuild a region with --empty`,
    );
  }
  const defaults = { ...settings, endpointName: '"?endpoint=URL" at its end' };
  const locationsOf = (region: string): Location[] =>
    from.length > 0
      ? from.map((text) => locationOfRegion(text, defaults, region))
      : settings!.to ?? settings!.regions?.[region]
      ? [backupPlanOf(settings!).locationOf(region)]
      : [];
  const options = {
    runtime: call.runtime,
    credentials: () => credentialsOf(call, settings),
    ca: settings?.ca === undefined
      ? undefined
      : await loadAuthorities(localPath(directory, settings.ca), "backup.ca"),
  };
  const tried = new Set<string>();
  const destinations: Destination[] = [];
  const failures: CarillonError[] = [];
  const backups = new Set<string>();
  const open = async (
    key: string,
    opener: () => Destination | Promise<Destination>,
  ): Promise<Destination[]> => {
    if (tried.has(key)) return [];
    tried.add(key);
    let destination: Destination | undefined;
    try {
      destination = await opener();
      for (const name of await destination.list("")) backups.add(name);
      return [destination];
    } catch (error) {
      await destination?.close();
      if (!(error instanceof CarillonError)) throw error;
      failures.push(error);
      return [];
    }
  };
  const openAll = async (regionsAt: (node: DeployNode) => readonly string[]): Promise<void> => {
    const places = nodes.flatMap((node) =>
      regionsAt(node).flatMap(locationsOf).flatMap(withFormer).map((location) => ({ node, location }))
    );
    const opened = await allOf(places.map(async ({ node, location }) => [
      ...location.kind === "s3" || from.length > 0 || await isDirectory(location.path)
        ? await open(JSON.stringify(location), () => openDestination(location, options))
        : [],
      ...location.kind === "directory" && from.length === 0
        ? await open(`${machineOf(node)}:${location.path}`, () => mountedOn(driver, node, location.path))
        : [],
    ]));
    destinations.push(...opened.flat());
  };
  await openAll((node) => [regionOf(node)]);
  if (destinations.length === 0 && failures.length > 0) throw failures[0];
  // An older copy of the directory may lack a region. The backups since it was added would seem incomplete.
  const others = await otherRegions(destinations, backups, call.text("backup"));
  await openAll(() => others);
  return { destinations, failures };
}

/** The regions whose parts the destinations lack, in the `named` backup or the latest of each cluster. */
async function otherRegions(
  destinations: readonly Destination[],
  names: ReadonlySet<string>,
  named: string | undefined,
): Promise<string[]> {
  const latest = new Map([...names].sort().map((name) => [parseName(name)?.series, name]));
  latest.delete(undefined);
  const backups = await allOf(
    (named ? [named] : [...latest.values()]).map((name) => listBackups(destinations, name)),
  );
  const parts = new Set(backups.flat().flatMap(({ missing }) => missing));
  return [...parts].filter((part) => /^\w[\w.-]*$/.test(part) && !part.startsWith("group."));
}

/** Undefined without a schedule. */
async function settingsOf(directory: Directory): Promise<BackupSettings | undefined> {
  const path = joinPath(directory.path, configFile);
  const file = { path, text: (await readTextIfThere(path))! };
  return loadAsNode(file, (secret) => readTextNow(localPath(directory, secret)).trim()).backup;
}

/** Where the directory has a file that the nodes' configuration names. */
function localPath({ path, platform }: Directory, onNode: string): string {
  if (onNode === tlsFilesIn(platforms[platform]!.tlsDirectory).ca) return joinPath(path, secretPaths.ca);
  const prefix = `${nodeFilesDirectory}/`;
  return onNode.startsWith(prefix) ? joinPath(path, secretPaths.node, onNode.slice(prefix.length)) : onNode;
}

/** The shell's variables may be those of any account, so they apply only with `--from`, or if the directory has none. */
function credentialsOf(call: Call, settings: BackupSettings | undefined): S3Credentials {
  const [accessKeyId, secretAccessKey, sessionToken] = ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN"]
    .map((name) => call.environment[`AWS_${name}`]?.trim());
  const given = accessKeyId && secretAccessKey
    ? { accessKeyId, secretAccessKey, ...sessionToken && { sessionToken } }
    : null;
  if (given !== null && call.all("from").length > 0) return given;
  let reason = "the directory has no credentials";
  try {
    if (settings?.credentials !== undefined) return backupPlanOf(settings).credentials();
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    reason = error.message;
  }
  if (given !== null) return given;
  throw new CarillonError(
    "config",
    `Cannot read the backups (${reason}); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`,
  );
}

/** The newest backup with data of a cluster of this name; null if there is none, or the destinations do not tell. */
export async function latestBackup(call: Call, directory: Directory, driver: Driver): Promise<string | null> {
  const opened = await openDestinations(call, directory, driver, directory.nodes).catch(() => null);
  if (opened === null) return null;
  const backups = await listBackups(opened.destinations).catch(() => []);
  await Promise.all(opened.destinations.map((destination) => destination.close()));
  return backups.findLast(({ parts }) =>
    parts.some(({ cluster, keys, logs }) => cluster === directory.cluster && keys + logs > 0)
  )?.name ?? null;
}
