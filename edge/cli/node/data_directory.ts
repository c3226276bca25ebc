/**
 * Keeps a node from beginning an empty store in place of the data directory that its configuration file names. Releases up to
 * 0.5.0 resolved a relative path against the working directory, so the data may be there.
 */
import { parseCluster } from "../../cluster/regions/input.ts";
import { type Config, type ConfigSources, loadConfig, loadOwn } from "../../config.ts";
import { refuse } from "../../config/read.ts";
import { invitationVariable } from "../../config/settings.ts";
import { identifierOf, namesIn } from "../../runtime/directories.ts";
import { realPathOf } from "../../runtime/origin.ts";
import { isReadOnce } from "../../runtime/pipes.ts";
import {
  absolutePath,
  besideFile,
  isDirectory,
  isThere,
  readTextIfThere,
  replacePrivateText,
} from "../../runtime/system.ts";
import { peek, superblockFile } from "../../storage/journal/superblock.ts";
import type { Call } from "../command.ts";

/** Adds `data` if the file's `node.data` or the default can mean two directories. Throws `config` if both have the node's data. */
export async function withData(call: Call, sources: ConfigSources): Promise<ConfigSources> {
  const { file } = sources;
  if (file === undefined) return sources;
  const places = [(path: string) => besideFile(file.path, path), (path: string) => path]
    .map((locate) => loadOwn({ ...sources, locate }).data);
  const [beside, here] = places as [string, string];
  if (identifierOf(beside)() === identifierOf(here)()) return sources;
  const hasData = await Promise.all(places.map(hasJournal));
  const isOwn = hasData.includes(false)
    ? hasData
    : await Promise.all(places.map((data) => isOwnJournal(call, { ...sources, data }, data)));
  if (isOwn[0] && isOwn[1]) {
    refuse(
      `node.data: both "${absolutePath(beside)}" and "${absolutePath(here)}" have data of this node; ` +
        `set node.data in ${file.path} to the absolute path of the right one`,
    );
  }
  const hasKey = await Promise.all(places.map(async (data) => (await namesIn(data)).includes("node.key")));
  return { ...sources, data: isOwn[1] || !isOwn[0] && hasKey[1] && !hasKey[0] ? here : beside };
}

/**
 * Throws `config` if the node would begin an empty store, although it may have data elsewhere. Call the result once the node has
 * opened its directory.
 */
export async function checkFirstStart(
  call: Call,
  { file, data: chosen }: ConfigSources,
  { data, durability, topology, origins }: Config,
  isInvited: boolean,
): Promise<() => Promise<void>> {
  if (durability === "memory") return async () => {};
  // A node with peers gets its data from them.
  const isStandalone = topology.nodes.length === 1;
  // A cluster that waits for a restore serves no empty store.
  const isEmpty = !isInvited && topology.restoredFrom === undefined && !await hasJournal(data);
  if (isEmpty && isStandalone && call.environment[invitationVariable] === "") {
    refuse(
      `the variable ${invitationVariable}: it is empty; give it a value, or unset it to begin a new cluster`,
    );
  }
  const isOverridden = /^(flag|env) /.test(origins.find(({ key }) => key === "node.data")!.origin);
  if (file === undefined || isOverridden || isReadOnce(file.path)) return async () => {};
  if (isEmpty && file.text.trim() === "") {
    refuse(`${file.path}: it is empty; restore it, or start without it`);
  }
  const [record, path] = [`${file.path}.started`, absolutePath(data)];
  // The file may be a symbolic link to the one from which the node has run.
  const found = await isThere(record) ? record : `${realPathOf(file.path)}.started`;
  const earlier = (await readTextIfThere(found).catch(() => null))?.trim();
  if (isEmpty && isStandalone && earlier) {
    refuse(
      `node.data: "${path}" has no data, but this node has run before${
        earlier === path
          ? "; check that its volume is mounted"
          : ` in "${earlier}"; set node.data to that path`
      }. If its disk is lost and it has peers, list them as "carillon config export" prints them. ` +
        `Only to begin an empty store, delete "${found}"`,
    );
  }
  if (isEmpty && chosen !== undefined && !await isDirectory(data)) {
    refuse(
      `node.data: "${path}" does not exist. If the node has run before, set node.data in ${file.path} to the absolute ` +
        'path of its data. Otherwise create the directory, as "carillon init" does',
    );
  }
  // Where the file's directory is read-only, `cluster.id` gives this protection.
  return async () => {
    if (isStandalone && earlier !== path) await replacePrivateText(record, `${path}\n`).catch(() => {});
  };
}

async function hasJournal(directory: string): Promise<boolean> {
  const names = await namesIn(directory).catch((): string[] => []);
  return names.includes(superblockFile);
}

/** Nodes may share a file, and run in different directories. True if it cannot be determined. */
async function isOwnJournal({ runtime }: Call, sources: ConfigSources, directory: string): Promise<boolean> {
  try {
    const { topology, self } = loadConfig(sources);
    const disk = await runtime.openDisk(directory);
    const { state } = await peek({ disk, crc32: runtime.crc32 }, await disk.list());
    const { cluster, nodes } = parseCluster(topology);
    return state.cluster === cluster && nodes.some(({ id, name }) => name === self && id === state.node);
  } catch {
    return true;
  }
}
