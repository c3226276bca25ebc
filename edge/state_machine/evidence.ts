/**
 * What a result records besides its text: the digest of the command's effects, and the build that has completed it. Both are
 * parameters of the record's media type, since replicas of earlier releases compare the text.
 */
import { digestOf } from "./records.ts";

export interface Evidence {
  readonly effects?: string | undefined;
  readonly build?: string | undefined;
}

/** Undefined if there is no evidence, so that the record has the usual type, which takes one byte. */
export function typeOf(effects: string | undefined, build: string | undefined): string | undefined {
  if (effects === undefined && build === undefined) return undefined;
  return `text/plain${effects === undefined ? "" : `;e=${effects}`}${
    build === undefined ? "" : `;b=${build}`
  }`;
}

export function parseEvidence(type: string): Evidence {
  return { effects: /;e=([\w-]+)/.exec(type)?.[1], build: /;b=([\w.+-]+)/.exec(type)?.[1] };
}

export function isEffects(value: unknown): value is string {
  return typeof value === "string" && /^[\w-]{1,32}$/.test(value);
}

/** The first character of a digest names its method. */
export function areComparable(one: string | undefined, other: string | undefined): boolean {
  return one !== undefined && one[0] === other?.[0];
}

/** A name that fits into a media type. Nothing is refused, since an older program may have a field `build` of its own. */
export function buildName(build: unknown): string | undefined {
  if (typeof build !== "string" || build === "") return undefined;
  const name = build.replace(/[^\w.+-]/g, "_").slice(0, 64);
  return name === build ? name : `${name.slice(0, 47)}.${digestOf(build)}`;
}
