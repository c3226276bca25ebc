/**
 * What becomes of each setting of a source file in the generated one. A setting is carried, replaced with a note, or
 * refused by name. The rule follows from its kind in the table of settings, so a new setting needs no change here.
 */
import type { Config } from "../../config.ts";
import { formatAddress, fromHome, isLoopback, refuse, type Table } from "../../config/read.ts";
import { type Setting, type SettingKey, settings } from "../../config/settings.ts";
import { parseToml } from "../../config/toml.ts";
import { joinPath, locateFrom, readTextIfThere } from "../../runtime/system.ts";
import { isPemText } from "../../security/tls/pem.ts";
import { type ConfigFile, nodeFilesDirectory, type Secret, secretPaths } from "./files.ts";
import { type Endpoint, machineOf, type Platform, portOf, ports } from "./platform.ts";
import type { TlsChoice } from "./tls.ts";

/** `value` is as the file has it. */
export interface FileSetting {
  readonly key: string;
  readonly value: unknown;
}

export interface Carried {
  readonly settings: readonly FileSetting[];
  /** The files that these settings name, which every node gets. */
  readonly files: readonly Secret[];
  readonly notes: readonly string[];
}

export interface CarryOptions {
  readonly platform: Platform;
  readonly tls: TlsChoice;
  readonly directory: string;
  readonly home: string | undefined;
}

/** The generated file has these in another form, with notes of their own. */
const derived: readonly SettingKey[] = ["cluster.name", "listen.token"];

/** Settings of one node or machine, which a file for all nodes cannot have, and what replaces each. */
const replaced: Partial<Record<SettingKey, string>> = {
  "node.name": "the platform tells each node its name",
  "node.region": "each node has its region in [[nodes]]",
  "node.zone": "each node has its own zone",
  "node.host": "each node has its own host",
  "node.data": "the platform chooses the data directory",
  "node.key": "each node gets its key from secrets/",
  "node.join": "each node gets its key or invitation from secrets/",
  "listen.link": "each node listens on the port of its link in [[nodes]]",
  "link.trace": "traces are for debugging on one machine",
};

/** The settings that the file has, in the order of the table. */
export function settingsIn(file: ConfigFile): (Setting & FileSetting)[] {
  const table = parseToml(file);
  return settings.flatMap((setting) => {
    const [section, name] = setting.key.split(".") as [string, string];
    const value = (table[section] as Table | undefined)?.[name];
    return value === undefined ? [] : [{ ...setting, value }];
  });
}

/** Writes nothing yet. Throws CarillonError `config`. */
export async function carry(file: ConfigFile, options: CarryOptions): Promise<Carried> {
  const carried: FileSetting[] = [];
  const files: Secret[] = [];
  const notes: string[] = [];
  /** Returns the path at which a node finds the text. */
  const ship = async (key: string, name: string, text: string): Promise<string> => {
    const path = joinPath(options.directory, secretPaths.node, name);
    const before = await readTextIfThere(path);
    files.push({ path, text: before === text ? null : text, isRenewed: before !== null, purpose: key });
    return `${nodeFilesDirectory}/${name}`;
  };
  const read = async (key: string, path: string): Promise<string> =>
    await readTextIfThere(locateFrom(file.path, fromHome(path, options.home))).catch(() => null) ??
      refuse(`${key}: the nodes need a copy of ${path}, which cannot be read here; put the file there`);

  for (const { key, kind, value } of settingsIn(file)) {
    const instead = replacementOf(key, value, options);
    if (instead !== undefined) notes.push(`${key} is not carried over: ${instead}`);
    if (instead !== undefined || derived.includes(key) || /^tls\.(cert|key|ca)$|^listen\.http$/.test(key)) {
      continue;
    }
    if (kind === "path" && !isPemText(String(value)) && !staysOnHost(String(value), options)) {
      carried.push({ key, value: await ship(key, fileNameOf(key), await read(key, String(value))) });
    } else if (kind === "secrets") {
      // The generated file is meant to be committed, so it holds no secret itself.
      const references = [];
      for (const [index, secret] of [value].flat().map(String).entries()) {
        if (secret.startsWith("env:")) {
          refuse(`${key}: the nodes will not have the variable ${secret.slice(4)}; use file:PATH instead`);
        }
        const text = secret.startsWith("file:") ? await read(key, secret.slice(5)) : `${secret}\n`;
        references.push(`file:${await ship(key, `${fileNameOf(key)}${index === 0 ? "" : index + 1}`, text)}`);
      }
      carried.push({ key, value: Array.isArray(value) ? references : references[0] });
    } else {
      carried.push({ key, value });
    }
  }
  if (parseToml(file).dev !== undefined) notes.push("[dev] is not carried over: it is for experiments");
  return { settings: carried, files, notes };
}

/** Undefined if the generated file has the setting too. */
function replacementOf(key: SettingKey, value: unknown, { platform, tls }: CarryOptions): string | undefined {
  switch (key) {
    case "tls.cert":
    case "tls.key":
    case "tls.ca":
      if (tls.files === null) return "the nodes serve plain HTTP";
      return tls.files[key.slice(4) as "cert" | "key" | "ca"] === value
        ? undefined
        : `the nodes get their certificates from ${secretPaths.tls}`;
    case "listen.http":
      return platform.dataOf === undefined ? `on this platform, nodes listen on :${ports.http}` : undefined;
    case "node.whenRemoved":
      return value === "exit" && platform.seesHostFiles !== true
        ? "a removed node waits, because its container would be restarted"
        : undefined;
    default:
      return replaced[key];
  }
}

/** Like certificates that another tool renews on the nodes' machines. */
function staysOnHost(path: string, { platform, tls }: CarryOptions): boolean {
  return platform.seesHostFiles === true && tls.certificates === "elsewhere" && path.startsWith("/");
}

/** `tls.etcdClientCa` → `tls-etcd-client-ca`. */
function fileNameOf(key: string): string {
  return key.replace(/\.|(?=[A-Z])/g, "-").toLowerCase();
}

/** All nodes share `listen.etcd`. Throws CarillonError `config` if one of them could not listen there. */
export function checkEtcd(
  { etcd }: Pick<Config, "etcd">,
  nodes: readonly Endpoint[],
  { platform, ...plan }: { readonly platform: Platform } & Parameters<typeof portOf>[1],
): void {
  if (etcd === undefined) return;
  const what = `listen.etcd ${formatAddress(etcd)}`;
  const isAnywhere = isLoopback(etcd.host) || ["::", "0.0.0.0"].includes(etcd.host);
  if (!isAnywhere && (nodes.length > 1 || platform.dataOf === undefined)) {
    refuse(`${what}: it is the address of one machine, and all nodes share the file; use ":${etcd.port}"`);
  }
  const sharing = nodes.find((node, index) =>
    nodes.slice(0, index).some((one) => machineOf(one) === machineOf(node))
  );
  if (sharing !== undefined) {
    refuse(`${what}: several nodes on ${machineOf(sharing)} cannot listen on one port; remove the setting`);
  }
  if (nodes.some((node) => portOf(node, plan) === etcd.port || node.link.endsWith(`:${etcd.port}`))) {
    refuse(`${what}: on this platform, the nodes use that port already; choose another, such as 2379`);
  }
}
