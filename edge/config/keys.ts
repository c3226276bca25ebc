/** The public node keys that the configuration file lists. They determine which peers may connect. */
import { keyText, parseKey } from "../network/link/keys/key.ts";
import { parseJoin } from "../network/link/join/token.ts";
import type { JoinListing } from "../network/link/keys/joins.ts";
import { name, names, read, refuse, type Table } from "./read.ts";
import { named } from "./tables.ts";

/**
 * By node name, as `ck1_…`, in the order in which they are to be tried. A node whose key is not known yet has
 * a single join token instead: `cj1_…`.
 */
export type NodeKeys = ReadonlyMap<string, readonly string[]>;

/** Maximum keys per node. A rotation needs two, so a longer list means that old keys were not removed. */
export const keysMax = 8;

/**
 * Reads `key = "ck1_…"`, `keys = […]` or `join = "cj1_…"` of each node that has one. An
 * empty list revokes the node's access.
 */
export function readKeys(nodes: unknown): NodeKeys {
  const lists = named(nodes, "nodes").flatMap(({ name, table, place }) => {
    const listed = listedIn(table, place);
    return listed === null ? [] : [{ name, place, listed }];
  });
  return checkKeys(lists);
}

/** Checks that all keys are valid, and that each belongs to one node. `place`: for error messages. */
export function checkKeys(
  lists: readonly { readonly name: string; readonly place: string; readonly listed: readonly string[] }[],
): NodeKeys {
  const owners = new Map<string, string>();
  for (const { name, place, listed } of lists) {
    if (listed.length > keysMax) {
      refuse(`${place}: it lists ${listed.length} keys; the maximum is ${keysMax}`);
    }
    for (const key of listed) {
      const join = parseJoin(key);
      if (join === null && parseKey(key) === null) refuse(`${place}: ${described(key)}`);
      if (join !== null && listed.length > 1) {
        refuse(`${place}: a join token replaces the keys and cannot be listed with them`);
      }
      const id = join === null ? key : keyText(join.publicKey);
      const owner = owners.get(id);
      if (owner === name) refuse(`${place}: it lists the key ${key} twice`);
      if (owner !== undefined) refuse(`[[nodes]]: "${owner}" and "${name}" have the same key, ${key}`);
      owners.set(id, name);
    }
  }
  return new Map(lists.map(({ name, listed }) => [name, listed]));
}

/**
 * The nodes that cannot link because they have no key. None if there is only one node, which has no links.
 */
export function withoutKeys(
  { topology: { nodes }, keys }: {
    readonly topology: { readonly nodes: readonly { readonly name: string }[] };
    readonly keys: NodeKeys;
  },
): string[] {
  return nodes.length === 1 ? [] : nodes.map(({ name }) => name).filter((name) => !keys.has(name));
}

/** The join token that lists the node; null if it is listed by keys, or not at all. */
export function joinOf(keys: NodeKeys, name: string): JoinListing | null {
  return parseJoin(keys.get(name)?.[0] ?? "");
}

/**
 * The join handshake needs HTTP/2. Throws CarillonError `config` if a join token is listed and the driver
 * does not listen for HTTP/2.
 */
export function checkJoins(keys: NodeKeys, driver: string): void {
  if (driver !== "udp") return;
  for (const name of keys.keys()) {
    if (joinOf(keys, name) === null) continue;
    refuse(
      `[[nodes]] "${name}": a node joins over HTTP/2, which link.driver = "udp" disables; set "auto", or list its key instead of "join"`,
    );
  }
}

/** Null if the node has neither keys nor a join token. */
function listedIn({ key, keys, join }: Table, place: string): readonly string[] | null {
  if (key !== undefined && keys !== undefined) {
    refuse(`${place}: it has both "key" and "keys"; put all of them in "keys"`);
  }
  if (join !== undefined) {
    if (key !== undefined || keys !== undefined) {
      refuse(`${place}: it has a key and a join token; once the key is known, remove "join"`);
    }
    const text = read(name, join, `${place}, join`);
    if (parseJoin(text) === null) refuse(`${place}: ${describedJoin(text)}`);
    return [text];
  }
  if (key !== undefined) return [read(name, key, `${place}, key`)];
  return keys === undefined ? null : read(names, keys, `${place}, keys`);
}

/** Does not echo the text, because it might be a secret token without its prefix. */
function describedJoin(text: string): string {
  if (text.includes("carillon-join")) {
    return 'that is the secret join token, which only the joining node may have; list the cj1_ value that "carillon init --token" prints below it';
  }
  return 'that is not the public part of a join token, which begins with cj1_; "carillon init --token" prints it';
}

/** Describes an invalid key, without echoing anything that might be a private key. */
function described(key: string): string {
  if (key.includes("carillon-join")) return describedJoin(key);
  if (key.includes("private")) {
    return "that is a private key, which must stay in its node's key file; generate a new one";
  }
  return `${JSON.stringify(key)} is not a public key; those begin with ck1_, and "carillon init" prints them`;
}
