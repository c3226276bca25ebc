/**
 * The files that must not be committed: private keys, tokens and certificates. They are stored in a separate
 * directory, readable only by their owner. Existing secrets are reused; only `--renew` replaces certificates.
 */
import { readKeyFile } from "../../network/link/keys/key_file.ts";
import { keyText } from "../../network/link/keys/key.ts";
import { keyFileText, newKeyPair } from "../../network/link/keys/node_key.ts";
import { makeDirectoryDurably } from "../../runtime/directories.ts";
import {
  createPrivateText,
  directoryOf,
  isThere,
  joinPath,
  replacePrivateText,
} from "../../runtime/system.ts";
import type { Cluster, Member } from "./cluster.ts";
import { type Secret, secretsDirectory } from "./files.ts";
import type { Written } from "./write.ts";
import { runtime } from "#runtime";

export interface NodeKeys {
  /** The nodes, each with its public key. */
  readonly nodes: readonly Member[];
  readonly files: readonly Secret[];
  /** Messages about secrets that the operator must supply. */
  readonly notes: readonly string[];
}

/** Writes nothing yet. */
export async function nodeKeysOf({ nodes, isOwn }: Cluster, directory: string): Promise<NodeKeys> {
  // The file and its secrets were generated together, so new secrets would not match it.
  if (isOwn) return { nodes, files: [], notes: [] };
  const place = (name: string): string => joinPath(directory, secretsDirectory, name);
  const members: Member[] = [];
  const files: Secret[] = [];
  const notes: string[] = [];
  for (const node of nodes) {
    const path = place(`${node.name}.key`);
    const isHere = await isThere(path);
    if (node.keys !== null) {
      members.push(node);
      if (!isHere) notes.push(`${node.name} keeps its key: copy node.key from its data directory to ${path}`);
      continue;
    }
    const keys = isHere
      ? await readKeyFile(path, runtime.cryptography)
      : [newKeyPair(runtime.cryptography, () => runtime.entropy())];
    files.push({ path, text: isHere ? null : keyFileText(keys) });
    members.push({ ...node, keys: keys.map(({ publicKey }) => keyText(publicKey)) });
  }
  return { nodes: members, files, notes };
}

export async function writeSecrets(directory: string, files: readonly Secret[]): Promise<readonly Written[]> {
  const written: Written[] = [];
  for (const { path, text, isRenewed = false, purpose } of files) {
    if (text !== null) {
      // Directories above the one that is asked for are not created as private.
      await makeDirectoryDurably(joinPath(directory, secretsDirectory));
      await makeDirectoryDurably(directoryOf(path));
      await (isRenewed ? replacePrivateText : createPrivateText)(path, text);
    }
    const state = text === null ? "unchanged" : isRenewed ? "replaced" : "written";
    written.push({ path, state, isSecret: true, ...purpose === undefined ? {} : { purpose } });
  }
  return written;
}
