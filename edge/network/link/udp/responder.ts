/**
 * The responder's side of handshakes. The cheapest checks come first, and state is kept only for cluster
 * members. A completed handshake stays pending until the peer's first packet proves that it has the keys,
 * which an attacker who replays an INIT cannot do.
 */
import type { Micros, Millis, NodeId } from "../../../../core/ids.ts";
import type { Cryptography } from "../../../runtime.ts";
import type { Identity } from "../keys/identity.ts";
import { type KeyPair, keyText } from "../keys/key.ts";
import { Handshake } from "../noise/handshake.ts";
import { type Address, sameAddress } from "./address.ts";
import { Cookies } from "./cookies.ts";
import type { Counts } from "./counts.ts";
import { type Agreement, decodeInit, encodeResponse, prologue, type ResponsePayload } from "./handshake.ts";
import type { Limits } from "./limits.ts";
import {
  type HandshakeMessage,
  hasFirstMac,
  macKey,
  protocolVersion,
  writeCookie,
  writeRemoved,
  writeResponse,
  writeVersion,
} from "./messages.ts";
import { Packets } from "./packet.ts";
import { areDifferentClusters } from "../../../codec/cluster_id.ts";

type Init = HandshakeMessage & { kind: "init" };

export const confirmWithinMs = 10_000;
/** Maximum pending handshakes per peer. A peer may try several pairs of keys, but needs fewer than this. */
const waitingPerPeerMax = 3;
const cookieNonceBytes = 16;

export interface ResponderOptions {
  readonly identity: Identity;
  readonly clusterId?: (() => string) | undefined;
  readonly cryptography: Cryptography;
  readonly random: (bytes: number) => Uint8Array;
  readonly now: Millis;
  readonly limits: Limits;
  readonly counts: Counts;
  /** Chooses the id of a new connection, and returns this node's transport parameters. */
  readonly describeSelf: () => ResponsePayload;
  readonly onNotice: (sentence: string) => void;
  readonly onStale?: (peer: NodeId) => void;
}

/** A handshake that is complete here, but not yet confirmed by the peer's first packet. */
export interface WaitingHandshake {
  readonly agreement: Agreement;
  readonly protection: Packets;
  /** The INIT's MAC1. A retransmitted INIT gets the same response. */
  readonly mac1: Uint8Array;
  readonly response: Uint8Array;
  readonly until: Millis;
}

export interface Answer {
  readonly bytes: Uint8Array;
  /** Only set for a new handshake, not for a repeated INIT. */
  readonly agreement?: Agreement;
}

export class Responder {
  readonly #options: ResponderOptions;
  readonly #cookies: Cookies;
  /** The MAC key of INITs to each of this node's public keys, which may change. */
  readonly #macKeys = new WeakMap<Uint8Array, Uint8Array>();
  /** The newest INIT timestamp for each peer key, in this incarnation. */
  readonly #newest = new Map<string, Micros>();
  /** Oldest first. */
  #waiting: readonly WaitingHandshake[] = [];

  constructor(options: ResponderOptions) {
    this.#options = options;
    this.#cookies = new Cookies(options.cryptography, options.random, options.now);
  }

  get size(): number {
    return this.#waiting.length;
  }

  get wakeAt(): Millis {
    return this.#waiting[0]?.until ?? Number.POSITIVE_INFINITY;
  }

  /** The reply to an INIT, to be sent to its source address; null for none. */
  answer(init: Init, from: Address, now: Millis): Answer | null {
    const { identity, cryptography, limits, counts } = this.#options;
    const held = identity.keys.find(({ publicKey }) =>
      hasFirstMac(cryptography, this.#macKey(publicKey), init.bytes)
    );
    if (held === undefined) {
      counts.datagramsIgnored++;
      return null;
    }
    if (init.version !== protocolVersion) {
      this.#tell(
        `Cannot speak version ${init.version} of the UDP link with ${from.host}: this node speaks version ${protocolVersion}`,
        now,
      );
      return limits.mayReply(from, now)
        ? this.#withoutState(writeVersion(init.connectionId))
        : this.#refuse();
    }
    const known = this.#waiting.find(({ mac1 }) => cryptography.sameBytes(mac1, init.mac1));
    if (known !== undefined) {
      return sameAddress(known.agreement.address, from) ? { bytes: known.response } : this.#refuse();
    }
    if (init.from === identity.self || identity.roster.keysOf(init.from).length === 0) {
      identity.onUnlisted?.(init.from);
      if (init.from === identity.self || !identity.hasLeft?.(init.from)) return this.#refuse();
    }
    if (!limits.mayAgreeUnproved(now)) {
      if (!this.#cookies.accepts(init.bytes, from, now)) {
        // Cookies have no rate limit, which forged INITs could use up. One is a twentieth of the size of its INIT.
        const cookie = this.#cookies.issue(from, now);
        const nonce = this.#options.random(cookieNonceBytes);
        return this.#withoutState(
          writeCookie(cryptography, this.#macKey(held.publicKey), init, { nonce, cookie }),
        );
      }
      if (!limits.proved.take(from.host, now)) return this.#refuse();
    }
    return this.#agree(init, held, from, now) ?? this.#refuse();
  }

  find(connectionId: Uint8Array): WaitingHandshake | null {
    const { sameBytes } = this.#options.cryptography;
    return this.#waiting.find(({ agreement }) => sameBytes(agreement.connectionId, connectionId)) ?? null;
  }

  /** The peer has confirmed the handshake. Drops it and the peer's older ones. */
  confirmed({ peer, timestamp, address }: Agreement): void {
    this.#options.limits.proved.reserve(peer, address.host);
    this.drop(({ agreement }) => agreement.peer === peer && agreement.timestamp <= timestamp);
  }

  drop(which: (waiting: WaitingHandshake) => boolean): void {
    this.#waiting = this.#waiting.filter((waiting) => !which(waiting));
  }

  #withoutState(bytes: Uint8Array): Answer {
    this.#options.counts.replies++;
    return { bytes };
  }

  #tell(sentence: string, now: Millis): void {
    if (this.#options.limits.mayTell(now)) this.#options.onNotice(sentence);
  }

  #refuse(): null {
    this.#options.counts.handshakesRefused++;
    return null;
  }

  #agree(init: Init, own: KeyPair, from: Address, now: Millis): Answer | null {
    const { identity, cryptography, random, limits, counts, describeSelf } = this.#options;
    const { roster, cluster, self } = identity;
    // The key of a removed node is no longer known. It gets no connection, but its INIT is read to authenticate the refusal.
    const hasLeft = roster.keysOf(init.from).length === 0;
    let isKnown = false;
    const handshake = new Handshake({
      cryptography,
      role: "responder",
      prologue: prologue(cluster, init.from, self, init.connectionId),
      own,
      ephemeral: random(32),
      knows: (key) => isKnown = hasLeft || roster.nodeOf(key) === init.from,
    });
    counts.agreements++;
    const plaintext = handshake.read(init.noise);
    const { remote } = handshake;
    if (plaintext === null || remote === null) {
      // The sender knows our public key, so it is probably a member whose configuration differs from ours.
      if (!isKnown) {
        this.#tell(
          `Cannot accept a link from ${from.host}: its key is not listed here for node ${init.from}, or its cluster has another name`,
          now,
        );
      }
      return null;
    }
    const payload = decodeInit(plaintext);
    if (hasLeft) {
      // Another cluster may have a healthy node of that number.
      if (payload === null || areDifferentClusters(payload.clusterId, this.#options.clusterId?.())) {
        return null;
      }
      counts.handshakesRefused++;
      return this.#withoutState(writeRemoved(cryptography, payload.responseKey, init.connectionId));
    }
    const name = keyText(remote);
    const newest = this.#newest.get(name) ?? -1;
    if (payload !== null && payload.timestamp < newest) this.#options.onStale?.(init.from);
    if (payload === null || payload.timestamp <= newest) return null;
    // Checked only after the timestamp, so that replayed INITs do not use up the peer's limit.
    if (!limits.mayAgreeWith(init.from, now)) return null;
    this.#newest.set(name, payload.timestamp);
    const response = describeSelf();
    const noise = handshake.write(encodeResponse(response));
    if (noise === null) return null;
    const agreement: Agreement = {
      peer: init.from,
      own: own.publicKey,
      remote,
      role: "responder",
      keys: handshake.split(),
      address: from,
      tripMs: Number.POSITIVE_INFINITY,
      connectionId: response.connectionId,
      peerConnectionId: init.connectionId.slice(),
      side: payload,
      timestamp: payload.timestamp,
      seen: payload.seen,
    };
    const bytes = writeResponse(cryptography, payload.responseKey, init.connectionId, noise);
    this.#keep({
      agreement,
      protection: new Packets(cryptography, agreement.keys, agreement.peerConnectionId),
      mac1: init.mac1.slice(),
      response: bytes,
      until: now + confirmWithinMs,
    });
    return { bytes, agreement };
  }

  #macKey(publicKey: Uint8Array): Uint8Array {
    const known = this.#macKeys.get(publicKey) ?? macKey(this.#options.cryptography, publicKey);
    this.#macKeys.set(publicKey, known);
    return known;
  }

  #keep(waiting: WaitingHandshake): void {
    const { peer } = waiting.agreement;
    const oldest = this.#waiting.filter(({ agreement }) => agreement.peer === peer).at(-waitingPerPeerMax);
    this.#waiting = [...this.#waiting.filter((other) => other !== oldest), waiting];
  }
}
