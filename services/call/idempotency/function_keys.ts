/**
 * The idempotency keys of the commits of `transact`. A repeated function reads other values and builds another commit, so a node
 * identifies such a commit by its key, not by its steps (docs/design/transactions.md). The key itself says so, since a node
 * of 0.5.0 would refuse a further field.
 */
import { Hash } from "../../memory/hash.ts";

/** Begins a key that the library has chosen at random. */
export const generatedPrefix = "transact-random:";

/** A node hashes a key of more than 80 characters, which would hide its suffix. */
const plainLengthMax = 60;

/** A failed check uses up a key, so the commits under one key of the caller are numbered. */
export function functionKey(key: string, number: number): string {
  const short = key.length > plainLengthMax ? key.slice(0, 45) + new Hash().text(key).digest() : key;
  return `${short} (transact ${number})`;
}

export function isFunctionKey(key: string): boolean {
  return / \(transact \d+\)$/.test(key);
}
