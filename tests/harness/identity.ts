/**
 * Keys of nodes in tests. They follow from the node's number, so that every process and every run knows all
 * of them.
 */
import type { NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import { type Identity, Roster } from "../../edge/network/link/keys/identity.ts";
import type { KeyPair } from "../../edge/network/link/keys/key.ts";
import type { Cryptography } from "../../edge/runtime.ts";

export function testKey(cryptography: Cryptography, number: number): KeyPair {
  const privateKey = new Uint8Array(32).fill(number);
  privateKey[1]! ^= number >> 8;
  return { privateKey, publicKey: cryptography.publicKey(privateKey) };
}

/** The identity of one node in a cluster where every node has the key that follows from its number. */
export function testIdentity(cryptography: Cryptography, topology: Topology, self: NodeId): Identity {
  const { cluster, nodes } = topology;
  const roster = new Roster(new Map(nodes.map(({ id }) => [id, [testKey(cryptography, id).publicKey]])));
  return { self, cluster, roster, keys: [testKey(cryptography, self)] };
}
