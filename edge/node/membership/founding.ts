/**
 * Keeps the first node or region of a cluster from founding it again after the loss of all its disks (docs/design/recovery.md). Its
 * file may list no other region, but the nodes that it has invited keep dialling it. One acceptor that refuses to start stops all.
 *
 * This node cannot authenticate the dialling nodes, so it does not join them. A list of members in the key file would be
 * simpler, but the copy of that file which `deploy` restores would lack the list.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Message } from "../../../core/message.ts";
import { superblockFile } from "../../storage/journal/superblock.ts";
import type { Disk } from "../../runtime.ts";
import { dialledMarker } from "../disk/markers.ts";
import { connectPeers, type PeerOptions } from "../host/peers.ts";
import { errorFrom } from "../../../core/reasons.ts";

/** A peer retries a refused connection within a second, and its handshake takes a few round trips. */
const listenMs: Millis = 2_000;

/**
 * Call before a node creates its journal. Throws CarillonError `config` if only unlisted nodes know of a history. They cannot be
 * authenticated, so a node that has a journal ignores them.
 */
export async function checkMayFound(options: PeerOptions, disk: Disk, clusterId?: string): Promise<void> {
  const { nodes } = options.topology;
  const isOneRegion = nodes.every(({ region }) => region !== "local" && region === nodes[0]!.region);
  // An empty node cannot hear peers that are listed by join tokens, since it has yet to learn their keys.
  const hasTokens = nodes.some(({ id }) => options.identity?.joins?.listingOf(id));
  if (nodes.length > 1 && (!isOneRegion || hasTokens)) return;
  if ((await disk.list()).includes(superblockFile)) return;
  if (clusterId !== undefined && nodes.length === 1) throw withoutData(disk.root, clusterId);
  const heard = await listen(options);
  if (heard === "history" || heard === "nothing" && !await dialledMarker.isSet(disk)) return;
  await dialledMarker.set(disk);
  throw new CarillonError(
    "config",
    `Cannot begin a new cluster in "${disk.root}": other nodes that know this node's key have dialled it, so it is ` +
      `probably a member that has lost its data. To rejoin, run "carillon config export" on another node, and replace ` +
      `the nodes, groups and regions of this node's configuration with those that it prints. Only to begin an empty ` +
      `cluster, stop the other nodes and delete "${disk.root}/${dialledMarker.file()}"`,
  );
}

/** The error of a node that will not roll back to a cluster that was founded again. */
export function begunAgain(
  root: string,
  ids?: { readonly own: string; readonly theirs: string },
): CarillonError {
  const differ = ids === undefined
    ? ""
    : `it belongs to cluster ${ids.own}, and its peers to cluster ${ids.theirs}. Unless it is the wrong directory, `;
  return errorFrom("config", {
    kind: "other-cluster",
    subject: root,
    action: `use "${root}" in this cluster`,
    text: `${differ}the other nodes have lost their data and have begun an empty cluster, ` +
      "so this directory may hold the last copy",
    remark: ". Nothing was deleted. To continue from it, stop those nodes, " +
      "move all but node.key out of their data directories, start this node before them, " +
      'and run "carillon recover". To join the empty cluster instead, ' +
      "move all but node.key out of this directory, and correct cluster.id if it is set",
  });
}

/** The error of an empty node that has `cluster.id`, and finds no peer with data. */
export function withoutData(root: string, clusterId: string): CarillonError {
  return errorFrom("config", {
    kind: "cluster-not-found",
    subject: clusterId,
    action: `begin a new cluster in "${root}"`,
    text:
      `cluster.id says that this node belongs to cluster ${clusterId}, but neither this directory nor a reachable node has its data`,
    remark:
      ". Check node.data, and that the volume is mounted. If the disk is lost, list the other nodes as " +
      '"carillon config export" prints them. Only to begin an empty cluster, as for a restore, remove cluster.id',
  });
}

/** `whoBelongs`: such as "the other nodes belong". */
export function notAsSet(clusterId: string, whoBelongs: string, found: string): CarillonError {
  const text = `${whoBelongs} to cluster ${found}`;
  return errorFrom("config", {
    kind: "other-cluster",
    subject: found,
    action: `use cluster.id ${clusterId}`,
    text,
    remark: ". Nothing was deleted. Check that the nodes have the right data directories; " +
      `if that is the cluster you want, set cluster.id = "${found}"`,
  });
}

/** `history`: a listed peer has one, so this node will rejoin it. */
async function listen(options: PeerOptions): Promise<"history" | "unlisted" | "nothing"> {
  const { runtime: { clock }, identity, topology: { nodes } } = options;
  if (identity === null || options.link?.port === 0) return "nothing";
  const { self, cluster, roster, keys } = identity;
  let [isDialled, hasHistory] = [false, false];
  let end: () => void;
  const ended = new Promise<void>((resolve) => end = resolve);
  const onUnlisted = (claimed: NodeId): void => {
    isDialled ||= nodes.every(({ id }) => id !== claimed);
    if (isDialled && nodes.length === 1) end();
  };
  const onMessage = (_from: NodeId, message: Message): void => {
    hasHistory ||= message.kind === "heartbeat" && message.beats.some(({ last }) => last > 0);
    if (hasHistory) end();
  };
  const ignore = (): void => {};
  // A history counts whichever release has it.
  const gate = { maySend: () => false, mayReceive: () => true };
  const link = await connectPeers(
    { ...options, identity: { self, cluster, roster, keys, onUnlisted } },
    { gate, onMessage, onUnreachable: ignore, onNotice: ignore, onUse: ignore, isBusy: () => false },
  );
  const cancel = clock.wakeAt(clock.now().mono + listenMs, () => end());
  await ended;
  cancel();
  await link?.close();
  return hasHistory ? "history" : isDialled ? "unlisted" : "nothing";
}
