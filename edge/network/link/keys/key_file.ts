/**
 * A node's key file. It is created once, and keys are added or dropped only on request. A malformed file is
 * never repaired or overwritten. Errors state the remedy and never contain a private key.
 */
import { CarillonError } from "../../../../core/errors.ts";
import { errorFrom, extended } from "../../../../core/reasons.ts";
import type { Cryptography } from "../../../runtime.ts";
import { makeDirectoryDurably } from "../../../runtime/directories.ts";
import {
  createPrivateText,
  directoryOf,
  readPrivateText,
  replacePrivateText,
} from "../../../runtime/system.ts";
import { describeSystemError } from "../../../runtime/system_errors.ts";
import { type KeyPair, keyText } from "./key.ts";
import { heldKeysMax, keyFileText, newKeyPair, parseKeyFile } from "./node_key.ts";

/** What key generation needs. */
export interface KeySource {
  readonly cryptography: Cryptography;
  /** 32 random bits. */
  entropy(): number;
}

/** The keys in the file. Throws CarillonError `config`. `isListed`: the cluster knows a key of this node, so it has had one. */
export async function readKeyFile(
  path: string,
  cryptography: Cryptography,
  isListed: boolean = false,
): Promise<readonly KeyPair[]> {
  const found = await lookAt(path);
  if (found === null && isListed) {
    throw errorFrom("config", {
      action: `use the key file ${path}`,
      text: "there is no such file, although a key is listed for this node",
      remark:
        '; check that its volume is mounted, and node.data and node.key. Only if the key is lost, run "carillon init" and list the new one',
      next: "carillon config show --origin",
    });
  }
  if (found === null) throw missing(path, "there is no such file", `; run "carillon init" to make it`);
  return keysIn(found, path, cryptography);
}

/** The keys in the file. If there is no file, it is created with a first key. */
export async function makeKeyFile(
  path: string,
  source: KeySource,
): Promise<{ readonly keys: readonly KeyPair[]; readonly made: boolean }> {
  const found = await lookAt(path);
  if (found !== null) return { keys: keysIn(found, path, source.cryptography), made: false };
  const keys = [newKeyPair(source.cryptography, () => source.entropy())];
  const made = await writing(path, async () => {
    await makeDirectoryDurably(directoryOf(path));
    return await createPrivateText(path, keyFileText(keys));
  });
  if (!made) refuse(path, "another process has just created it; run the command again");
  return { keys, made };
}

/** Adds a key after the existing ones. */
export async function addKey(path: string, source: KeySource): Promise<readonly KeyPair[]> {
  const held = await readKeyFile(path, source.cryptography);
  if (held.length >= heldKeysMax) {
    refuse(
      path,
      `it holds ${held.length} keys, and more are not allowed; list those that are needed and run "carillon init --drop"`,
    );
  }
  const keys = [...held, newKeyPair(source.cryptography, () => source.entropy())];
  await writing(path, () => replacePrivateText(path, keyFileText(keys)));
  return keys;
}

/** Removes the keys that are not among `listed`. */
export async function dropKeys(
  path: string,
  listed: readonly string[],
  source: KeySource,
): Promise<{ readonly keys: readonly KeyPair[]; readonly dropped: readonly string[] }> {
  const held = await readKeyFile(path, source.cryptography);
  const isListed = ({ publicKey }: KeyPair): boolean => listed.includes(keyText(publicKey));
  const keys = held.filter(isListed);
  if (keys.length === 0) {
    refuse(
      path,
      `none of its keys ${
        textsOf(held)
      } is listed for this node, so all would be removed; list one of them first`,
    );
  }
  if (keys.length < held.length) await writing(path, () => replacePrivateText(path, keyFileText(keys)));
  return { keys, dropped: held.filter((pair) => !isListed(pair)).map(({ publicKey }) => keyText(publicKey)) };
}

/**
 * Throws CarillonError `config` unless one of the held keys is listed for the node.
 * `keys`: of all nodes, by name.
 */
export function checkListed(
  name: string,
  held: readonly KeyPair[],
  keys: ReadonlyMap<string, readonly string[]>,
  place: string,
): void {
  const texts = held.map(({ publicKey }) => keyText(publicKey));
  const listed = keys.get(name) ?? [];
  if (texts.some((key) => listed.includes(key))) return;
  const owner = [...keys].find(([, others]) => texts.some((key) => others.includes(key)));
  throw new CarillonError(
    "config",
    owner === undefined
      ? `Cannot be node "${name}": ${place} holds ${texts.join(", ")}, and ${
        listed.length === 0 ? "no key is" : `${listed.join(", ")} is`
      } ` +
        `listed for it; put its own line there on every node, key = "${
          texts[0]
        }", or name the right file with node.key`
      : `Cannot be node "${name}": ${place} holds the key of node "${
        owner[0]
      }"; name its own directory with node.data, or its own file with node.key`,
  );
}

function textsOf(keys: readonly KeyPair[]): string {
  return keys.map(({ publicKey }) => keyText(publicKey)).join(", ");
}

async function lookAt(path: string): Promise<string | null> {
  const found = await readPrivateText(path).catch((error: unknown) =>
    refuse(path, `it cannot be read (${describeSystemError(error)})`, error)
  );
  if (found === null) return null;
  if (found.othersMay !== null && found.othersMay !== 0) {
    refuse(
      path,
      `other users can read or write it; run "chmod 600 ${path}", and if it may have leaked, rotate the key with "carillon init --rotate"`,
    );
  }
  return found.text;
}

function keysIn(text: string, path: string, cryptography: Cryptography): readonly KeyPair[] {
  try {
    return parseKeyFile(text, path, cryptography);
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    throw extended(error, {
      kind: "no-node-key",
      remark:
        `; restore the file that "carillon init" created, or move it away, run "carillon init" and list the new key`,
    });
  }
}

async function writing<T>(path: string, write: () => Promise<T>): Promise<T> {
  return await write().catch((error: unknown) =>
    refuse(path, `it cannot be written (${describeSystemError(error)})`, error)
  );
}

function missing(path: string, text: string, remark: string): CarillonError {
  return errorFrom("config", { kind: "no-node-key", action: `use the key file ${path}`, text, remark });
}

function refuse(path: string, state: string, cause?: unknown): never {
  throw new CarillonError("config", `Cannot use the key file ${path}: ${state}`, { cause });
}
