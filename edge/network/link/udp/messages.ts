/**
 * The encoding of handshake messages. INIT is padded to the minimum path MTU, and all replies are shorter,
 * which prevents amplification. MAC1 proves that the sender knows the responder's public key; without it
 * there is no reply. MAC2 validates the sender's address, and is required only under load.
 */
import type { NodeId } from "../../../../core/ids.ts";
import type { Cryptography } from "../../../runtime.ts";
import { joined } from "../../../util/text.ts";
import { connectionIdBytes } from "./keys.ts";
import { handshakeFlag } from "./packet.ts";

export const protocolVersion = 1;
export const initBytes = 1_200;
export const macBytes = 16;

const init: number = handshakeFlag | 1;
const response: number = handshakeFlag | 2;
const cookie: number = handshakeFlag | 3;
const version: number = handshakeFlag | 4;
const removed: number = handshakeFlag | 5;

const idAt = 2;
const bodyAt: number = idAt + connectionIdBytes;
/** In an INIT, the initiator's node (2 bytes) comes before the Noise message. */
const initBodyAt: number = bodyAt + 2;
/** Bytes of an INIT besides its Noise message. */
export const initOverheadBytes: number = initBodyAt + 2 * macBytes;
const nonceBytes = 16;
const sealedCookieBytes: number = macBytes + 16;
const oneNonce: Uint8Array = new Uint8Array(12);

export type HandshakeMessage =
  | {
    readonly kind: "init";
    readonly version: number;
    /** The initiator's connection id, here and in the other messages. */
    readonly connectionId: Uint8Array;
    /** The node that the initiator claims to be. */
    readonly from: NodeId;
    readonly noise: Uint8Array;
    readonly mac1: Uint8Array;
    /** The whole message. */
    readonly bytes: Uint8Array;
  }
  | {
    readonly kind: "response";
    readonly connectionId: Uint8Array;
    readonly noise: Uint8Array;
    readonly bytes: Uint8Array;
  }
  | {
    readonly kind: "cookie";
    readonly connectionId: Uint8Array;
    readonly nonce: Uint8Array;
    readonly sealed: Uint8Array;
  }
  | { readonly kind: "removed"; readonly connectionId: Uint8Array; readonly bytes: Uint8Array }
  | { readonly kind: "version"; readonly connectionId: Uint8Array; readonly version: number };

/**
 * Null if the bytes are not a handshake message. The connection id and the MACs of an INIT have the same
 * offsets in every version.
 */
export function parseHandshake(bytes: Uint8Array): HandshakeMessage | null {
  const length = bytes.byteLength;
  if (length < bodyAt) return null;
  const connectionId = bytes.subarray(idAt, bodyAt);
  const spoken = bytes[1]!;
  switch (bytes[0]) {
    case init: {
      if (length < initBytes) return null;
      const from = bytes[bodyAt]! + bytes[bodyAt + 1]! * 256;
      const macAt = length - 2 * macBytes;
      const [noise, mac1] = [bytes.subarray(initBodyAt, macAt), bytes.subarray(macAt, macAt + macBytes)];
      return { kind: "init", version: spoken, connectionId, from, noise, mac1, bytes };
    }
    case response:
      if (spoken !== protocolVersion || length < bodyAt + macBytes) return null;
      return { kind: "response", connectionId, noise: bytes.subarray(bodyAt, length - macBytes), bytes };
    case cookie: {
      if (spoken !== protocolVersion || length !== bodyAt + nonceBytes + sealedCookieBytes) return null;
      const sealedAt = bodyAt + nonceBytes;
      return {
        kind: "cookie",
        connectionId,
        nonce: bytes.subarray(bodyAt, sealedAt),
        sealed: bytes.subarray(sealedAt),
      };
    }
    case removed:
      return spoken === protocolVersion && length === bodyAt + macBytes
        ? { kind: "removed", connectionId, bytes }
        : null;
    case version:
      return length === bodyAt ? { kind: "version", connectionId, version: spoken } : null;
    default:
      return null;
  }
}

/** The MAC1 key for INITs to the node with this public key. Deriving it requires that public key. */
export function macKey({ sha256 }: Cryptography, publicKey: Uint8Array): Uint8Array {
  return sha256(joined([text.encode("carillon udp mac"), publicKey]));
}

/** Writes an INIT whose second MAC is still empty. */
export function writeInit(
  cryptography: Cryptography,
  key: Uint8Array,
  { connectionId, from, noise }: {
    readonly connectionId: Uint8Array;
    readonly from: NodeId;
    readonly noise: Uint8Array;
  },
): Uint8Array {
  const head = joined([
    Uint8Array.of(init, protocolVersion),
    connectionId,
    Uint8Array.of(from & 0xff, from >>> 8),
    noise,
  ]);
  return joined([head, mac(cryptography, key, head), new Uint8Array(macBytes)]);
}

export function hasFirstMac(cryptography: Cryptography, key: Uint8Array, bytes: Uint8Array): boolean {
  const at = bytes.byteLength - 2 * macBytes;
  return cryptography.sameBytes(
    mac(cryptography, key, bytes.subarray(0, at)),
    bytes.subarray(at, at + macBytes),
  );
}

/** A copy of the INIT whose second MAC is made with the cookie. */
export function withCookie(cryptography: Cryptography, bytes: Uint8Array, cookie: Uint8Array): Uint8Array {
  const head = bytes.subarray(0, bytes.byteLength - macBytes);
  return joined([head, mac(cryptography, cookie, head)]);
}

export function showsCookie(cryptography: Cryptography, bytes: Uint8Array, cookie: Uint8Array): boolean {
  const at = bytes.byteLength - macBytes;
  return cryptography.sameBytes(mac(cryptography, cookie, bytes.subarray(0, at)), bytes.subarray(at));
}

/**
 * `key` arrived encrypted in the INIT, so only the responder can compute the MAC. A forged response costs the
 * initiator one hash and does not abort the handshake.
 */
export function writeResponse(
  cryptography: Cryptography,
  key: Uint8Array,
  connectionId: Uint8Array,
  noise: Uint8Array,
): Uint8Array {
  const head = joined([Uint8Array.of(response, protocolVersion), connectionId, noise]);
  return joined([head, mac(cryptography, key, head)]);
}

/** Tells the initiator that the cluster has removed it. `key` is that of a response. */
export function writeRemoved(
  cryptography: Cryptography,
  key: Uint8Array,
  connectionId: Uint8Array,
): Uint8Array {
  const head = joined([Uint8Array.of(removed, protocolVersion), connectionId]);
  return joined([head, mac(cryptography, key, head)]);
}

export function hasResponseMac(cryptography: Cryptography, key: Uint8Array, bytes: Uint8Array): boolean {
  const at = bytes.byteLength - macBytes;
  return cryptography.sameBytes(mac(cryptography, key, bytes.subarray(0, at)), bytes.subarray(at));
}

/** Reading or forging the cookie requires both the INIT and the responder's public key. */
export function writeCookie(
  cryptography: Cryptography,
  key: Uint8Array,
  trigger: { readonly connectionId: Uint8Array; readonly mac1: Uint8Array },
  { nonce, cookie: value }: { readonly nonce: Uint8Array; readonly cookie: Uint8Array },
): Uint8Array {
  const sealed = cookieKey(cryptography, key, nonce).seal(oneNonce, trigger.mac1, value);
  return joined([Uint8Array.of(cookie, protocolVersion), trigger.connectionId, nonce, sealed]);
}

/** The cookie; null unless the message replies to the INIT with this MAC1. */
export function readCookie(
  cryptography: Cryptography,
  key: Uint8Array,
  mac1: Uint8Array,
  { nonce, sealed }: { readonly nonce: Uint8Array; readonly sealed: Uint8Array },
): Uint8Array | null {
  return cookieKey(cryptography, key, nonce).open(oneNonce, mac1, sealed);
}

export function writeVersion(connectionId: Uint8Array): Uint8Array {
  return joined([Uint8Array.of(version, protocolVersion), connectionId]);
}

const text: TextEncoder = new TextEncoder();

function mac({ hmacSha256 }: Cryptography, key: Uint8Array, head: Uint8Array): Uint8Array {
  return hmacSha256(key, head).subarray(0, macBytes);
}

/** Derives a single-use key, which is why `oneNonce` may be constant. */
function cookieKey(
  cryptography: Cryptography,
  key: Uint8Array,
  nonce: Uint8Array,
): ReturnType<Cryptography["aead"]> {
  return cryptography.aead(cryptography.hmacSha256(key, joined([text.encode("cookie"), nonce])));
}
