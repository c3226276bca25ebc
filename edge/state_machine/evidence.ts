/**
 * The metadata of a result: the digest of the command's effects, and the build that completed the command. Both are
 * stored as parameters of the record's media type, because replicas compare the record's text.
 */
import { digestOf } from "./records.ts";

export interface Evidence {
  readonly effects?: string | undefined;
  readonly build?: string | undefined;
}

/**
 * The media type of a result. Undefined if there is no metadata, so that the record gets the default type, which is
 * stored in one byte.
 */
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

/** Two digests of effects are comparable if they have the same first character, which names the algorithm. */
export function areComparable(one: string | undefined, other: string | undefined): boolean {
  return one !== undefined && one[0] === other?.[0];
}

/**
 * Turns `Machine.build` into a name that is valid in a media type. An invalid value is ignored rather than refused,
 * because a program may use a field `build` for something else.
 */
export function buildName(build: unknown): string | undefined {
  if (typeof build !== "string" || build === "") return undefined;
  const name = build.replace(/[^\w.+-]/g, "_").slice(0, 64);
  return name === build ? name : `${name.slice(0, 47)}.${digestOf(build)}`;
}
