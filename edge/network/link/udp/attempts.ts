/**
 * The handshakes that this node initiates, at most one per peer. `responder.ts` handles those that peers
 * initiate.
 */
import type { Micros, Millis, NodeId } from "../../../../core/ids.ts";
import type { Datagram } from "../../../runtime.ts";
import { type Address, sameAddress } from "./address.ts";
import { Attempt, type AttemptOptions } from "./attempt.ts";
import type { TransportParameters } from "./handshake.ts";

export interface AttemptsOptions extends Pick<AttemptOptions, "identity" | "cryptography" | "random"> {
  readonly wall: () => Micros;
  /** This node's transport parameters for the connection with this id. */
  readonly sideOf: (connectionId: Uint8Array) => TransportParameters;
}

interface Begun {
  attempt: Attempt | null;
  /** Timestamp of the peer's newest INIT that made a connection; 0 before the first. */
  seen: Micros;
}

export class Attempts {
  readonly #options: AttemptsOptions;
  readonly #peers = new Map<NodeId, Begun>();
  #timestamp: Micros = 0;

  constructor(options: AttemptsOptions) {
    this.#options = options;
  }

  get wakeAt(): Millis {
    let at = Number.POSITIVE_INFINITY;
    for (const { attempt } of this.#peers.values()) at = Math.min(at, attempt?.wakeAt ?? at);
    return at;
  }

  begin(peer: NodeId, address: Address, now: Millis): void {
    const begun = this.#of(peer);
    const { identity, cryptography, random } = this.#options;
    begun.attempt = new Attempt({
      identity,
      cryptography,
      random,
      peer,
      address,
      now,
      describeSelf: (connectionId) => ({
        ...this.#options.sideOf(connectionId),
        timestamp: this.#nextTimestamp(),
        seen: begun.seen,
      }),
    });
  }

  isUnderWay(peer: NodeId, address: Address): boolean {
    const { attempt } = this.#of(peer);
    return attempt !== null && sameAddress(attempt.address, address);
  }

  /** The attempt that sent an INIT with this connection id. */
  find(connectionId: Uint8Array): Attempt | null {
    for (const { attempt } of this.#peers.values()) if (attempt?.asks(connectionId)) return attempt;
    return null;
  }

  take(now: Millis): Datagram | null {
    for (const { attempt } of this.#peers.values()) {
      const datagram = attempt?.take(now) ?? null;
      if (datagram !== null) return datagram;
    }
    return null;
  }

  /** The peer has also initiated a handshake, which takes precedence. */
  yield(peer: NodeId, now: Millis): void {
    this.#peers.get(peer)?.attempt?.yield(now);
  }

  /** The peer's INIT with this timestamp has established a connection. */
  saw(peer: NodeId, timestamp: Micros): void {
    this.#of(peer).seen = timestamp;
  }

  end(peer: NodeId): void {
    this.#of(peer).attempt = null;
  }

  /** Ends the attempts that have timed out, and reports why each failed. */
  expire(now: Millis, onFailure: (peer: NodeId, reason: string) => void): void {
    for (const [peer, begun] of this.#peers) {
      const failure = begun.attempt?.failure(now) ?? null;
      if (failure === null) continue;
      begun.attempt = null;
      onFailure(peer, failure);
    }
  }

  /** Restarts all attempts after the listed keys have changed. */
  beginAgain(now: Millis): void {
    for (const [peer, { attempt }] of this.#peers) {
      if (attempt !== null) this.begin(peer, attempt.address, now);
    }
  }

  close(): void {
    for (const begun of this.#peers.values()) begun.attempt = null;
  }

  #of(peer: NodeId): Begun {
    const known = this.#peers.get(peer);
    if (known !== undefined) return known;
    const begun: Begun = { attempt: null, seen: 0 };
    this.#peers.set(peer, begun);
    return begun;
  }

  /** Strictly increasing, even if the clock is set back. */
  #nextTimestamp(): Micros {
    return this.#timestamp = Math.max(this.#options.wall(), this.#timestamp + 1);
  }
}
