/**
 * The join handshake: a Noise handshake in which both nodes exchange their static keys. The initiator
 * authenticates with its token, the responder with the key or token by which the initiator knows it. A MAC
 * before the message proves that the sender knows the cluster configuration, so other senders cannot trigger
 * a key agreement.
 *
 * The first request is not enough: an attacker with the *responder's* private key could forge it
 * (key-compromise impersonation). The response therefore contains a challenge that only the token's holder
 * can decrypt, and the request takes effect when it is repeated with that challenge. The responder stores no
 * state for it.
 */
import type { NodeId } from "../../../../core/ids.ts";
import { fromBase64Url, toBase64Url } from "../../../../services/memory/text.ts";
import type { Cryptography } from "../../../runtime.ts";
import { joined } from "../../../util/text.ts";
import type { KeyPair } from "../keys/key.ts";
import { Handshake } from "../noise/handshake.ts";

export const joinPath = "/link/v1/join";
/** The status of a response that asks the initiator to repeat its request with the enclosed challenge. */
export const repeatStatus = 202;

const keyBytes = 32;
const codeBytes = 16;
const challengeBytes = 16;
const messageBytes = 96 + keyBytes + challengeBytes;
/** The placeholder for the challenge in a first request. */
const noChallenge: Uint8Array = new Uint8Array(challengeBytes);
const text: TextEncoder = new TextEncoder();

/** The cluster, initiator and responder that the prologue binds. */
export interface JoinParties {
  readonly cluster: string;
  readonly from: NodeId;
  readonly to: NodeId;
}

export interface JoinInitiatorOptions {
  readonly cryptography: Cryptography;
  readonly parties: JoinParties;
  readonly token: KeyPair;
  /** The peer's static key, or the public key of its token. */
  readonly remote: Uint8Array;
  /** This node's static public key, for the peer to learn. */
  readonly staticKey: Uint8Array;
  /** From the previous response; null in the first request. */
  readonly challenge: Uint8Array | null;
  readonly ephemeral: Uint8Array;
}

/** The payload of a request or response: the sender's static key, and the challenge. */
export interface JoinPayload {
  readonly key: Uint8Array;
  readonly challenge: Uint8Array;
}

/** The initiator's side. */
export class JoinInitiator {
  /** The request as a header value. Null if the remote key is invalid (of low order). */
  readonly encoded: string | null;
  readonly #handshake: Handshake;

  constructor(
    { cryptography, parties, token, remote, staticKey, challenge, ephemeral }: JoinInitiatorOptions,
  ) {
    this.#handshake = new Handshake({
      cryptography,
      role: "initiator",
      prologue: prologue(parties),
      own: token,
      ephemeral,
      remote,
    });
    const message = this.#handshake.write(joined([staticKey, challenge ?? noChallenge]));
    this.encoded = message === null
      ? null
      : toBase64Url(joined([codeOf(cryptography, message, token.publicKey, remote), message]));
  }

  /** Null if the response does not authenticate the intended peer. Call only once. */
  readResponse(response: string): JoinPayload | null {
    const message = fromBase64Url(response);
    return parsePayload(message === null ? null : this.#handshake.read(message));
  }
}

/** Splits a join request into its MAC (`code`) and Noise message. Null if it is malformed. */
export function parseJoinRequest(
  encoded: string,
): { readonly code: Uint8Array; readonly message: Uint8Array } | null {
  if (encoded.length !== Math.ceil((codeBytes + messageBytes) * 4 / 3)) return null;
  const bytes = fromBase64Url(encoded);
  return bytes === null ? null : { code: bytes.subarray(0, codeBytes), message: bytes.subarray(codeBytes) };
}

/**
 * The local key that the request addresses. Null unless the sender knew such a key and the token's public
 * key. Costs a few hashes.
 */
export function addressedKey(
  cryptography: Cryptography,
  { code, message }: { readonly code: Uint8Array; readonly message: Uint8Array },
  token: Uint8Array,
  own: readonly KeyPair[],
): KeyPair | null {
  return own.find(({ publicKey }) =>
    cryptography.sameBytes(codeOf(cryptography, message, token, publicKey), code)
  ) ?? null;
}

/**
 * The responder's side: returns the sender's static key and the response. Null unless the request
 * authenticates under the token.
 */
export function respondToJoinRequest(
  { cryptography, parties, own, token, staticKey, challengeFor, ephemeral }: {
    readonly cryptography: Cryptography;
    readonly parties: JoinParties;
    readonly own: KeyPair;
    readonly token: Uint8Array;
    readonly staticKey: Uint8Array;
    /** Deterministic for each key, and unpredictable to others. */
    readonly challengeFor: (key: Uint8Array) => Uint8Array;
    readonly ephemeral: Uint8Array;
  },
  message: Uint8Array,
): { readonly key: Uint8Array; readonly isProved: boolean; readonly response: string } | null {
  const knows = (key: Uint8Array): boolean => cryptography.sameBytes(key, token);
  const handshake = new Handshake({
    cryptography,
    role: "responder",
    prologue: prologue(parties),
    own,
    ephemeral,
    knows,
  });
  const received = parsePayload(handshake.read(message));
  if (received === null) return null;
  const challenge = challengeFor(received.key).subarray(0, challengeBytes);
  const response = handshake.write(joined([staticKey, challenge]));
  return response === null ? null : {
    key: received.key,
    isProved: cryptography.sameBytes(received.challenge, challenge),
    response: toBase64Url(response),
  };
}

/** Request and response have the same layout: a key and a challenge. */
function parsePayload(payload: Uint8Array | null): JoinPayload | null {
  if (payload?.byteLength !== keyBytes + challengeBytes) return null;
  return { key: payload.slice(0, keyBytes), challenge: payload.slice(keyBytes) };
}

/** Names contain no spaces (parseTopology), so the encoding is unambiguous. */
function prologue({ cluster, from, to }: JoinParties): Uint8Array {
  return text.encode(`carillon join 1 ${cluster} ${from} ${to}`);
}

function codeOf(
  { sha256, hmacSha256 }: Cryptography,
  message: Uint8Array,
  token: Uint8Array,
  remote: Uint8Array,
): Uint8Array {
  return hmacSha256(sha256(joined([text.encode("carillon join 1 code"), token, remote])), message).subarray(
    0,
    codeBytes,
  );
}
