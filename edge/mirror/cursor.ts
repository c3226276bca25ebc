/**
 * The cursor that a sink stores. Clusters have no unique id, and a position of one may be valid in another. So a cursor names
 * one entry of the copy, its *witness*, and is trusted only if the cluster had that entry at that position.
 *
 * The cluster's name would not do: many clusters have the default name, and a scoped token may not read it. Under the merge `rr`,
 * versions are counters, so two clusters with the same sequence of writes pass the check.
 *
 *   m1 . position . digest of the range . the witness's version . its key in hex      (the last two may be empty)
 */
import { CarillonError } from "../../core/errors.ts";
import type { Entry, Key, Version, WatchRange } from "../../services/api.ts";

export type Witness = Pick<Entry, "keyBytes" | "version">;

export interface Cursor {
  readonly position: Version;
  /** Null if the copy is empty, or no entry of it was known. */
  readonly witness: Witness | null;
}

const form = /^m1\.([0-9a-f]{20})\.([0-9a-f]{16})\.(?:\.|([0-9a-f]{20})\.((?:[0-9a-f]{2})+))$/;

export function formatCursor({ position, witness }: Cursor, digest: string): string {
  return `m1.${position}.${digest}.${witness?.version ?? ""}.${witness ? hex(witness.keyBytes) : ""}`;
}

/** Throws `bad-cursor`. */
export function parseCursor(text: unknown, digest: string): Cursor {
  const [, position, range, version, key] = typeof text === "string" && form.exec(text) || [];
  if (position === undefined) throw untrusted("it is not the cursor of a mirror");
  if (range !== digest) throw untrusted("it belongs to another key range");
  if (version === undefined) return { position, witness: null };
  const keyBytes = Uint8Array.from(key!.match(/../g)!, (byte) => parseInt(byte, 16));
  return { position, witness: { version, keyBytes } };
}

export function hasWitness(text: string): boolean {
  return form.exec(text)?.[3] !== undefined;
}

export function untrusted(why: string): CarillonError {
  return new CarillonError(
    "bad-cursor",
    `Cannot resume the mirror from its sink's cursor: ${why}; the range is loaded again, and replaces the copy`,
  );
}

/** FNV-1a, with 64 bits. */
export function digestOf({ key, prefix, start, end }: WatchRange): string {
  const text = [key, prefix, start, end].map((bound) => bound === undefined ? "-" : hex(bytesOf(bound)))
    .join();
  let hash = 0xcbf29ce484222325n;
  for (const character of text) {
    hash = BigInt.asUintN(64, (hash ^ BigInt(character.charCodeAt(0))) * 0x100000001b3n);
  }
  return hash.toString(16).padStart(16, "0");
}

export function hex(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

function bytesOf(key: Key): Uint8Array {
  return typeof key === "string" ? new TextEncoder().encode(key) : key;
}
