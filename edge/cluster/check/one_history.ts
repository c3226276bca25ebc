/** No group is split. Every node is asked, since each side of a split looks healthy to its own replicas. */
import { CarillonError } from "../../../core/errors.ts";
import { allGroups } from "../../../core/topology.ts";
import { peerCall } from "../../../services/call/peers/operations.ts";
import { silentIn } from "../document/placement.ts";
import { namesOf } from "../document/refusals.ts";
import { type Invariant, nodeParts, type Pass, type Violation } from "./invariant.ts";

const pollMs = 500;
const rollbackMs = 4_000;

const historiesCall = peerCall("check.histories", (context, _: null) => {
  const { groups = [], peers = [] } = nodeParts.get(context)?.view() ?? {};
  // What a node knows of another one's log is current only while they exchange heartbeats.
  const heard = peers.filter(({ suspected, isIndirect }) => !suspected && !isIndirect).map(({ node }) =>
    node
  );
  return Promise.resolve(groups.map(({ group, epoch, coordinates, divergent }) => (
    { group, epoch, leads: coordinates !== 0, divergent: divergent.filter((node) => heard.includes(node)) }
  )));
});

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
  const all = (await Promise.all(
    document.nodes.filter(({ id }) => !silent.includes(id)).map(async ({ id: node }) => {
      try {
        const calling = { what: () => "compare the histories", options, node };
        return (await context.peers.call(historiesCall, [], null, calling)).map((one) => ({ ...one, node }));
      } catch (error) {
        // Its peers still report a node that is too old to respond.
        if (error instanceof CarillonError) return [];
        throw error;
      }
    }),
  )).flat();
  return allGroups(document).flatMap(({ id, name }) => {
    const copies = all.filter(({ group }) => group === id);
    const leaders = copies.filter(({ leads }) => leads);
    const rival = leaders.find(({ epoch }) => epoch !== leaders[0]!.epoch);
    const witness = copies.find(({ divergent }) => divergent.length > 0);
    const pair = rival ? [leaders[0]!.node, rival.node] : witness && [witness.node, witness.divergent[0]!];
    if (pair === undefined) return [];
    const message = `Group ${name} has different histories at ${namesOf(document, pair).join(" and ")}. ` +
      "To roll back, a node needs a link to the other, free disk space and 0.3.0 on both";
    return { kind: "split-group", group: id, message, subject: "" };
  });
}
