/** Loads a node's configuration for a command: from the file it names, its flags and the environment. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { ClusterNode } from "../../cluster/document/document.ts";
import { type Invitation, isInvitation, parseInvitation } from "../../cluster/document/invitation.ts";
import { isInvited } from "../../cluster/document/refusals.ts";
import { readSaved, type Saved } from "../../cluster/store/config_file.ts";
import { type Config, type ConfigSources, loadConfig, loadOwn } from "../../config.ts";
import { refuse } from "../../config/read.ts";
import { settings } from "../../config/settings.ts";
import { readJoinFile } from "../../network/link/join/token_file.ts";
import type { NodeOptions } from "../../node/options.ts";
import { removed } from "../../node/resolve.ts";
import { identifierOf } from "../../runtime/directories.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import {
  absolutePath,
  exists,
  hostName,
  isDirectory,
  locateFrom,
  readTextIfThere,
  readTextNow,
} from "../../runtime/system.ts";
import type { Call } from "../command.ts";
import { withData } from "./data_directory.ts";
import { isInImage, tryImage } from "./in_image.ts";

const usualFile = "carillon.toml";

/**
 * Throws CarillonError `config`. An explicitly named file must exist; carillon.toml is optional. `own` is this node's
 * entry in the cluster's stored configuration.
 */
export async function configOf(
  call: Call,
  own?: NonNullable<ConfigSources["own"]>,
): Promise<{ readonly config: Config; readonly file: string | null; readonly sources: ConfigSources }> {
  const sources = { ...await nodeSourcesOf(call), ...(own === undefined ? {} : { own }) };
  return { config: loadConfig(sources), file: sources.file?.path ?? null, sources };
}

/** Returns this node's entry in the stored configuration or in its invitation. No file needs to list such a node. */
export async function ownIn(
  call: Call,
  given: Invitation | null = null,
): Promise<ClusterNode | undefined> {
  const invitation = given ?? await invitationIn(call);
  const saved = await savedIn(call, loadOwn(await nodeSourcesOf(call)).data);
  const { nodes } = (saved ?? invitation)?.document ?? { nodes: [] };
  return nodes.find(({ id, name }) => saved === null ? name === invitation?.self : id === saved.self);
}

/** Returns the invitation in the node's join file, until the node has joined. Throws CarillonError `config`. */
export async function invitationIn(call: Call): Promise<Invitation | null> {
  const { data, joinFile } = loadOwn(await nodeSourcesOf(call));
  // A leftover file must not stop a node. One that needs its join token reports why it cannot read it.
  if (!isInvitation(await readTextIfThere(joinFile).catch(() => null) ?? "")) return null;
  const saved = await savedIn(call, data);
  if (saved !== null && !saved.document.nodes.some((node) => node.id === saved.self && isInvited(node))) {
    return null;
  }
  return parseInvitation(await readJoinFile(joinFile));
}

/** Throws if the data directory records that the node was removed, regardless of the configuration file. */
export async function checkNotRemoved(call: Call): Promise<void> {
  const { name, data } = loadOwn(await nodeSourcesOf(call));
  const saved = await savedIn(call, data);
  if (saved === null || saved.document.nodes.some(({ id }) => id === saved.self)) return;
  throw removed(saved.document.departures?.find(({ id }) => id === saved.self)?.name ?? name, data);
}

async function savedIn({ runtime }: Call, data: string): Promise<Saved | null> {
  return await isDirectory(data) ? await readSaved(await runtime.openDisk(data), runtime.crc32) : null;
}

/**
 * Returns the home directory, which replaces `~` in paths. An early release took `~` literally and created a
 * directory of that name. If it exists, `~` still refers to it, so that its data is found.
 */
export async function homeOf({ environment: { HOME } }: Call): Promise<{ readonly home?: string }> {
  return HOME === undefined || HOME === "" || await isDirectory("~") ? {} : { home: HOME };
}

/** Returns all sources of the configuration. Each call rereads the file. */
export async function sourcesOf(call: Call): Promise<ConfigSources> {
  const named = call.text("config") ?? (call.environment.CARILLON_CONFIG || undefined);
  const path = named ?? usualFile;
  const text = await readTextIfThere(path).catch((error: unknown): never => {
    throw new CarillonError(
      "config",
      `Cannot read the configuration ${path}: ${describeSystemError(error)}`,
      {
        cause: error,
      },
    );
  });
  if (text === null && named !== undefined) {
    throw errorFrom("config", {
      action: `read the configuration ${path}`,
      text: "there is no such file",
      ...isInImage(call) && call.text("config") === undefined && {
        remark:
          '. Mount one, or let "carillon deploy" set up a cluster. A single node for development needs none',
        next: tryImage,
      },
    });
  }
  const locate = (other: string): string => locateOne(path, other);
  return { ...await flagSources(call), ...text !== null && { file: { path, text }, locate } };
}

/** Throws `config` if the path means two things. A guess could replace a node's token, key or backup directory. */
function locateOne(file: string, path: string): string {
  const found = locateFrom(file, path);
  if (!exists(path) || identifierOf(found)() === identifierOf(path)()) return found;
  refuse(
    `the path "${path}": both "${absolutePath(found)}" and "${absolutePath(path)}" exist; ` +
      `write the absolute path of the right one in ${file}`,
  );
}

/** The sources for a command that uses the node's data directory. */
export async function nodeSourcesOf(call: Call): Promise<ConfigSources> {
  const sources = await sourcesOf(call);
  // A container can override a variable of its image, but cannot unset it.
  if (sources.file === undefined && call.environment.CARILLON_CONFIG === "" && !isInImage(call)) {
    refuse("the variable CARILLON_CONFIG: it is empty; give it a value, or unset it to run without a file");
  }
  return await withData(call, sources);
}

/** The sources without a file. */
export async function flagSources(call: Call): Promise<ConfigSources> {
  const flags = new Map<string, string>();
  for (const { key } of settings) {
    const value = call.text(key);
    if (value !== undefined) flags.set(key, value);
  }
  return {
    environment: call.environment,
    ...await homeOf(call),
    flags,
    hostName: hostName(),
    readSecret: (secret) => readTextNow(secret).trim(),
  };
}

/** The options that involve neither peers nor addresses. */
export function standaloneOptions(config: Config): NodeOptions {
  return {
    ...(config.durability === "memory" ? {} : { data: config.data }),
    durability: config.durability,
    ...config.tls && { tls: config.tls },
    denoKv: config.denoKv ?? true,
    hosts: config.hosts,
    origins: config.pageOrigins ?? [],
    ...config.memoryMb !== undefined && { memoryMb: config.memoryMb },
    ...config.watches !== undefined && { watches: config.watches },
    ...config.slowRequestMs !== undefined && { slowRequestMs: config.slowRequestMs },
    checkpoints: {
      ...config.cacheBytes !== undefined && { cacheBytes: config.cacheBytes },
      stateCheckMs: config.stateCheckMs,
    },
    ...config.store && { store: config.store },
    ...config.backup && { backup: config.backup },
    token: config.tokens,
  };
}
