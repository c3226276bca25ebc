/** Encodes keys in URLs. */
import { toBase64Url } from "../../../services/memory/text.ts";

/** A key, and its exact bytes in base64url if they are not UTF-8. */
export interface KeyName {
  readonly key: string;
  readonly key64?: string;
}

/**
 * URL parsers resolve the segments `.` and `..`, and read `\` as `/`. Keys that contain these, and binary keys, are
 * sent in base64url.
 */
export function pathOf({ key, key64 }: KeyName): string {
  if (key64 !== undefined) return `/v1/kv?key64=${key64}`;
  if (key === "" || key.includes("\\") || key.split("/").some((part) => part === "." || part === "..")) {
    return `/v1/kv?key64=${toBase64Url(new TextEncoder().encode(key))}`;
  }
  return `/v1/kv/${key.split("/").map(encodeURIComponent).join("/")}`;
}

export function isSame(a: KeyName | null, b: KeyName): boolean {
  return a?.key === b.key && a.key64 === b.key64;
}

/** The parameter for a scan that begins with this key. */
export function startAt(name: KeyName): string {
  return bound("start", name);
}

/**
 * The parameters for a scan that finds this key first. `prefix` avoids querying the groups of later keys, and `end` keeps
 * the scan within a grant for this one key. Grants name no binary keys.
 */
export function scanFor(name: KeyName, isAlone: boolean): string {
  return bound("prefix", name) + (isAlone ? `&${bound("end", { key: `${name.key}\0` })}` : "");
}

/** The parameter for a range that ends before this key. */
export function endAt(name: KeyName): string {
  return bound("end", name);
}

function bound(parameter: string, { key, key64 }: KeyName): string {
  return key64 === undefined ? `${parameter}=${encodeURIComponent(key)}` : `${parameter}64=${key64}`;
}
