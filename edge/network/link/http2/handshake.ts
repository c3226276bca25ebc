/**
 * The Noise handshake that opens a stream, carried in the request and response headers. It authenticates both
 * sides and derives the session keys. The prologue binds the stream's claim and the responder's nonce
 * (nonces.ts).
 */
import type { NodeId } from "../../../../core/ids.ts";
import type { Runtime } from "../../../runtime.ts";
import { fromBase64Url, toBase64Url } from "../../../../services/memory/text.ts";
import { type Identity, ownKeys } from "../keys/identity.ts";
import { holds, type KeyPair, keyText } from "../keys/key.ts";
import type { Lane } from "../link.ts";
import { headerNames } from "../requests.ts";
import { randomBytes } from "../keys/node_key.ts";
import { Handshake, type Keys } from "../noise/handshake.ts";
import { Sealer } from "./records.ts";
import { decodeClusterId, encodeClusterId } from "../../../codec/cluster_id.ts";

/** The unauthenticated claim in a stream's headers. */
export interface Claim {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly lane: Lane;
}

const nothing: Uint8Array = new Uint8Array(0);
/** Longer headers are not decoded: message 1 has only 112 bytes. */
const messageTextMax = 200;

/** The initiator's side of the successive streams of one lane. */
export class StreamInitiator {
  readonly url: string;
  readonly #runtime: Runtime;
  readonly #identity: Identity;
  readonly #claim: Claim;
  readonly #clusterId: (() => string) | undefined;
  /** Our key and the peer's in the latest attempt; null before the first. */
  #pair: { readonly own: KeyPair; readonly remote: Uint8Array } | null = null;
  #handshake: Handshake | null = null;
  #refusals = 0;

  constructor(
    runtime: Runtime,
    identity: Identity,
    call: { readonly to: NodeId; readonly lane: Lane; readonly url: string },
    clusterId?: () => string,
  ) {
    this.#runtime = runtime;
    this.#identity = identity;
    this.#claim = { from: identity.self, to: call.to, lane: call.lane };
    this.url = call.url;
    this.#clusterId = clusterId;
  }

  /**
   * The headers that request a nonce (`null`), or that open a stream with one. Null if no key is listed for
   * the peer.
   */
  headers(nonce: string | null): Readonly<Record<string, string>> | null {
    const { cryptography, entropy } = this.#runtime;
    const { from, to, lane } = this.#claim;
    const own = ownKeys(this.#identity);
    const theirs = this.#identity.roster.keysOf(to);
    if (theirs.length === 0) return null;
    const said = {
      [headerNames.from]: String(from),
      [headerNames.lane]: String(lane),
      "content-type": "application/octet-stream",
    };
    if (nonce === null) return said;
    // During key rotation, only one pair of keys may work, so each refusal advances to the next pair.
    const nth = this.#refusals % (own.length * theirs.length);
    const pair = { own: own[Math.floor(nth / theirs.length)]!, remote: theirs[nth % theirs.length]! };
    this.#pair = pair;
    this.#handshake = new Handshake({
      cryptography,
      role: "initiator",
      prologue: prologue(this.#identity, this.#claim, nonce),
      ephemeral: randomBytes(32, entropy),
      ...pair,
    });
    const clusterId = this.#clusterId?.();
    const message = this.#handshake.write(clusterId ? encodeClusterId(clusterId) : nothing);
    return message === null
      ? null
      : { ...said, [headerNames.nonce]: nonce, [headerNames.handshake]: toBase64Url(message) };
  }

  /** Reads the response to an accepted stream (status 200). Null if it does not authenticate the peer. */
  accept(header: (name: string) => string | null): Sealer | null {
    const keys = this.keysOf(header);
    return keys === null ? null : new Sealer(this.#runtime.cryptography, keys.send);
  }

  /** Like `accept`, for a stream that has records in both directions. */
  keysOf(header: (name: string) => string | null): Keys | null {
    const message = fromBase64Url(header(headerNames.handshake) ?? "");
    const handshake = this.#handshake;
    this.#handshake = null;
    if (message === null || handshake === null || handshake.read(message) === null) return null;
    return handshake.split();
  }

  /** The number of key pairs that successive attempts use. */
  get pairs(): number {
    return ownKeys(this.#identity).length * this.#identity.roster.keysOf(this.#claim.to).length;
  }

  /**
   * Call when the peer rejected our key, or lacks the one we expected. The next attempt uses another pair, if
   * there is one.
   */
  refused(): void {
    this.#refusals++;
  }

  /** False once a key that the latest attempt used is no longer valid. */
  get hasValidKeys(): boolean {
    if (this.#pair === null) return true;
    const { own, remote } = this.#pair;
    return holds(ownKeys(this.#identity), own.publicKey) &&
      this.#identity.roster.nodeOf(remote) === this.#claim.to;
  }
}

/**
 * A stream that has passed the handshake. This does not prove that the sender is the peer: an attacker may
 * have intercepted message 1 and sent it later.
 */
export interface Answered {
  readonly own: KeyPair;
  readonly remote: Uint8Array;
  readonly keys: Keys;
  /** That of the sender; empty if it has none. */
  readonly clusterId: string;
  readonly headers: Readonly<Record<string, string>>;
}

/** The responder's side. The reason for a refusal is for the local log, and is not sent to the initiator. */
export function answerHandshake(
  { runtime, identity }: { readonly runtime: Runtime; readonly identity: Identity },
  claim: Claim,
  { nonce, message }: { readonly nonce: string; readonly message: string },
): Answered | { readonly refusal: string; readonly clusterId?: string } {
  const bytes = message.length > messageTextMax ? null : fromBase64Url(message);
  if (bytes === null) return { refusal: "its handshake is malformed" };
  let stranger: Uint8Array | null = null;
  for (const own of identity.keys) {
    const handshake = new Handshake({
      cryptography: runtime.cryptography,
      role: "responder",
      prologue: prologue(identity, claim, nonce),
      own,
      ephemeral: randomBytes(32, runtime.entropy),
      knows: (publicKey) => {
        if (identity.roster.nodeOf(publicKey) === claim.from) return true;
        stranger = publicKey;
        identity.onUnlisted?.(claim.from);
        // The payload shows whether it is this cluster that has removed the sender.
        return identity.hasLeft?.(claim.from) === true;
      },
    });
    const payload = handshake.read(bytes);
    if (stranger !== null) {
      const refusal = `its key ${keyText(stranger)} is not listed for it`;
      return { refusal, ...payload && { clusterId: decodeClusterId(payload) } };
    }
    if (payload === null) continue;
    const answer = handshake.write(nothing);
    if (answer === null) break;
    return {
      own,
      remote: handshake.remote!,
      keys: handshake.split(),
      clusterId: decodeClusterId(payload),
      headers: { [headerNames.handshake]: toBase64Url(answer) },
    };
  }
  return {
    refusal: "its handshake is for another node or cluster, or for a key that this node does not hold",
  };
}

/** Names contain no spaces (parseTopology), so the encoding is unambiguous. */
function prologue({ cluster }: Identity, { from, to, lane }: Claim, nonce: string): Uint8Array {
  return new TextEncoder().encode(`carillon link http2 1 ${cluster} ${from} ${to} ${lane} ${nonce}`);
}
