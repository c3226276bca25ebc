/**
 * Keeps the first node of a cluster from founding it again after the loss of its disk (docs/decisions/0089). Its file may
 * list no other node, but those that it has invited keep dialling it.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";
import { superblockFile } from "../journal/superblock.ts";
import type { Disk } from "../runtime.ts";
import { connectPeers, type PeerOptions } from "./peers.ts";

/** A peer retries a refused connection within a second, and its handshake takes a few round trips. */
const listenMs: Millis = 2_000;
/** An empty file. Without it, a supervisor would restart the node until one attempt misses the peers. */
const dialledFile = "dialled";

/**
 * Call before a standalone node creates its journal. Throws CarillonError `config` if other nodes know it. They cannot be
 * authenticated, so a node that has a journal ignores them.
 */
export async function checkMayFound(options: PeerOptions, disk: Disk): Promise<void> {
  const files = await disk.list();
  if (files.includes(superblockFile)) return;
  if (!files.includes(dialledFile)) {
    if (!await isDialled(options)) return;
    await disk.replace(dialledFile, new Uint8Array());
  }
  throw new CarillonError(
    "config",
    `Cannot begin a new cluster in "${disk.root}": other nodes that know this node's key have dialled it, so it is ` +
      `probably a member that has lost its data. To rejoin, run "carillon config export" on another node, and replace ` +
      `the nodes, groups and regions of this node's configuration with those that it prints. Only to begin an empty ` +
      `cluster, stop the other nodes and delete "${disk.root}/${dialledFile}"`,
  );
}

async function isDialled(options: PeerOptions): Promise<boolean> {
  const { runtime: { clock }, identity } = options;
  if (identity === null || options.link?.port === 0) return false;
  const { self, cluster, roster, keys } = identity;
  let settle: (isDialled: boolean) => void;
  const result = new Promise<boolean>((resolve) => settle = resolve);
  const ignore = (): void => {};
  const link = await connectPeers(
    { ...options, identity: { self, cluster, roster, keys, onUnlisted: () => settle(true) } },
    { onMessage: ignore, onUnreachable: ignore, onNotice: ignore, onUse: ignore, isBusy: () => false },
  );
  const cancel = clock.wakeAt(clock.now().mono + listenMs, () => settle(false));
  await result;
  cancel();
  await link?.close();
  return result;
}
