/**
 * Connected UDP sockets for busy peers, each bound to the main socket's port. They spare the kernel a route
 * lookup per datagram, which halves the cost of a send when caches are cold (docs/design/links.md). Everything
 * else, including what a connected socket rejects, uses the main socket, so losing one is harmless.
 *
 * Only Bun on Linux uses them: `node:dgram` gains nothing, and other systems distribute datagrams differently. The port then
 * needs `SO_REUSEPORT`, which lets another process of the same user bind it. A node detects that by first binding the port
 * exclusively, but two simultaneous starts can both pass. Unless the driver is `udp`, the TCP port then refuses one of them.
 */
import type { Datagram } from "../runtime.ts";

/** An address gets a socket after this many datagrams, which excludes senders that get only a few replies. */
const datagramsBefore = 100;
const addressesMax = 256;
const socketsMax = 64;

export interface ConnectedSocket {
  /**
   * Sends datagrams to the connected address, and returns how many were sent before the first failure. Throws
   * errors that the kernel reports about earlier datagrams.
   */
  send(datagrams: readonly Datagram[]): number;
  close(): void;
}

/** Null if no socket can be connected. */
export type Connect = (host: string, port: number) => Promise<ConnectedSocket | null>;

interface ConnectedPeer {
  readonly host: string;
  readonly port: number;
  /** Null while the socket is being opened. */
  socket: ConnectedSocket | null;
}

export class ConnectedSockets {
  readonly #connect: Connect;
  /** How many datagrams have been sent to an address without a connected socket. */
  readonly #sent = new Map<string, number>();
  /**
   * The oldest first. A search through the list is fast enough: it is short, and making a key
   * from an address costs more.
   */
  #peers: ConnectedPeer[] = [];
  readonly #opening = new Set<Promise<void>>();
  #closed = false;

  constructor(connect: Connect) {
    this.#connect = connect;
  }

  /** Returns how many of these datagrams, all to one address, were sent. The rest must use the main socket. */
  send(datagrams: readonly Datagram[]): number {
    const { host, port } = datagrams[0]!;
    const peer = this.#peers.find((peer) => peer.port === port && peer.host === host);
    if (peer === undefined) this.#count(host, port, datagrams.length);
    if (peer === undefined || peer.socket === null) return 0;
    try {
      return peer.socket.send(datagrams);
    } catch {
      // For example, this machine has a new address.
      this.#drop(peer);
      return 0;
    }
  }

  /** Resolves when no connected socket holds the port. */
  async close(): Promise<void> {
    this.#closed = true;
    for (const peer of this.#peers) this.#drop(peer);
    await Promise.all(this.#opening);
  }

  #count(host: string, port: number, datagrams: number): void {
    const key = `${host} ${port}`;
    const sent = (this.#sent.get(key) ?? 0) + datagrams;
    if (sent < datagramsBefore) {
      // Nothing is lost with the old counts: a peer that gets many datagrams soon reaches the limit again.
      if (this.#sent.size >= addressesMax) this.#sent.clear();
      this.#sent.set(key, sent);
      return;
    }
    this.#sent.delete(key);
    if (this.#closed) return;
    // The oldest socket is closed. If its peer is still there, it soon gets another.
    if (this.#peers.length === socketsMax) this.#drop(this.#peers[0]!);
    const opening = this.#open({ host, port, socket: null }).finally(() => this.#opening.delete(opening));
    this.#opening.add(opening);
  }

  async #open(peer: ConnectedPeer): Promise<void> {
    this.#peers.push(peer);
    const socket = await this.#connect(peer.host, peer.port).catch(() => null);
    if (socket === null) this.#drop(peer);
    else if (this.#peers.includes(peer)) peer.socket = socket;
    else socket.close();
  }

  #drop(peer: ConnectedPeer): void {
    this.#peers = this.#peers.filter((other) => other !== peer);
    peer.socket?.close();
  }
}
