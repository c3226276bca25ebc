/**
 * The addresses of listed peers that are configured, or that this incarnation has authenticated. Stateless resets go
 * only to these, so a port scan cannot discover the node.
 */
import type { NodeId } from "../../../../core/ids.ts";
import type { Roster } from "../keys/identity.ts";
import { type Address, sameAddress } from "./address.ts";

/** Addresses kept per peer: what its name resolves to, and later NAT bindings. */
const perPeerMax = 4;

export class KnownAddresses {
  readonly #roster: Roster;
  readonly #addresses = new Map<NodeId, readonly Address[]>();

  constructor(roster: Roster) {
    this.#roster = roster;
  }

  note(peer: NodeId, address: Address): void {
    const others = (this.#addresses.get(peer) ?? []).filter((other) => !sameAddress(other, address));
    this.#addresses.set(peer, [...others, address].slice(-perPeerMax));
  }

  /**
   * Compares the port too, since a node sends from the port that it listens on. Other senders on the peer's
   * host, or behind the same NAT, are unknown.
   */
  knows(address: Address): boolean {
    for (const [peer, places] of this.#addresses) {
      if (places.some((place) => sameAddress(place, address)) && this.#roster.keysOf(peer).length > 0) {
        return true;
      }
    }
    return false;
  }
}
