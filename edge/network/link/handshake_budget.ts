/**
 * Limits the key agreements of senders whose address is proved, by TCP or by a cookie. No address or subnet can use
 * up the whole budget, and the address from which a peer last authenticated has one of its own.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { Bucket, Buckets, type Rate } from "./bucket.ts";

const sourcesMax = 1_024;

export class HandshakeBudget {
  readonly #total: Bucket;
  readonly #perSubnet: Buckets<string>;
  readonly #perHost: Buckets<string>;
  readonly #perPeerHost: Buckets<string>;
  readonly #peerHosts = new Map<NodeId, string>();

  constructor(rate: Rate) {
    const share = (part: number): Buckets<string> =>
      new Buckets({ perSecond: rate.perSecond * part, burst: rate.burst * part }, sourcesMax);
    this.#total = new Bucket(rate);
    this.#perSubnet = share(1 / 2);
    this.#perHost = share(1 / 4);
    this.#perPeerHost = share(1);
  }

  take(host: string, now: Millis): boolean {
    for (const known of this.#peerHosts.values()) {
      if (known === host) return this.#perPeerHost.take(host, now);
    }
    // The narrowest first, so that a refused sender costs its neighbours nothing.
    return this.#perHost.take(host, now) && this.#perSubnet.take(subnet(host), now) && this.#total.take(now);
  }

  /** Call when a peer has proved its key from this address. */
  reserve(peer: NodeId, host: string): void {
    this.#peerHosts.set(peer, host);
  }
}

/** Addresses that probably have one owner: the /24 of an IPv4 address, the /64 of an IPv6 address. */
export function subnet(host: string): string {
  // A socket for both families reports IPv4 addresses as ::ffff:1.2.3.4.
  if (/^(::ffff:)?[^:]*$/i.test(host)) return host.slice(0, host.lastIndexOf("."));
  const [before = "", after] = host.split("%")[0]!.split("::");
  const groups = before === "" ? [] : before.split(":");
  if (after !== undefined) {
    const last = after === "" ? [] : after.split(":");
    while (groups.length + last.length < 8) groups.push("0");
    groups.push(...last);
  }
  return groups.slice(0, 4).map((group) => parseInt(group, 16).toString(16)).join(":");
}
