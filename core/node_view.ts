/** Assembles a node's view from its parts. */
import type { Context } from "./context.ts";
import type { Directory } from "./directory.ts";
import type { Group } from "./group/group.ts";
import type { GroupId } from "./ids.ts";
import type { Outside } from "./outside.ts";
import type { NodeView, SubscriptionView } from "./view.ts";

interface Parts {
  readonly groups: ReadonlyMap<GroupId, Group>;
  readonly merges: Iterable<{ view(): SubscriptionView }>;
  readonly directory: Directory;
  readonly outside: Outside;
}

export function viewOfNode(context: Context, { groups, merges, directory, outside }: Parts): NodeView {
  return {
    ...context.isSparse && {
      outside: context.topology.groups.filter(({ id }) => !groups.has(id)).map((spec) => ({
        ...directory.viewOf(spec),
        pendingCommands: outside.pendingCommands(spec.id),
      })),
    },
    groups: [...groups.values()].map((group) => group.view()),
    hosts: directory.hosts(),
    subscriptions: [...merges].map((merge) => merge.view()),
    peers: directory.peers(),
    incarnation: context.incarnation,
    isDuplicate: context.peers.isReportedDuplicate(context.now),
  };
}
