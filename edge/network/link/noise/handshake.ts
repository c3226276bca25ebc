/**
 * The Noise handshake that nodes use (revision 34 of the specification): `IK`, with 25519, AESGCM and SHA256.
 * It takes two messages, and the initiator has to know the responder's key. Pure: the caller supplies the
 * randomness.
 */
import { assert } from "../../../../core/assert.ts";
import type { Cryptography } from "../../../runtime.ts";
import { joined } from "../../../util/text.ts";
import type { KeyPair } from "../keys/key.ts";
import { tagBytes } from "./cipher.ts";
import { Symmetric } from "./symmetric.ts";

/** `e` and `s` send the writer's ephemeral or static key. The other tokens mix in a Diffie-Hellman result. */
type Token = "e" | "s" | "ee" | "es" | "se" | "ss";

const messages: readonly (readonly Token[])[] = [["e", "es", "s", "ss"], ["e", "ee", "se"]];
const keyBytes = 32;
export const handshakeBytesMax = 65_535;

export interface HandshakeOptions {
  readonly cryptography: Cryptography;
  readonly role: "initiator" | "responder";
  /** Both sides must supply the same prologue, or the handshake fails. */
  readonly prologue: Uint8Array;
  readonly own: KeyPair;
  /** A private key of 32 random bytes, used for this handshake only. */
  readonly ephemeral: Uint8Array;
  /** The responder's static key. Required for an initiator, forbidden for a responder. */
  readonly remote?: Uint8Array;
  /**
   * Called as soon as the remote static key is known, before the expensive key agreement with it. Returning
   * false fails the handshake.
   */
  readonly knows?: (publicKey: Uint8Array) => boolean;
}

/**
 * The result of a handshake: a key for each direction, and the handshake hash, which identifies the session.
 */
export interface Keys {
  readonly send: Uint8Array;
  readonly receive: Uint8Array;
  readonly hash: Uint8Array;
}

/** Noise's HandshakeState. The sides alternate `write` and `read`. After a failure (null), it is unusable. */
export class Handshake {
  readonly #options: HandshakeOptions;
  readonly #symmetric: Symmetric;
  readonly #ephemeral: KeyPair;
  #remote: Uint8Array | null;
  #remoteEphemeral: Uint8Array | null = null;
  /** Messages written and read so far. The initiator writes those with an even number, from 0. */
  #step = 0;
  #failed = false;

  constructor(options: HandshakeOptions) {
    const { cryptography, role, prologue, own, ephemeral, remote } = options;
    const isTold = role === "initiator";
    assert(
      (remote !== undefined) === isTold,
      `Cannot begin as ${role}: the remote static key is ${isTold ? "needed" : "not allowed"}`,
    );
    this.#options = options;
    this.#remote = remote ?? null;
    this.#ephemeral = { privateKey: ephemeral, publicKey: cryptography.publicKey(ephemeral) };
    this.#symmetric = new Symmetric(cryptography, "Noise_IK_25519_AESGCM_SHA256");
    this.#symmetric.mixHash(prologue);
    this.#symmetric.mixHash(remote ?? own.publicKey);
  }

  /**
   * The remote static key, once known. The last message read proves that the other side holds the private
   * key.
   */
  get remote(): Uint8Array | null {
    return this.#remote;
  }

  get isDone(): boolean {
    return this.#step === messages.length;
  }

  /** The next message, carrying `payload`. Null if a remote key is invalid (of low order). */
  write(payload: Uint8Array): Uint8Array | null {
    const parts: Uint8Array[] = [];
    for (const token of this.#begin("initiator")) {
      if (token === "e") parts.push(this.#writeEphemeral());
      else if (token === "s") parts.push(this.#symmetric.sealAndHash(this.#options.own.publicKey));
      else if (!this.#agree(token)) return this.#fail();
    }
    parts.push(this.#symmetric.sealAndHash(payload));
    const message = joined(parts);
    assert(
      message.byteLength <= handshakeBytesMax,
      `Cannot send ${payload.byteLength} bytes in a handshake: the message is too long`,
    );
    return message;
  }

  /** The payload. Null if the message is damaged, forged, from another handshake or an unknown node. */
  read(message: Uint8Array): Uint8Array | null {
    let at = 0;
    const tokens = this.#begin("responder");
    if (message.byteLength > handshakeBytesMax) return this.#fail();
    for (const token of tokens) {
      if (token === "e" || token === "s") {
        const length = keyBytes + (token === "s" ? tagBytes : 0);
        if (message.byteLength - at < length) return this.#fail();
        const field = message.subarray(at, at += length);
        if (!(token === "e" ? this.#readEphemeral(field) : this.#readStatic(field))) return this.#fail();
      } else if (!this.#agree(token)) return this.#fail();
    }
    return this.#symmetric.openAndHash(message.subarray(at)) ?? this.#fail();
  }

  /** Only for a handshake that is done. */
  split(): Keys {
    assert(this.isDone && !this.#failed, "Cannot split: the handshake is not done");
    const [first, second] = this.#symmetric.split();
    const hash = this.#symmetric.hash;
    return this.#options.role === "initiator"
      ? { send: first, receive: second, hash }
      : { send: second, receive: first, hash };
  }

  /** `even`: the role that takes this step for messages with an even number. */
  #begin(even: "initiator" | "responder"): readonly Token[] {
    assert(!this.#failed && !this.isDone, "Cannot continue: the handshake has failed or is done");
    assert(
      (this.#step % 2 === 0) === (this.#options.role === even),
      "Cannot continue: it is the other side's turn",
    );
    return messages[this.#step++]!;
  }

  #fail(): null {
    this.#failed = true;
    return null;
  }

  #writeEphemeral(): Uint8Array {
    this.#symmetric.mixHash(this.#ephemeral.publicKey);
    return this.#ephemeral.publicKey;
  }

  #readEphemeral(field: Uint8Array): boolean {
    this.#remoteEphemeral = field.slice();
    this.#symmetric.mixHash(field);
    return true;
  }

  #readStatic(field: Uint8Array): boolean {
    this.#remote = this.#symmetric.openAndHash(field);
    return this.#remote !== null && (this.#options.knows?.(this.#remote) ?? true);
  }

  /** The token's first letter is the initiator's key, its second the responder's. */
  #agree(token: "ee" | "es" | "se" | "ss"): boolean {
    const { cryptography, role, own } = this.#options;
    const [ours, theirs] = role === "initiator" ? [token[0], token[1]] : [token[1], token[0]];
    const secret = cryptography.agree(
      (ours === "e" ? this.#ephemeral : own).privateKey,
      (theirs === "e" ? this.#remoteEphemeral : this.#remote)!,
    );
    if (secret !== null) this.#symmetric.mixKey(secret);
    return secret !== null;
  }
}
