/** Node keys and join tokens for programs that embed several nodes. */
import { newToken } from "./network/link/join/token.ts";
import { keyText } from "./network/link/keys/key.ts";
import { keyFileText, newKeyPair } from "./network/link/keys/node_key.ts";
import { runtime } from "#runtime";

/**
 * Generates a node key. Pass the private key as `privateKey` to `open`, or store it in a key file. List the public
 * key in the `keys` of every node.
 */
export function newNodeKey(): { readonly privateKey: string; readonly publicKey: string } {
  const pair = newKeyPair(runtime.cryptography, () => runtime.entropy());
  return { privateKey: keyFileText([pair]), publicKey: keyText(pair.publicKey) };
}

/**
 * Generates a join token for a node whose key is not known yet. Pass `token` as `joinToken` to that node only, and
 * list `join` in the `keys` of every node in place of its key. The join handshake must happen within `validMs`.
 */
export function newJoinToken(validMs: number): { readonly token: string; readonly join: string } {
  const { token, listing } = newToken(runtime, runtime.clock.unixMs() + validMs);
  return { token, join: listing.text };
}
