/** The core's view, without what the rest of the node must not see. */
import type { GroupId } from "../../../core/ids.ts";
import { hasGroup, metaId, type Topology } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import { hasLeft } from "../../cluster/document/document.ts";

/** Hides groups that were just removed and that the core still lists. */
export function withoutGone(view: NodeView, topology: Topology): NodeView {
  const isThere = (id: GroupId): boolean => hasGroup(topology, id);
  if (everyGroup(view).every(({ group }) => isThere(group))) return view;
  return {
    ...view,
    groups: view.groups.filter(({ group }) => isThere(group)),
    ...view.outside && { outside: view.outside.filter(({ group }) => isThere(group)) },
    subscriptions: view.subscriptions.filter(({ groups }) => groups.every(isThere)),
  };
}

/** The core keeps the acceptors of a group's earlier epochs as peers, also those that the cluster has removed since. */
export function withoutFormerNodes(view: NodeView, topology: Topology): NodeView {
  const peers = view.peers.filter(({ node }) => !hasLeft(topology, node));
  return peers.length === view.peers.length ? view : { ...view, peers };
}

const views = new WeakMap<NodeView, NodeView>();

/** Hides the configuration group, which is internal. */
export function forUsers(view: NodeView): NodeView {
  let shown = views.get(view);
  if (shown === undefined) {
    const groups = view.groups.filter(({ group }) => group !== metaId);
    const subscriptions = view.subscriptions.filter((one) => !one.groups.includes(metaId));
    views.set(view, shown = { ...view, groups, subscriptions });
  }
  return shown;
}
