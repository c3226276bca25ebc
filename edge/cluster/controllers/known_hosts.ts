/**
 * Keeps votes where they are until the hosts of all voters are known. The configuration does not tell a node without a host
 * from one that has yet to announce it, so such a node is asked.
 *
 * Recording "no host" instead would cost a change of the configuration for every node of every cluster.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { allGroups } from "../../../core/topology.ts";
import type { Context } from "../../../services/call/context.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import type { ClusterDocument } from "../document/document.ts";
import { type Domains, hasDomains } from "../document/domains.ts";

export interface KnownHostsOptions {
  readonly context: Context;
  readonly self: NodeId;
  readonly own: Domains;
}

/** Whether the change was planned with the true hosts and zones of the voters that it concerns. */
export type KnowsHosts = (before: ClusterDocument, after: ClusterDocument) => Promise<boolean>;

const timeoutMs: Millis = 2_000;

const domainsCall = handledCall<Record<string, never>, Domains | null>("node-domains", null);

/** Also makes this node answer its peers. */
export function knownHosts({ context, self, own }: KnownHostsOptions): KnowsHosts {
  context.peers.handle(domainsCall, () => own);
  const haveNone = async (document: ClusterDocument, nodes: readonly NodeId[]): Promise<boolean> => {
    const replies = await askNodes(context.peers, domainsCall, nodes.filter((node) => node !== self), {}, {
      what: () => "ask a peer for its host",
      options: { timeoutMs },
      onFailure: (error): Domains | null => {
        if (!(error instanceof CarillonError)) throw error;
        // A cluster that names no hosts must not wait for a node that is down.
        return [own, ...document.nodes].some(hasDomains) ? null : {};
      },
    });
    if (nodes.includes(self)) replies.push(own);
    return replies.every((domains) => domains !== null && !hasDomains(domains));
  };
  return async (before, after) => {
    const old = new Map(allGroups(before).map(({ id, acceptors }) => [id, acceptors.toSorted().join()]));
    const voters = allGroups(after).flatMap(({ id, acceptors }) =>
      old.get(id) === acceptors.toSorted().join() ? [] : acceptors
    );
    const unknown = before.nodes.filter((node) => voters.includes(node.id) && !hasDomains(node));
    return await haveNone(before, unknown.map(({ id }) => id));
  };
}
