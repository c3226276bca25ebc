/**
 * Connection migration and path validation (RFC 9000 sections 8.2 and 9). A new address is used only after it
 * has responded to a challenge. Until then, the anti-amplification limit allows sending it three times the
 * bytes received from it.
 */
import type { Millis } from "../../../../core/ids.ts";
import { type Address, sameAddress } from "./address.ts";
import type { PathToken } from "./frames.ts";

const triesMax = 3;
const amplification = 3;
/** The least time between challenges to two different addresses. */
const pauseMs = 200;

interface Candidate {
  readonly address: Address;
  readonly token: PathToken;
  receivedBytes: number;
  sentBytes: number;
  tries: number;
}

export class Paths {
  address: Address;
  /**
   * False until the connection's first packet has arrived from `address`. Nothing is sent before that,
   * because the address may be spoofed.
   */
  validated: boolean;
  /** When the challenge is due; Infinity without one. */
  challengeAt: Millis = Infinity;
  #candidate: Candidate | null = null;
  #startedAt: Millis = -Infinity;
  /** The newest challenge of the peer, and where it came from. */
  #response: { readonly to: Address; readonly token: PathToken } | null = null;
  readonly #random: () => number;

  constructor(address: Address, validated: boolean, random: () => number) {
    this.address = address;
    this.validated = validated;
    this.#random = random;
  }

  /** Records a packet from `from`. Only the highest-numbered packet can start a migration. */
  onPacket(from: Address, bytes: number, newest: boolean, now: Millis): void {
    if (sameAddress(from, this.address)) {
      this.validated = true;
      return;
    }
    const candidate = this.#candidate;
    if (candidate !== null && sameAddress(from, candidate.address)) {
      candidate.receivedBytes += bytes;
      return;
    }
    if (!newest || candidate !== null || now < this.#startedAt + pauseMs) return;
    this.#startedAt = now;
    this.#candidate = {
      address: from,
      token: { a: this.#random(), b: this.#random() },
      receivedBytes: bytes,
      sentBytes: 0,
      tries: 0,
    };
    this.challengeAt = now;
  }

  challenged(token: PathToken, from: Address): void {
    this.#response = { to: from, token };
  }

  /**
   * The response to the peer's challenge, if one is pending. `bytes` is the length of its packet, which never
   * exceeds that of the challenge.
   */
  takeResponse(bytes: number): { readonly to: Address; readonly token: PathToken } | null {
    const response = this.#response;
    this.#response = null;
    // Everything sent to an unvalidated address counts towards the anti-amplification limit.
    if (response !== null && this.#candidate !== null && sameAddress(response.to, this.#candidate.address)) {
      this.#candidate.sentBytes += bytes;
    }
    return response;
  }

  /** The challenge, if it is due and this many more bytes may be sent to the new address. */
  takeChallenge(
    bytes: number,
    retryMs: Millis,
    now: Millis,
  ): { readonly to: Address; readonly token: PathToken } | null {
    const candidate = this.#candidate;
    if (candidate === null || now < this.challengeAt) return null;
    if (candidate.tries === triesMax) {
      this.#forget();
      return null;
    }
    this.challengeAt = now + retryMs * 2 ** candidate.tries;
    candidate.tries += 1;
    if (candidate.sentBytes + bytes > candidate.receivedBytes * amplification) return null;
    candidate.sentBytes += bytes;
    return { to: candidate.address, token: candidate.token };
  }

  /**
   * Null if this matches no outstanding challenge. Otherwise the peer has migrated. `otherHost` is false if
   * only the port changed, as in NAT rebinding.
   */
  answered(token: PathToken): { readonly otherHost: boolean } | null {
    const candidate = this.#candidate;
    if (candidate === null || token.a !== candidate.token.a || token.b !== candidate.token.b) return null;
    const otherHost = candidate.address.host !== this.address.host;
    this.address = candidate.address;
    this.#forget();
    return { otherHost };
  }

  #forget(): void {
    this.#candidate = null;
    this.challengeAt = Infinity;
  }
}
