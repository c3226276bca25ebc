/** Validation shared by the configuration changes. Every refusal names a helpful command that works when pasted. */
import type { ErrorDetails } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { errorFrom, type Parts } from "../../../core/reasons.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import { shellWord as quoted } from "../../util/escape.ts";
import type { ClusterDocument, ClusterNode } from "./document.ts";
import { isGlobal, openShards, policyOf } from "./policy.ts";

/** `command`: the command line without the leading `carillon`. */
export function refuse(
  reason: string,
  command: string,
  { facts = {}, ...about }: Pick<Parts, "kind" | "subject"> & Pick<ErrorDetails, "facts"> = {
    kind: "invalid-change",
  },
): never {
  throw errorFrom("bad-request", {
    ...about,
    action: "change the cluster",
    text: reason,
    remark: `${reason.endsWith("?") ? "" : "."} Nothing was changed`,
    next: `carillon ${command}`,
  }, { facts });
}

export function nodeNamed({ nodes }: ClusterDocument, name: string): ClusterNode {
  const node = nodes.find((one) => one.name === name);
  if (node !== undefined) return node;
  refuse(
    `there is no node ${quote(name)}; the nodes are ${nodes.map((one) => one.name).join(", ")}`,
    "nodes ls",
    { kind: "unknown-node", subject: name },
  );
}

/** The name of a region stands for its group. Throws for a group that does not exist or is being removed. */
export function groupNamed({ groups, regions }: ClusterDocument, name: string): GroupSpec {
  const ofRegion = regions?.find((region) => region.name === name)?.group;
  const group = groups.find((one) => one.name === name) ?? groups.find(({ id }) => id === ofRegion);
  if (group === undefined) {
    refuse(
      `there is no group ${quote(name)}; the groups are ${groups.map((one) => one.name).join(", ")}`,
      "groups ls",
      { kind: "unknown-group", subject: name },
    );
  }
  if (group.closed !== undefined) {
    refuse(`group ${quote(name)} is being removed`, "groups ls", { kind: "being-removed", subject: name });
  }
  return group;
}

/** Throws for the group of a region. Its policy would undo a manual change. */
export function checkNotPlaced(document: ClusterDocument, group: GroupSpec, verb: "set" | "remove"): void {
  const policy = policyOf(document, group.id);
  if (policy === undefined) return;
  if (isGlobal(policy)) {
    refuse(
      `group ${
        quote(group.name)
      } has the global data, so the cluster chooses its acceptors, learners and quorums`,
      verb === "remove" ? "global remove" : "global remove --keep-group",
    );
  }
  const [region, about] = [quoted(policy.name), { kind: "placed-group", subject: group.name } as const];
  const owned = `group ${quote(group.name)} belongs to region ${quote(policy.name)}`;
  if (verb === "remove" && policy.moreGroups?.includes(group.id)) {
    const shards = Math.max(1, openShards(document, policy).length - 1);
    refuse(
      `${owned}, which empties and removes shards itself`,
      `regions set ${region} --shards ${shards}`,
      about,
    );
  }
  if (verb === "remove") refuse(owned, `regions remove ${region}`, about);
  refuse(
    `${owned}, whose policy chooses its acceptors, learners and quorums. To choose them yourself, first run ` +
      `"carillon regions remove ${region} --keep-group"`,
    "regions set --help",
    about,
  );
}

export function canVote(node: ClusterNode): boolean {
  return !node.isLeaving && !isInvited(node);
}

/** Throws for a node that cannot get votes or replicas now. */
export function checkCanVote({ nodes }: ClusterDocument, node: ClusterNode): void {
  const { name, isLeaving } = node;
  if (isLeaving) {
    refuse(`${name} is leaving the cluster`, `nodes invite ${freeName(nodes)}`, {
      kind: "being-removed",
      subject: name,
    });
  }
  if (isInvited(node)) {
    refuse(
      `${name} has not joined yet; a new invitation prints the command that it must run`,
      `nodes invite ${name}`,
      { kind: "not-joined", subject: name },
    );
  }
}

export function namesOf({ nodes }: ClusterDocument, ids: readonly NodeId[]): string[] {
  return ids.map((id) => nodes.find((node) => node.id === id)!.name);
}

/** Returns an unused node name for a suggested command. */
export function freeName(nodes: readonly ClusterNode[]): string {
  let number = nodes.length + 1;
  while (nodes.some(({ name }) => name === `n${number}`)) number++;
  return `n${number}`;
}

/** Whether the node was invited and has not joined yet. A standalone node has no keys at all. */
export function isInvited({ keys }: Pick<ClusterNode, "keys">): boolean {
  return keys.length > 0 && keys.every(isListing);
}

/** Whether this is the listing of a join token, in place of a key. */
export function isListing(key: string): boolean {
  return key.startsWith("cj1_");
}

export const quote = (name: string): string => JSON.stringify(name);

export { quoted };
