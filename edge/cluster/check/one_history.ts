/** No group is split. Every node is asked, since each side of a split looks healthy to its own replicas. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { allGroups, type GroupSpec } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import type { Peers } from "../../../services/call/peers/peers.ts";
import { silentIn } from "../document/placement.ts";
import { namesOf } from "../document/refusals.ts";
import type { Invariant, Pass, Violation } from "./invariant.ts";

const pollMs = 500;
const rollbackMs = 4_000;

interface History {
  readonly group: GroupId;
  readonly epoch: number;
  readonly leads: boolean;
  /** The node's coordinator. */
  readonly follows: NodeId;
  readonly divergent: readonly NodeId[];
}

type Copy = History & { readonly node: NodeId };

const historiesCall = handledCall<null, readonly History[]>("check.histories", []);

export function serveHistories(peers: Peers, view: Pass["view"]): void {
  peers.handle(historiesCall, () => historiesIn(view()));
}

function historiesIn({ groups, peers }: NodeView): History[] {
  // What a node knows of another one's log is current only while they exchange heartbeats.
  const heard = peers.filter(({ suspected, isIndirect }) => !suspected && !isIndirect).map(({ node }) =>
    node
  );
  return groups.map(({ group, epoch, coordinates, coordinator, divergent }): History => ({
    group,
    epoch,
    leads: coordinates !== 0,
    follows: coordinator,
    divergent: divergent.filter((node) => heard.includes(node)),
  }));
}

export const oneHistory: Invariant = {
  inspect: splitGroups,

  /** The nodes roll back by themselves (R13). */
  async *repair(pass, violations) {
    const { context, document } = pass;
    const end = context.mono() + rollbackMs;
    while ((await splitGroups(pass)).length > 0) {
      if (context.mono() >= end) return;
      await new Promise<void>((resolve) => context.after(pollMs, resolve));
    }
    for (const { id, name } of allGroups(document)) {
      if (violations.some(({ group }) => group === id)) yield `Group ${name} has one history again`;
    }
  },
};

async function splitGroups({ document, context, options, view }: Pass): Promise<readonly Violation[]> {
  const silent = silentIn(view());
  const nodes = document.nodes.map(({ id }) => id).filter((id) => !silent.includes(id));
  const what = (): string => "compare the histories";
  const replies = await askNodes(context.peers, historiesCall, nodes, null, { what, options });
  // Its peers still report a node that does not respond.
  const all = nodes.flatMap((node, at) => replies[at]?.map((one) => ({ ...one, node })) ?? []);
  return allGroups(document).flatMap((spec) => {
    const { id, name } = spec;
    const copies = all.filter(({ group }) => group === id);
    const pair = rivalsIn(spec, copies) ?? divergentIn(copies);
    if (pair === undefined) return [];
    const message = `Group ${name} has different histories at ${namesOf(document, pair).join(" and ")}. ` +
      "To roll back, a node needs a link to the other and free disk space";
    return { kind: "split-group", group: id, message, subject: "" };
  });
}

/** A coordinator that has missed an ordinary change of acceptors can decide nothing more, so it is only behind. */
function rivalsIn({ epoch, forcedEpoch = 0 }: GroupSpec, copies: readonly Copy[]): NodeId[] | undefined {
  const leaders = copies.filter(({ leads }) => leads).sort((a, b) => b.epoch - a.epoch);
  const [latest, earliest] = [leaders[0], leaders.at(-1)];
  if (latest === undefined || latest.epoch === earliest!.epoch) return undefined;
  const isForced = latest.epoch > (epoch?.number ?? 0) || earliest!.epoch < forcedEpoch;
  return isForced ? [latest.node, earliest!.node] : undefined;
}

/** A node may have missed that the other has rolled back. If both follow a third node, that one would report a difference. */
function divergentIn(copies: readonly Copy[]): NodeId[] | undefined {
  const at = new Map(copies.map((copy) => [copy.node, copy]));
  for (const { node, follows = 0, divergent } of copies) {
    const hasRolledBack = (other: NodeId): boolean =>
      at.get(follows)?.leads === true && follows !== node && follows !== other &&
      at.get(other)?.follows === follows && at.get(other)!.divergent.length === 0;
    const other = divergent.find((one) => !hasRolledBack(one));
    if (other !== undefined) return [node, other];
  }
}
