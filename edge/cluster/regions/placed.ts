/** Remembers and recognizes the prefixes that `place` has been given (docs/design/scaling.md#tenants). */
import { ownerOf, rangeAt } from "../../../core/key_ranges.ts";
import type { ClusterDocument } from "../document/document.ts";
import { defaultPrefix, type RegionPolicy, shardsOf } from "../document/policy.ts";
import { prefixRange } from "../document/prefixes.ts";

export const patternsMax = 32;
/** Sampled keys are no longer, so no cut lies inside a longer prefix. */
const prefixLengthMax = 128;

/** Returns the placed prefixes of a key, which may be the key itself. */
export type PlacedPrefixes = (key: string) => readonly string[];

/** A segment ends with its separator. In a pattern, a `*` before that stands for any text. */
type Segments = readonly string[];

/** Beyond `patternsMax`, the two most similar entries become one pattern. If no two are alike, the oldest is dropped. */
export function withPlacedPrefix(document: ClusterDocument, prefix: string): ClusterDocument {
  if (prefix === "" || prefix.length > prefixLengthMax) return document;
  const known = (document.placedPrefixes ?? []).map(segmentsOf);
  if (known.some((pattern) => matchOf(pattern, prefix) === prefix)) return document;
  let all = [...known, segmentsOf(prefix)];
  if (all.length > patternsMax) {
    const wildcards = (pattern: Segments): number => pattern.filter(isWildcard).length / pattern.length;
    const [best] = all.flatMap((a, at) => all.slice(0, at).map((b) => merged(a, b)))
      .filter((pattern) => pattern !== null).sort((a, b) => wildcards(a) - wildcards(b));
    all = best === undefined
      ? all.slice(1)
      : [...all.filter((one) => matchOf(best, one.join("")) !== one.join("")), best];
  }
  return { ...document, placedPrefixes: all.map((pattern) => pattern.join("")) };
}

export function placedIn(document: ClusterDocument, policy: RegionPolicy): PlacedPrefixes {
  const patterns = (document.placedPrefixes ?? []).map(segmentsOf);
  const shards = document.groups.filter(({ id }) => shardsOf(policy).includes(id));
  const own = defaultPrefix(policy.name);
  // A restored configuration, or one of 0.3.0, records no placements. But a tenant amid another region's keys shows in the ranges.
  const hasOwn = ownerOf(shards, own) !== undefined;
  const isEnclave = (prefix: string): boolean => {
    if (!shards.some(({ keys }) => rangeAt(keys, prefix)?.from === prefix)) return false;
    const { to } = prefixRange(prefix);
    return ownerOf(shards, to!) === undefined &&
      shards.some(({ keys }) => rangeAt(keys, `${prefix}\u{10ffff}`)?.to === to);
  };
  return (key) => {
    const folders = hasOwn
      ? [...key.matchAll(/\//g)].slice(1).map(({ index }) => key.slice(0, index + 1))
      : [];
    const all = [...patterns.flatMap((pattern) => matchOf(pattern, key) ?? []), ...folders.filter(isEnclave)];
    return [...new Set(all)].filter((prefix) => prefix !== own);
  };
}

function segmentsOf(prefix: string): Segments {
  return prefix.match(/[^/:]*[/:]|[^/:]+/g) ?? [];
}

function isWildcard(segment: string): boolean {
  return segment === "*/" || segment === "*:";
}

/** The prefix of the key that matches; null if there is none. */
function matchOf(pattern: Segments, key: string): string | null {
  let at = 0;
  for (const segment of pattern) {
    if (isWildcard(segment)) {
      while (at < key.length && key[at] !== "/" && key[at] !== ":") at++;
      if (key[at++] !== segment[1]) return null;
    } else if (key.startsWith(segment, at)) at += segment.length;
    else return null;
  }
  return key.slice(0, at);
}

/** Null unless both have the same separators. */
function merged(a: Segments, b: Segments): Segments | null {
  if (a.length !== b.length) return null;
  const both = a.map((segment, at) => segment === b[at] ? segment : `*${segment.at(-1)}`);
  return both.every((segment, at) =>
      segment === a[at] && segment === b[at] || isWildcard(segment) && b[at]!.endsWith(segment[1]!)
    )
    ? both
    : null;
}
