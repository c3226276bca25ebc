/**
 * A node announces its new address to the peers that it reaches at their stored ones. If they have moved too, only its file has
 * their addresses, but that may also be outdated. So until its own address is stored, it tries both in turn.
 */
import type { Millis } from "../../../core/ids.ts";
import { sleep } from "../../../services/call/activities.ts";
import type { ResolvedOptions } from "../resolve.ts";
import type { RunningNode } from "../start_node.ts";

export interface MovedPeersOptions
  extends Pick<ResolvedOptions, "topology" | "file" | "self" | "advertised"> {
  readonly node: Pick<RunningNode, "link" | "view">;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly signal: AbortSignal;
}

/** Enough for a handshake between regions. */
const attemptMs: Millis = 3_000;

export async function dialMovedPeers(options: MovedPeersOptions): Promise<void> {
  const { topology, file, self, advertised, node, after, signal } = options;
  const hasMoved = (): boolean =>
    topology.nodes.some(({ id, link }) => id === self && link !== (advertised.link ?? link));
  for (let usesFile = true; hasMoved() && !signal.aborted; usesFile = !usesFile) {
    const heard = node.view().peers.filter(({ suspected, rttMs }) => !suspected && rttMs !== null);
    for (const { id, name, link } of topology.nodes) {
      const listed = file.nodes.find((one) => one.name === name)?.link || link;
      if (id === self || listed === link || heard.some((peer) => peer.node === id)) continue;
      node.link?.open(id, usesFile ? listed : link);
    }
    await sleep(after, attemptMs, signal);
  }
}
