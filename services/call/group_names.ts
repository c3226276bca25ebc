/** Resolves the names of groups that a call addresses. Only nodes need this, so it stays out of a page's download. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { errorFrom, extended } from "../../core/reasons.ts";
import type { GroupSpec } from "../../core/topology.ts";
import type { Context } from "./context.ts";

/** How many groups an error's message names. Its facts have all. */
const namedGroupsMax = 8;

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

/** Throws `not-found`, with the existing groups in its facts, or `joining` if the node cannot tell yet. */
export function parseGroup(context: Context, name: string): GroupSpec {
  const { groups } = context.orderer.topology;
  const group = groups.find((candidate) => candidate.name === name);
  if (group !== undefined) return group;
  const action = `find group ${JSON.stringify(name)}`;
  if (context.orderer.mayLackGroups?.()) {
    const text = "this node is still catching up with the cluster's configuration";
    throw errorFrom(
      "joining",
      { kind: "group-not-known-yet", subject: name, action: `${action} yet`, text },
      {
        retryable: true,
        facts: { group: name },
      },
    );
  }
  throw errorFrom("not-found", { kind: "unknown-group", subject: name, action, text: "it does not exist" }, {
    facts: { group: name, groups: groups.map((candidate) => candidate.name) },
  });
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
