/** Refuses a directory for backups that the nodes' unit or container would hide or discard. */
import { isS3 } from "../../backups/destinations/location.ts";
import type { Config } from "../../config.ts";
import { refuse } from "../../config/read.ts";
import { namesIn } from "../../runtime/subprocess.ts";
import { joinPath, readTextIfThere } from "../../runtime/system.ts";
import { word } from "../failure.ts";
import { dropInsIn } from "./own_files.ts";
import { configFile } from "./files.ts";
import { volume } from "./image.ts";
import { dataPath, unitFile } from "./systemd.ts";

const elsewhere = "use an s3:// URL, or an absolute path such as /mnt/backups";
/** Desktops mount disks in /run/media. */
const inMemory = /^\/(dev|proc|sys|var\/lock|(var\/)?run(?!\/media\/))\//;
const temporary = /^(\/var)?\/tmp\//;
const homes = /^\/(home|root)\//;

/** The directories that the unit must let the nodes write to. */
export function backupDirectoriesOf(config: Pick<Config, "backup">): string[] {
  return directoriesIn(config).map(([, to]) => resolved(to).replace(/\/[^/]*\{region\}.*|\/$/, "") || "/");
}

/**
 * It judges by the files of the deployment, because the operator may have added a mount to them. `next`: the files that
 * are about to be written there. Throws CarillonError `config`.
 */
export async function checkBackupDirectories(
  config: Pick<Config, "backup">,
  { platform, directory }: { readonly platform: string; readonly directory: string },
  next: Readonly<Record<string, string>> = {},
): Promise<void> {
  const read = async (name: string): Promise<string> =>
    (next[name] ?? await readTextIfThere(joinPath(directory, name)) ?? "").replace(/^\s*#.*/gm, "");
  const unit = await Promise.all([unitFile, ...await dropInsIn(directory)].map(read));
  for (const [key, to] of directoriesIn(config)) {
    const why = platform === "systemd"
      ? problemInUnit(resolved(to), unit.join("\n"), directory)
      : await isMounted(resolved(to), await namesIn(directory), read)
      ? null
      : "a directory would be lost with its container; use an s3:// URL";
    if (why !== null) refuse(`${key}: the nodes cannot keep backups in ${to}, because ${why}`);
  }
}

function problemInUnit(path: string, unit: string, directory: string): string | null {
  const wordsOf = (name: string): string[] =>
    Array.from(unit.matchAll(new RegExp(`^\\s*${name}\\s*=(.*)`, "gm")))
      .flatMap(([, line]) => line!.match(/"(\\.|[^"])*"|\S+/g) ?? [])
      .map((one) => one.replace(/^"?[-+]*|"$/g, "").replace(/\\(.)|%(%)/g, "$1$2"));
  const isOn = (name: string): boolean => !/^(no|false|off|0|read-only)$/.test(wordsOf(name).at(-1) ?? "no");
  const isIn = (parent: string): boolean => path.startsWith(resolved(parent));
  if (!path.startsWith("/")) return `the path is relative; ${elsewhere}`;
  if (wordsOf("BindPaths").some((pair) => isIn(pair.split(":")[1] ?? pair))) return null;
  if (inMemory.test(path)) return `it is in memory, so a reboot deletes them; ${elsewhere}`;
  if (temporary.test(path) && isOn("PrivateTmp")) {
    return `the unit's PrivateTmp deletes them whenever a node stops; ${elsewhere}`;
  }
  if (homes.test(path) && isOn("ProtectHome")) return `the unit's ProtectHome hides it; ${elsewhere}`;
  if (wordsOf("ProtectSystem").at(-1) !== "strict" || [dataPath, ...wordsOf("ReadWritePaths")].some(isIn)) {
    return null;
  }
  return `it is not among the ReadWritePaths of ${unitFile}; try: carillon deploy systemd --out ${
    word(directory)
  } --force`;
}

/** `names`: those of the deployment's files. A new one has none, and so no place for backups. */
async function isMounted(
  path: string,
  names: readonly string[],
  read: (name: string) => Promise<string>,
): Promise<boolean> {
  if (!names.includes(configFile) || inMemory.test(path) || temporary.test(path)) return false;
  const texts = await Promise.all(
    names.filter((name) => /\.(ya?ml|toml|options)$/.test(name) && name !== configFile).map(read),
  );
  const named = texts.join("\n").match(/(?<=[\s"':=])\/\w[^\s"':,}\]]*/g) ?? [];
  return [volume, ...named].some((mount) => path.startsWith(resolved(mount)));
}

function directoriesIn({ backup }: Pick<Config, "backup">): (readonly [key: string, to: string])[] {
  return [
    ...backup?.to === undefined ? [] : [["backup.to", backup.to] as const],
    ...Object.values(backup?.regions ?? {}).map((to) => ["backup.regions", to] as const),
  ].filter(([, to]) => !isS3(to));
}

/** A path on a node's machine, without "." and "..", and with a slash at its end. */
function resolved(path: string): string {
  const names: string[] = [];
  for (const name of path.split("/")) {
    if (name === "..") names.pop();
    else if (name !== "" && name !== ".") names.push(`${name}/`);
  }
  return `${path.startsWith("/") ? "/" : "./"}${names.join("")}`;
}
