/**
 * The UDP driver: one socket for all peers, one connection per peer, and one stream per lane. Everything sent
 * to a peer in one tick leaves in one batch.
 */
import { assert } from "../../../../core/assert.ts";
import type { Envelope } from "../../../../core/effects.ts";
import type { Millis, NodeId } from "../../../../core/ids.ts";
import type { Message } from "../../../../core/message.ts";
import { isPartial } from "../../../../core/topology.ts";
import type { Datagram, DatagramSocket } from "../../../runtime.ts";
import { free } from "../../../runtime/free.ts";
import { Backoff } from "../backoff.ts";
import { type Channel, channelLane } from "../channel.ts";
import { DelayLine } from "../delay_line.ts";
import { frameBytesMax, frameHeaderBytes, FrameWriter } from "../frames.ts";
import {
  type Driver,
  laneOf,
  lanesOf,
  type LinkCounts,
  type LinkEvents,
  type LinkOptions,
  type PeerStats,
} from "../link.ts";
import { randomBytes } from "../keys/node_key.ts";
import { Notices } from "../notices.ts";
import { parted } from "./address.ts";
import { UdpChannel } from "./channel.ts";
import type { Connection } from "./connection.ts";
import { Endpoint } from "./endpoint.ts";
import type { ConnectionListener } from "./connection_table.ts";
import { Incoming } from "./incoming.ts";
import { basePacketBytes } from "./mtu.ts";
import { handshakeFlag } from "./packet.ts";
import { UdpPeer } from "./peer.ts";
import type { PathMonitor } from "./path_monitor.ts";
import { asUnreliable, RepeatedDatagrams } from "./unreliable.ts";

const checkMs = 250;
const checkGraceMs = 250;

export interface UdpLinkOptions extends LinkOptions {
  /** The maximum back-off between connection attempts; default one second. */
  readonly retryMsMax?: Millis;
  /** A connection to the peer has opened or closed. */
  readonly onChange?: (peer: NodeId) => void;
}

/** Listens; peers are added with `open`. Throws if the socket cannot be bound. */
export async function openUdpLink(options: UdpLinkOptions, events: LinkEvents): Promise<UdpLink> {
  let link: UdpLink | null = null;
  const socket = await options.runtime.openDatagrams(options.listen, {
    onDatagram: (datagram) => link?.receive(datagram),
    // A socket error loses datagrams at most, which loss detection handles.
    onError: nothing,
  });
  return link = new UdpLink(options, events, socket);
}

export class UdpLink implements Driver {
  readonly #options: UdpLinkOptions;
  readonly #events: LinkEvents;
  readonly #socket: DatagramSocket;
  readonly #notices: Notices;
  readonly #lanes: ReturnType<typeof lanesOf>;
  readonly #endpoint: Endpoint;
  readonly #frames = new FrameWriter();
  readonly #peers = new Map<NodeId, UdpPeer>();
  /** One for each current connection. */
  readonly #channels = new Map<NodeId, UdpChannel>();
  readonly #repeats: RepeatedDatagrams;
  /** Simulated latency, by destination address. */
  readonly #far = new Map<string, DelayLine<Datagram>>();
  readonly #ignoreKeys: () => void;
  /** Peers that have something to send. */
  readonly #ready = new Set<UdpPeer>();
  #flushing = false;
  #pumping = false;
  /** `#pumpSoon` has been called since the last `#pump`. */
  #hasReceived = false;
  #closed = false;
  #alarmAt: Millis = Infinity;
  #cancelAlarm: () => void = nothing;
  #cancelCheck: () => void = nothing;

  constructor(options: UdpLinkOptions, events: LinkEvents, socket: DatagramSocket) {
    const { runtime, identity, topology } = options;
    this.#options = options;
    this.#events = events;
    this.#socket = socket;
    this.#notices = new Notices(runtime.clock, events);
    this.#lanes = lanesOf(topology);
    this.#repeats = new RepeatedDatagrams(runtime.clock);
    this.#endpoint = new Endpoint({
      identity,
      clusterId: options.clusterId,
      cryptography: runtime.cryptography,
      random: (bytes) => randomBytes(bytes, runtime.entropy),
      now: () => runtime.clock.now().mono,
      wall: () => runtime.clock.now().wall,
      datagramBytesMax: Math.min(socket.datagramBytesMax, options.mtuBytesMax ?? Infinity),
      // A probe that is too long for a routed path would be fragmented and arrive, so only the operator can allow more.
      packetBytesMax: ({ host }) => socket.localDatagramBytes(host) ?? options.mtuBytesMax ?? basePacketBytes,
      ...(options.trace === undefined ? {} : { trace: options.trace }),
      events: {
        onConnected: (peer, connection) => this.#opened(peer, connection),
        onClosed: (peer, reason) => this.#broken(peer, reason),
        onHandshake: (peer, clusterId) => events.onHandshake?.(peer, clusterId),
        onRemoved: (peer) => this.#notices.later(() => events.onRemoved?.(peer)),
        onStale: (peer) => this.#notices.later(() => events.onStale?.(peer)),
        onNotice: (sentence) => this.#notices.once(sentence),
      },
    });
    // The endpoint has already closed the connections whose keys are no longer listed. Their CLOSE packets
    // must still be sent.
    this.#ignoreKeys = identity.roster.onChange(() => this.#pumpSoon());
    this.#checkLater();
    if (isPartial(topology)) void this.#expectPeers();
  }

  get address(): string {
    const { host, port } = this.#socket;
    return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
  }

  open(peer: NodeId, address: string): void {
    const { identity, topology, runtime, retryMsMax } = this.#options;
    assert(peer !== identity.self, `Cannot link node ${peer} to itself`);
    const existing = this.#peers.get(peer);
    if (this.#closed || existing?.address === address) return;
    existing?.close();
    const opened = new UdpPeer({
      peer,
      name: topology.nodes.find(({ id }) => id === peer)?.name ?? String(peer),
      address,
      clock: runtime.clock,
      laneBytes: this.#options.laneBytes,
      backoff: new Backoff(() => runtime.entropy(), retryMsMax),
      resolve: (host, attempt) => runtime.resolve(host, attempt),
      connect: (to) => {
        this.#simulateLatency(peer, to);
        this.#endpoint.connect(peer, to, this.#now());
        this.#pumpSoon();
      },
      disconnect: () => this.#endpoint.disconnect(peer),
      onReady: () => this.#flushSoon(opened),
      onUnreachable: () => this.#notices.later(() => this.#events.onUnreachable(peer)),
      onNotice: (sentence) => this.#notices.tell(sentence),
    });
    this.#peers.set(peer, opened);
    const connection = this.#endpoint.connectionOf(peer);
    if (connection === null) return;
    this.#simulateLatency(peer, connection.address);
    opened.opened(connection);
  }

  forget(peer: NodeId): void {
    this.#peers.get(peer)?.close();
    this.#peers.delete(peer);
    this.#endpoint.disconnect(peer);
    this.#pumpSoon();
  }

  send({ to, message }: Envelope): void {
    const frame = this.#frames.write(message);
    if (frame.byteLength > frameBytesMax) {
      for (const receiver of to) this.#peers.get(receiver)?.drop();
      this.#notices.once(
        `Cannot send a ${message.kind} of ${frame.byteLength} bytes: frames have at most ${frameBytesMax}`,
      );
      return;
    }
    for (const receiver of to) {
      const peer = this.#peers.get(receiver);
      if (peer !== undefined && !this.#sendUnreliable(peer, message, frame)) {
        peer.send(laneOf(message), frame);
      }
    }
  }

  roomBytes(peer: NodeId): number {
    return this.#peers.get(peer)?.connection?.roomBytes ?? Infinity;
  }

  carries(peer: NodeId): boolean {
    return this.openSince(peer) !== null;
  }

  channelTo(peer: NodeId): Channel | null {
    const channel = this.#channels.get(peer);
    return channel?.isOpen && this.carries(peer) ? channel : null;
  }

  openChannel(peer: NodeId): Promise<Channel | null> {
    return Promise.resolve(this.carries(peer) ? this.#channels.get(peer)?.open() ?? null : null);
  }

  /** Null if there is no connection to the peer, or the peer does not respond on it. */
  openSince(peer: NodeId): Millis | null {
    return this.#peers.get(peer)?.openSince ?? null;
  }

  /** Measurements of the path to the peer; null while there is no connection. */
  monitor(peer: NodeId): PathMonitor | null {
    return this.#peers.get(peer)?.monitor ?? null;
  }

  /** Why there is no working connection to the peer; empty while there is one or none has failed. */
  failure(peer: NodeId): string {
    return this.#peers.get(peer)?.failure ?? "";
  }

  stats(): readonly PeerStats[] {
    return [...this.#peers.values()].map((peer) => peer.stats());
  }

  counts(): LinkCounts {
    return this.#endpoint.counts();
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#notices.close();
    this.#ignoreKeys();
    this.#cancelAlarm();
    this.#cancelCheck();
    this.#repeats.close();
    for (const peer of this.#peers.values()) peer.close();
    for (const peer of this.#channels.keys()) this.#endChannel(peer);
    this.#endpoint.close();
    for (const distance of this.#far.values()) distance.clear();
    this.#far.clear();
    this.#dispatch();
    await this.#socket.close();
  }

  receive(datagram: Datagram): void {
    if (this.#closed) return;
    this.#endpoint.receive(datagram, this.#now());
    // Parts of a handshake message are retained. Of a packet, only the decrypted copy is.
    if (((datagram.bytes[0] ?? 0) & handshakeFlag) === 0) free(datagram.bytes);
    this.#pumpSoon();
  }

  /**
   * With links on demand, this node may never dial a peer that has a connection to its previous incarnation. Without a
   * reset, that peer would wait for the idle timeout. Names are resolved one at a time, so as not to delay dialling.
   */
  async #expectPeers(): Promise<void> {
    const { topology, identity, runtime } = this.#options;
    for (const { id, link } of topology.nodes) {
      if (this.#closed || id === identity.self || link === "") continue;
      const { host, port } = parted(link);
      const found = await runtime.resolve(host);
      if (found !== null) this.#endpoint.expect(id, { host: found, port });
    }
  }

  #opened(peer: NodeId, connection: Connection): ConnectionListener {
    const incoming = new Incoming(this.#lanes, {
      onMessage: (message, bytes) => {
        if (this.#closed) return;
        this.#peers.get(peer)?.received(bytes);
        this.#events.onMessage(peer, message);
      },
      onMalformed: (reason) => {
        this.#notices.once(`Cannot decode a message from node ${peer}: ${reason}`);
        this.#endpoint.disconnect(peer);
      },
    });
    this.#endChannel(peer);
    const { onChannel } = this.#events;
    const channel = onChannel &&
      new UdpChannel(connection, (opened) => onChannel(opened, peer), () => this.#pumpSoon());
    if (channel !== undefined) this.#channels.set(peer, channel);
    this.#notices.forget();
    this.#peers.get(peer)?.opened(connection);
    this.#options.onChange?.(peer);
    this.#pumpSoon();
    return {
      onStream: (lane, bytes) =>
        lane === channelLane && channel !== undefined ? channel.receive(bytes) : incoming.stream(lane, bytes),
      onDatagram: (bytes) => incoming.datagram(bytes),
      onWritable: (lane) => {
        if (lane === channelLane) return channel?.drained();
        const to = this.#peers.get(peer);
        // Another connection may have replaced this one.
        if (to?.connection === connection) to.writable(lane);
      },
    };
  }

  #endChannel(peer: NodeId): void {
    this.#channels.get(peer)?.end();
    this.#channels.delete(peer);
  }

  #broken(peer: NodeId, reason: string): void {
    if (this.#endpoint.connectionOf(peer) === null) this.#endChannel(peer);
    this.#peers.get(peer)?.broken(reason);
    this.#options.onChange?.(peer);
  }

  /** Sends the message as a datagram if only the newest of its kind matters. False: it must use its lane. */
  #sendUnreliable(peer: UdpPeer, message: Message, frame: Uint8Array): boolean {
    const unreliable = asUnreliable(message, peer.monitor);
    if (unreliable === null || peer.connection === null) return false;
    const bytes = frame.subarray(frameHeaderBytes);
    const now = this.#now();
    if (!peer.sendDatagram(bytes, unreliable.key, now + unreliable.ttlMs)) return false;
    if (peer.isLossy) {
      this.#repeats.add(
        `${peer.address} ${unreliable.key}`,
        () => void peer.sendDatagram(bytes, unreliable.key, now + unreliable.ttlMs),
      );
    }
    return true;
  }

  /** Sends at the end of the current tick, so that all of the tick's messages leave in one batch. */
  #flushSoon(peer: UdpPeer): void {
    this.#ready.add(peer);
    if (this.#flushing) return;
    this.#flushing = true;
    queueMicrotask(() => this.#pump());
  }

  /**
   * Sends after all pending datagrams are read and the host has processed them, so that ACKs share packets
   * with its responses.
   */
  #pumpSoon(): void {
    this.#hasReceived = true;
    if (this.#pumping) return;
    this.#pumping = true;
    this.#options.runtime.clock.soon(() => {
      this.#pumping = false;
      // If the host has responded meanwhile, everything was sent with its response.
      if (this.#hasReceived) this.#pump();
    });
  }

  #pump(): void {
    this.#flushing = false;
    this.#hasReceived = false;
    if (this.#closed) return;
    for (const peer of this.#ready) peer.flush();
    this.#ready.clear();
    this.#dispatch();
    this.#arm();
  }

  /** Sends one batch per peer, so that one peer's packets are in flight before the next peer's are sealed. */
  #dispatch(): void {
    const now = this.#now();
    let batch: Datagram[] = [];
    for (let next = this.#endpoint.take(now); next !== null; next = this.#endpoint.take(now)) {
      const distance = this.#far.size === 0 ? undefined : this.#far.get(`${next.host} ${next.port}`);
      if (distance !== undefined) {
        distance.push(next);
        continue;
      }
      if (batch.length > 0 && (batch[0]!.port !== next.port || batch[0]!.host !== next.host)) {
        this.#socket.send(batch);
        batch = [];
      }
      batch.push(next);
    }
    if (batch.length > 0) this.#socket.send(batch);
  }

  /**
   * Sets one alarm for all connections. It is set before the old one is cancelled, so the clock can keep its
   * timer.
   */
  #arm(): void {
    const at = this.#endpoint.wakeAt;
    if (at === this.#alarmAt) return;
    const cancel = this.#cancelAlarm;
    this.#alarmAt = at;
    this.#cancelAlarm = this.#options.runtime.clock.wakeAt(at, () => {
      this.#alarmAt = Infinity;
      const now = this.#now();
      // Usually the pending data has already been sent in another packet.
      if (this.#endpoint.wakeAt > now) return this.#arm();
      this.#endpoint.wake(now);
      this.#pump();
    });
    cancel();
  }

  #checkLater(): void {
    this.#cancelCheck = this.#options.runtime.clock.wakeAt(this.#now() + checkMs, () => {
      for (const [id, peer] of this.#peers) if (peer.check()) this.#options.onChange?.(id);
      this.#checkLater();
    }, checkGraceMs);
  }

  #simulateLatency(peer: NodeId, { host, port }: { readonly host: string; readonly port: number }): void {
    const delayMs = this.#options.delayMs?.(peer) ?? 0;
    const key = `${host} ${port}`;
    if (delayMs === 0 || this.#far.has(key)) return;
    this.#far.set(
      key,
      new DelayLine(this.#options.runtime.clock, delayMs, (datagrams) => this.#socket.send(datagrams)),
    );
  }

  #now(): Millis {
    return this.#options.runtime.clock.now().mono;
  }
}

function nothing(): void {}
