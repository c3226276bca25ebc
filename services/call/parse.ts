/** Parses the arguments that several services take: positions, groups and counts. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { parsePosition, type Position } from "../../core/position.ts";
import { extended } from "../../core/reasons.ts";
import type { GroupSpec } from "../../core/topology.ts";
import type { Context } from "./context.ts";

/** How many groups an error's message names. Its facts have all. */
const namedGroupsMax = 8;

/** Explains why a string is not a position. Even 20 hex digits can exceed the largest one. */
export function whyNoPosition(text: string): string {
  return /^[0-9a-f]{20}$/.test(text)
    ? "it exceeds the largest possible position"
    : "it is not 20 lowercase hex digits";
}

/** Throws `bad-position`. */
export function parseAfter(text: string): Position {
  const position = typeof text === "string" ? parsePosition(text) : null;
  if (position === null) {
    throw new CarillonError(
      "bad-position",
      `Cannot use ${JSON.stringify(text)} as a position: ${whyNoPosition(text)}`,
    );
  }
  return position;
}

/** Throws `not-found`, with the existing groups in its facts, or `joining` if the node cannot tell yet. */
export function parseGroup(context: Context, name: string): GroupSpec {
  const { groups } = context.orderer.topology;
  const group = groups.find((candidate) => candidate.name === name);
  if (group !== undefined) return group;
  if (context.orderer.mayLackGroups?.()) {
    throw new CarillonError(
      "joining",
      `Cannot find group ${
        JSON.stringify(name)
      } yet: this node is still catching up with the cluster's configuration`,
      { retryable: true, facts: { group: name } },
    );
  }
  throw new CarillonError(
    "not-found",
    `Cannot find group ${JSON.stringify(name)}: it does not exist`,
    {
      facts: { group: name, groups: groups.map((candidate) => candidate.name) },
    },
  );
}

/** The error for groups that no group spans. Its facts list the groups that span others. */
export function noSpanningGroup(context: Context, groups: readonly GroupId[]): CarillonError {
  const name = (id: GroupId) => context.orderer.topology.groups.find((group) => group.id === id)!.name;
  const wanted = groups.map(name);
  const spanned = context.orderer.topology.groups
    .filter(({ spans }) => spans.length > 0)
    .map((group) => ({ group: group.name, spans: group.spans.map(name) }));
  return new CarillonError(
    "no-spanning-group",
    `Cannot reach groups ${wanted.join(", ")} at once: no group spans them`,
    {
      facts: { groups: wanted, spanned },
    },
  );
}

/**
 * Validates a number of items or bytes. Throws `bad-request` unless it is a positive integer, and `too-large`
 * with the limit if it exceeds `max`.
 */
export function parseCount(value: number | undefined, fallback: number, max: number, name: string): number {
  if (value === undefined) return fallback;
  if (!Number.isSafeInteger(value) || value < 1) {
    throw new CarillonError("bad-request", `Cannot use ${name} ${value}: it must be a whole number from 1`);
  }
  if (value > max) {
    throw new CarillonError("too-large", `Cannot use ${name} ${value}: at most ${max} is allowed`, {
      facts: { limit: max },
    });
  }
  return value;
}

/**
 * Resolves a non-empty list of group names, without duplicates. Throws `bad-request`, `too-large` or
 * `not-found`.
 */
export function parseGroups(context: Context, names: readonly string[]): GroupSpec[] {
  const max = context.limits.groupsMax;
  if (!Array.isArray(names) || names.length === 0) {
    throw new CarillonError("bad-request", "Cannot address groups: none is named");
  }
  if (names.length > max) {
    throw new CarillonError(
      "too-large",
      `Cannot address ${names.length} groups at once: at most ${max} are allowed`,
      {
        facts: { limit: max },
      },
    );
  }
  try {
    return [...new Set(names as readonly string[])].map((name) => parseGroup(context, name));
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
    const known = error.facts["groups"] as readonly string[];
    const some = known.slice(0, namedGroupsMax).join(", ") + (known.length > namedGroupsMax ? ", …" : "");
    throw extended(error, { remark: `; groups are not topics, and this cluster has ${some}` });
  }
}
