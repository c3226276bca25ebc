/**
 * Chooses between the addresses of a peer. A node's file may list another one than the cluster has stored: it may be
 * outdated, or the only one that works from here, as behind NAT or after all nodes have moved. So a node tries them in turn.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";

/** How often `review` must be called. */
export const reviewMs: Millis = 500;
/** Enough for a handshake between regions. It doubles after each round of failures, since a name server may be slow. */
const attemptMs: Millis = 2_000;
const attemptMsMax: Millis = 8_000;
/** An address that has worked is given up more slowly, because the peer is most likely just down. */
const provenMs: Millis = 30_000;

interface Choice {
  candidates: readonly string[];
  current: string;
  /** The last one that has worked. */
  proven: string | null;
  failedMs: Millis;
  /** The addresses that have failed in a row. */
  failures: number;
  /** An address was announced while the present one seemed to work. Its connection may only have yet to time out. */
  hasUntried: boolean;
}

export class PeerAddresses {
  readonly #choices = new Map<NodeId, Choice>();

  get peers(): Iterable<NodeId> {
    return this.#choices.keys();
  }

  get hasAlternatives(): boolean {
    return this.#choices.values().some(({ candidates }) => candidates.length > 1);
  }

  of(peer: NodeId): string | undefined {
    return this.#choices.get(peer)?.current;
  }

  /** `isConnected`: the present address works. Otherwise a new one shows that the peer has moved. */
  set(peer: NodeId, candidates: readonly string[], isConnected: boolean): void {
    const known = this.#choices.get(peer);
    const added = candidates.find((one) => !known?.candidates.includes(one));
    if (known !== undefined && candidates.includes(known.current) && (isConnected || added === undefined)) {
      known.candidates = candidates;
      known.hasUntried ||= added !== undefined;
      if (isConnected) known.proven = known.current;
      return;
    }
    const current = known?.proven && !isConnected ? added ?? candidates[0]! : candidates[0]!;
    this.#choices.set(peer, {
      candidates,
      current,
      proven: null,
      failedMs: 0,
      failures: 0,
      hasUntried: false,
    });
  }

  delete(peer: NodeId): void {
    this.#choices.delete(peer);
  }

  /** Call for each peer that is being dialled. Returns whether its address has changed. */
  review(peer: NodeId, isConnected: boolean): boolean {
    const choice = this.#choices.get(peer)!;
    const { candidates, current } = choice;
    choice.failedMs = isConnected ? 0 : choice.failedMs + reviewMs;
    if (isConnected) [choice.proven, choice.failures] = [current, 0];
    const limitMs = current === choice.proven && !choice.hasUntried
      ? provenMs
      : Math.min(attemptMs * 2 ** Math.floor(choice.failures / candidates.length), attemptMsMax);
    if (candidates.length === 1 || choice.failedMs < limitMs) return false;
    choice.current = candidates[(candidates.indexOf(current) + 1) % candidates.length]!;
    choice.failedMs = 0;
    // A moved peer may need a few rounds to start.
    if (++choice.failures >= 3 * candidates.length) choice.hasUntried = false;
    return true;
  }
}
