/**
 * Keeps votes where they are until the hosts of all voters are known. The configuration does not tell a node without a host
 * from one that has yet to announce it, so such a node is asked.
 *
 * Recording "no host" instead would cost a change of the configuration for every node of every cluster.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { allGroups } from "../../../core/topology.ts";
import type { Context } from "../../../services/call/context.ts";
import { peerCall } from "../../../services/call/peers/operations.ts";
import { canStoreDomains } from "../changes/membership.ts";
import type { ClusterDocument } from "../document/document.ts";
import { type Domains, hasDomains } from "../document/domains.ts";

export interface KnownHostsOptions {
  readonly context: Context;
  readonly self: NodeId;
  readonly own: Domains;
  readonly commandLevel: () => number;
}

/** Whether the change was planned with the true hosts and zones of the voters that it concerns. */
export type KnowsHosts = (before: ClusterDocument, after: ClusterDocument) => Promise<boolean>;

const timeoutMs: Millis = 2_000;

const settings = new WeakMap<Context, Domains>();

const domainsCall = peerCall(
  "node-domains",
  (context, _: Record<string, never>) => Promise.resolve(settings.get(context) ?? null),
);

/** Also makes this node answer its peers. */
export function knownHosts({ context, self, own, commandLevel }: KnownHostsOptions): KnowsHosts {
  settings.set(context, own);
  const hasNone = async (document: ClusterDocument, node: NodeId): Promise<boolean> => {
    if (node === self) return !hasDomains(own);
    try {
      const calling = { what: (): string => "ask a peer for its host", options: { timeoutMs }, node };
      const domains = await context.peers.call(domainsCall, [], {}, calling);
      return domains !== null && !hasDomains(domains);
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      // Releases before 0.4.0 lack the call. A cluster that names no hosts must not wait for a node that is down.
      return error.code === "joining" || ![own, ...document.nodes].some(hasDomains);
    }
  };
  return async (before, after) => {
    if (!canStoreDomains(before, commandLevel())) {
      MARK: mark?.("hosts: a change is planned while they cannot be stored", hasDomains(own));
      return true;
    }
    const old = new Map(allGroups(before).map(({ id, acceptors }) => [id, acceptors.toSorted().join()]));
    const voters = allGroups(after).flatMap(({ id, acceptors }) =>
      old.get(id) === acceptors.toSorted().join() ? [] : acceptors
    );
    const unknown = before.nodes.filter((node) => voters.includes(node.id) && !hasDomains(node));
    return (await Promise.all(unknown.map(({ id }) => hasNone(before, id)))).every(Boolean);
  };
}
