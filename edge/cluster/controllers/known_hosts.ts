/** Asks nodes for the hosts and zones that they have yet to announce; see rules/hosts.ts. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Context } from "../../../services/call/context.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import type { Domains } from "../document/domains.ts";

/** Null if the node does not respond. */
export type AskHost = (node: NodeId) => Promise<Domains | null>;

const timeoutMs: Millis = 2_000;

const domainsCall = handledCall<Record<string, never>, Domains | null>("node-domains", null);

/** Also makes this node answer its peers. */
export function knownHosts({ peers }: Context, self: NodeId, own: Domains): AskHost {
  peers.handle(domainsCall, () => own);
  const asking = { what: () => "ask a peer for its host", options: { timeoutMs } };
  return async (node) => node === self ? own : (await askNodes(peers, domainsCall, [node], {}, asking))[0]!;
}
