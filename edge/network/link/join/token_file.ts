/**
 * The file with a node's join token. Only its owner may have access. It is useful only while the cluster
 * configuration lists the node by this token.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Cryptography } from "../../../runtime.ts";
import { readPrivateText } from "../../../runtime/system.ts";
import { describeSystemError } from "../../../runtime/system_errors.ts";
import { type KeyPair, keyText } from "../keys/key.ts";
import { parseToken } from "./token.ts";
import type { JoinListing } from "../keys/joins.ts";

/** Throws CarillonError `config`. */
export async function readTokenFile(path: string, cryptography: Cryptography): Promise<KeyPair> {
  return parseToken(await readJoinFile(path), path, cryptography);
}

/** Returns its text, which may also be an invitation. Throws CarillonError `config`. */
export async function readJoinFile(path: string): Promise<string> {
  const found = await readPrivateText(path).catch((error: unknown) =>
    refuse(path, `it cannot be read (${describeSystemError(error)})`, error)
  );
  if (found === null) {
    refuse(
      path,
      `there is no such file; save the token printed by "carillon init --token" there, and run "chmod 600 ${path}"`,
    );
  }
  if (found.othersMay !== null && found.othersMay !== 0) {
    refuse(
      path,
      `other users can read or write it; run "chmod 600 ${path}", and if it may have leaked, create a new one with "carillon init --token"`,
    );
  }
  return found.text;
}

/** Throws CarillonError `config` unless the token is the one by which the node is listed. */
export function checkToken(name: string, token: KeyPair, listing: JoinListing, place: string): void {
  if (keyText(token.publicKey) === keyText(listing.publicKey)) return;
  throw new CarillonError(
    "config",
    `Cannot be node "${name}": ${place} does not match ${listing.text}, its listing in the cluster configuration; ` +
      `supply the matching token, or list its key instead of a token`,
  );
}

function refuse(path: string, state: string, cause?: unknown): never {
  throw new CarillonError("config", `Cannot use the join token in ${path}: ${state}`, { cause });
}
