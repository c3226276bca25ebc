/** No recovery was interrupted after it had forced a group, which would stay with a single acceptor. */
import { allGroups, type GroupSpec } from "../../../core/topology.ts";
import { type FactsCall, factsCall } from "../../../services/call/reads/facts.ts";
import type { Peers } from "../../../services/call/peers/peers.ts";
import { silentIn } from "../document/placement.ts";
import {
  emptiedOf,
  forcedGroups,
  recoverCommand,
  type Uncopied,
  uncopiedGroups,
} from "../recovery/recovery.ts";
import { namesOf } from "../document/refusals.ts";
import type { Invariant, Pass } from "./invariant.ts";

/** A node without a replica learns of a new epoch only later. */
const epochCall: FactsCall<null, number> = factsCall(
  "check.epoch",
  ({ peers }, group, args, options) => peers.handlerOf(epochCall)?.({ group, args }, options) ?? 0,
);

export function serveEpochs(peers: Peers, view: Pass["view"]): void {
  peers.handle(epochCall, ({ group: id }) => view().groups.find(({ group }) => group === id)?.epoch ?? 0);
}

export const finished: Invariant = {
  async inspect(pass) {
    const groups = allGroups(pass.document);
    const epochs = await Promise.all(groups.map(({ id }) => pass.ask(epochCall, id, null)));
    const forced = groups.filter(({ epoch }, at) => (epochs[at] ?? 0) > (epoch?.number ?? 0));
    const lost = lostNodes(pass, forced);
    const uncopied = lost.length === 0 ? [] : uncopiedIn(pass);
    const named = new Set([...uncopied.flatMap(({ holders }) => holders), ...lost]);
    const giveUp = uncopied.map(({ label }) => label);
    const warning = giveUp.length === 0
      ? ""
      : `. Giving up ${giveUp.join(", ")} loses all keys and logs there`;
    return forced.map(({ id, name }) => ({
      kind: "unfinished-recovery",
      group: id,
      message: `The recovery of group ${name} is not finished${warning}`,
      ...lost.length > 0 && { command: `carillon ${recoverCommand([...named], giveUp)}` },
    }));
  },

  async *repair(pass) {
    const forced = forcedGroups(pass.document, pass.view());
    // Only an operator may remove nodes.
    if (lostNodes(pass, forced).length > 0) return;
    // Every change restores the acceptors.
    await pass.configStore?.change((document) => document, { actor: "repair" });
    for (const { name } of forced) yield `Group ${name} returns to its configured acceptors`;
  },
};

function uncopiedIn({ document, view }: Pass): readonly Uncopied[] {
  const emptied = emptiedOf(document, view());
  return uncopiedGroups(document, [...namesOf(document, silentIn(view())), ...emptied.nodes], emptied);
}

function lostNodes({ document, view }: Pass, forced: readonly GroupSpec[]): readonly string[] {
  const acceptors = forced.flatMap((group) => group.acceptors);
  return namesOf(document, silentIn(view()).filter((node) => acceptors.includes(node)));
}
