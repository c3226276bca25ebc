/** A hash of data that arrives in pieces, the same in all three runtimes. */
import { createHash } from "node:crypto";

export interface Digest {
  update(bytes: Uint8Array): unknown;
  digest(encoding: "hex"): string;
}

export function newSha256(): Digest {
  return createHash("sha256");
}
