/**
 * Stateless resets (RFC 9000 section 10.3), with which a restarted node tells peers that their connections
 * are lost. A reset looks like a packet and ends with a token that only the node can derive and only the peer
 * knows, so third parties cannot close a connection.
 */
import type { Cryptography } from "../../../runtime.ts";
import { joined } from "../../../util/text.ts";
import { resetTokenBytes } from "./handshake.ts";
import { connectionIdBytes } from "./keys.ts";

const resetBytesMax = 40;
const resetBytesMin: number = 1 + connectionIdBytes + resetTokenBytes;

export class Resets {
  readonly #cryptography: Cryptography;
  readonly #random: (bytes: number) => Uint8Array;
  readonly #secret: Uint8Array;

  /** Tokens derive from the private key, so they are the same after a restart. */
  constructor(cryptography: Cryptography, random: (bytes: number) => Uint8Array, privateKey: Uint8Array) {
    this.#cryptography = cryptography;
    this.#random = random;
    this.#secret = cryptography.hmacSha256(privateKey, new TextEncoder().encode("carillon udp reset"));
  }

  /** The token of the connection to which this node has given this id. */
  token(connectionId: Uint8Array): Uint8Array {
    return this.#cryptography.hmacSha256(this.#secret, connectionId).slice(0, resetTokenBytes);
  }

  /**
   * The reset for a packet with an unknown connection id; null if the packet is too short. It is shorter than
   * the packet, which prevents reset loops.
   */
  answer(packet: Uint8Array, connectionId: Uint8Array): Uint8Array | null {
    const length = Math.min(resetBytesMax, packet.byteLength - 1);
    if (length < resetBytesMin) return null;
    const noise = this.#random(resetBytesMax - resetTokenBytes).slice(0, length - resetTokenBytes);
    noise[0] = noise[0]! & 0x3f | 0x40;
    return joined([noise, this.token(connectionId)]);
  }

  /** Whether the packet is a reset for the connection with this token. */
  ends(packet: Uint8Array, token: Uint8Array): boolean {
    return packet.byteLength >= resetBytesMin &&
      this.#cryptography.sameBytes(packet.subarray(-resetTokenBytes), token);
  }
}
