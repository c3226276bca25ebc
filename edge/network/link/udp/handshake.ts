/**
 * The payloads and the result of a handshake. INIT and RESP carry the two messages of Noise IK. The prologue
 * holds what both nodes must already agree on; the encrypted payloads hold their transport parameters.
 */
import type { Micros, Millis, NodeId } from "../../../../core/ids.ts";
import { DecodeError, Reader, Writer } from "../../../codec/bytes.ts";
import type { Cryptography } from "../../../runtime.ts";
import { type Identity, ownKeys } from "../keys/identity.ts";
import { holds } from "../keys/key.ts";
import type { Keys } from "../noise/handshake.ts";
import type { Address } from "./address.ts";
import { connectionIdBytes } from "./keys.ts";
import { initBytes, initOverheadBytes, macBytes, protocolVersion } from "./messages.ts";
import { decodeClusterId, encodeClusterId } from "../../../codec/cluster_id.ts";

export const instanceBytes = 8;
export const resetTokenBytes = 16;
/** An ephemeral key, an encrypted static key, and the payload's tag. */
const noiseOverheadBytes: number = 32 + (32 + 16) + 16;
/**
 * The length to which the payload of an INIT is padded, so that the INIT has exactly `initBytes`. The padding
 * is sealed as well.
 */
const initPayloadBytes: number = initBytes - initOverheadBytes - noiseOverheadBytes;
/** Every node must be able to receive datagrams of this length. */
const datagramBytesMin = 1_200;

/** The transport parameters of one side. */
export interface TransportParameters {
  /** A random number that identifies this incarnation of the node. */
  readonly instance: Uint8Array;
  /** The stateless reset token, with which this side signals that it has lost the connection's state. */
  readonly resetToken: Uint8Array;
  /** The longest datagram it can receive. */
  readonly datagramBytesMax: number;
  /** The id of its cluster, if it has one. */
  readonly clusterId?: string | undefined;
}

export interface InitPayload extends TransportParameters {
  /** Strictly increases for each static key; otherwise the INIT is a replay. */
  readonly timestamp: Micros;
  /**
   * The timestamp of the responder's newest INIT that made a connection; 0 for none. Any later INIT of the
   * responder has crossed this one.
   */
  readonly seen: Micros;
  /** The key for the MAC of the response. */
  readonly responseKey: Uint8Array;
}

export interface ResponsePayload extends TransportParameters {
  readonly connectionId: Uint8Array;
}

/** A handshake that is complete on one side. */
export interface Agreement {
  readonly peer: NodeId;
  /** The static public keys used: this node's and the peer's. */
  readonly own: Uint8Array;
  readonly remote: Uint8Array;
  readonly role: "initiator" | "responder";
  readonly keys: Keys;
  readonly address: Address;
  /** An upper bound of the RTT; Infinity for the responder, which cannot measure it. */
  readonly tripMs: Millis;
  readonly connectionId: Uint8Array;
  readonly peerConnectionId: Uint8Array;
  /** The peer's transport parameters. */
  readonly side: TransportParameters;
  /** From the INIT, whichever side has sent it. */
  readonly timestamp: Micros;
  readonly seen: Micros;
}

/** False once one of the agreement's keys may no longer be used. */
export function hasValidKeys({ peer, role, own, remote }: Agreement, identity: Identity): boolean {
  return identity.roster.nodeOf(remote) === peer &&
    holds(role === "initiator" ? ownKeys(identity) : identity.keys, own);
}

/**
 * `from` and `connectionId` are the initiator's, and INIT carries both in cleartext. If the prologue did not
 * bind them, an on-path attacker who knows the responder's public key could alter them. The responder would
 * accept the altered INIT and reject the real one as a replay.
 */
export function prologue(cluster: string, from: NodeId, to: NodeId, connectionId: Uint8Array): Uint8Array {
  const writer = new Writer(64);
  writer.utf8("carillon udp");
  writer.u8(protocolVersion);
  writer.utf8(cluster);
  writer.u16(from);
  writer.u16(to);
  writer.bytes(connectionId);
  return writer.copy();
}

export function encodeInit(payload: InitPayload): Uint8Array {
  const writer = new Writer(initPayloadBytes);
  writer.u53(payload.timestamp);
  writer.u53(payload.seen);
  writer.bytes(payload.responseKey);
  writeSide(writer, payload);
  writer.skip(initPayloadBytes - writer.length);
  return writer.copy();
}

/** Null if the payload is invalid. Bytes after the known fields are ignored: later versions may use them. */
export function decodeInit(bytes: Uint8Array): InitPayload | null {
  return decoded(bytes, (reader) => {
    const [timestamp, seen, responseKey] = [reader.u53(), reader.u53(), reader.bytes(macBytes)];
    return { timestamp, seen, responseKey, ...readSide(reader) };
  });
}

export function encodeResponse(payload: ResponsePayload): Uint8Array {
  const writer = new Writer(64);
  writer.bytes(payload.connectionId);
  writeSide(writer, payload);
  return writer.copy();
}

export function decodeResponse(bytes: Uint8Array): ResponsePayload | null {
  return decoded(bytes, (reader) => ({ connectionId: reader.bytes(connectionIdBytes), ...readSide(reader) }));
}

/**
 * Whether the connection `next` replaces the current one between the same two nodes. Both nodes decide this
 * independently and must agree, or they would use different connections.
 */
export function replaces(
  self: NodeId,
  next: Agreement,
  current: Agreement,
  { sameBytes }: Cryptography,
): boolean {
  // A peer that has restarted has no state for the current connection.
  if (!sameBytes(next.side.instance, current.side.instance)) return true;
  if (next.role === current.role) return next.timestamp > current.timestamp;
  // The initiator of `next` already knew the current connection, so `next` is newer.
  if (next.seen >= current.timestamp) return true;
  // The two INITs crossed: the connection that the lower node initiated wins.
  return (self < next.peer) === (next.role === "initiator");
}

function writeSide(
  writer: Writer,
  { instance, resetToken, datagramBytesMax, clusterId }: TransportParameters,
): void {
  writer.bytes(instance);
  writer.bytes(resetToken);
  writer.u16(Math.min(datagramBytesMax, 0xffff));
  if (clusterId) writer.bytes(encodeClusterId(clusterId));
}

function readSide(reader: Reader): TransportParameters {
  const [instance, resetToken] = [reader.bytes(instanceBytes), reader.bytes(resetTokenBytes)];
  const datagramBytesMax = Math.max(datagramBytesMin, reader.u16());
  const clusterId = decodeClusterId(reader.bytes(reader.remaining));
  return { instance, resetToken, datagramBytesMax, ...clusterId && { clusterId } };
}

function decoded<Payload>(bytes: Uint8Array, read: (reader: Reader) => Payload): Payload | null {
  try {
    return read(new Reader(bytes));
  } catch (error) {
    if (error instanceof DecodeError) return null;
    throw error;
  }
}
