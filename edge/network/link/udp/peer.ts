/**
 * One peer over UDP: its lane queues, its current connection, and reconnection. Frames lost with a connection
 * are not resent here: the protocol retransmits what it needs.
 */
import type { Millis, NodeId } from "../../../../core/ids.ts";
import type { Clock } from "../../../runtime.ts";
import type { Backoff } from "../backoff.ts";
import type { Lane, PeerStats, UdpPath } from "../link.ts";
import { Queue, queueBytesMaxOf } from "../queue.ts";
import { Reachability } from "../reachability.ts";
import { type Address, parted } from "./address.ts";
import type { Connection, ConnectionStats } from "./connection.ts";
import { PathMonitor } from "./path_monitor.ts";
import { isWorthRepeating } from "./unreliable.ts";

/** The connection timeout; well above any terrestrial RTT. */
const responseTimeoutMs = 3_000;

export interface UdpPeerOptions {
  readonly peer: NodeId;
  /** The peer's name in notices. */
  readonly name: string;
  /** `host:port`; the host may be a name. */
  readonly address: string;
  readonly clock: Clock;
  readonly backoff: Backoff;
  readonly laneBytes?: number | undefined;
  resolve(host: string, attempt: number): Promise<string | null>;
  /** Starts a handshake. The driver calls `opened` or `broken` when it ends. */
  connect(to: Address): void;
  disconnect(): void;
  /** There is something to send. */
  onReady(): void;
  onUnreachable(): void;
  onNotice(sentence: string): void;
}

interface WaitingFrames {
  readonly lane: Lane;
  readonly queue: Queue;
  /** The connection applies backpressure to this lane. */
  full: boolean;
}

export class UdpPeer {
  readonly address: string;
  readonly #options: UdpPeerOptions;
  readonly #reachability: Reachability;
  readonly #lanes = new Map<Lane, WaitingFrames>();
  /** Lanes that have frames to send and are not full. */
  readonly #ready = new Set<WaitingFrames>();
  readonly #counts = { sent: 0, sentBytes: 0, dropped: 0, reconnects: 0 };
  #received = 0;
  #receivedBytes = 0;

  #state: "waiting" | "connecting" | "open" | "closed" = "connecting";
  #connection: Connection | null = null;
  #monitor: PathMonitor | null = null;
  #openSince: Millis | null = null;
  #failure = "";
  /** Since the last connection. */
  #attempts = 0;
  #cancelAlarm: () => void = () => {};

  constructor(options: UdpPeerOptions) {
    this.#options = options;
    this.address = options.address;
    this.#reachability = new Reachability(
      `node ${options.name} at ${options.address} over UDP`,
      (sentence) => options.onNotice(sentence),
    );
    this.#connect();
  }

  /** The current connection; null while there is none. */
  get connection(): Connection | null {
    return this.#connection;
  }

  /** Since when the connection has worked; also null while the peer does not respond on it. */
  get openSince(): Millis | null {
    return this.#monitor?.silent ? null : this.#openSince;
  }

  /** Why there is no connection, or none that works; empty while nothing has failed. */
  get failure(): string {
    return this.#failure;
  }

  /** Measurements of the current connection; null while there is none. */
  get monitor(): PathMonitor | null {
    return this.#monitor;
  }

  /** Whether small and urgent messages should be sent twice. */
  get isLossy(): boolean {
    return this.#monitor !== null && isWorthRepeating(this.#monitor);
  }

  send(lane: Lane, frame: Uint8Array): void {
    if (this.#state === "waiting" || this.#state === "closed") return this.drop();
    const waiting = this.#lane(lane);
    if (!waiting.queue.push(frame)) return this.drop();
    if (this.#state !== "open" || waiting.full) return;
    this.#ready.add(waiting);
    this.#options.onReady();
  }

  /**
   * Queues a datagram, replacing an unsent one with the same key. It may be lost or reordered. False: the
   * message must use a lane.
   */
  sendDatagram(bytes: Uint8Array, key: string, expiresAt: Millis): boolean {
    if (this.#connection === null || !this.#connection.datagram(bytes, { key, expiresAt })) return false;
    this.#counts.sent++;
    this.#counts.sentBytes += bytes.byteLength;
    this.#options.onReady();
    return true;
  }

  drop(): void {
    this.#counts.dropped++;
  }

  received(bytes: number): void {
    this.#received++;
    this.#receivedBytes += bytes;
  }

  /** Writes queued frames to the connection until it applies backpressure. */
  flush(): void {
    for (const waiting of this.#ready) {
      while (!waiting.full) {
        const next = waiting.queue.take();
        if (next === null) break;
        this.#counts.sent += next.frames;
        this.#counts.sentBytes += next.bytes.byteLength;
        waiting.full = !this.#connection!.write(waiting.lane, next.bytes);
      }
    }
    this.#ready.clear();
  }

  writable(lane: Lane): void {
    const waiting = this.#lanes.get(lane);
    if (waiting === undefined || !waiting.full) return;
    waiting.full = false;
    this.#ready.add(waiting);
    this.#options.onReady();
  }

  /** Call a few times a second. True if the peer has stopped or resumed responding. */
  check(): boolean {
    if (this.#monitor === null) return false;
    const wasSilent = this.#monitor.silent;
    this.#monitor.sample(this.#connection!.stats(), this.#now());
    this.#connection!.setRedundancy(this.isLossy);
    if (this.#monitor.silent === wasSilent) return false;
    if (wasSilent) {
      this.#openSince = this.#now();
      this.#failure = "";
    } else {
      this.#failure = "it no longer responds";
      this.#options.onUnreachable();
    }
    return true;
  }

  /** A new connection, initiated by either node, replaces the previous one. */
  opened(connection: Connection): void {
    if (this.#state === "closed") return;
    // A simultaneous open may create two connections, one of which closes. Only a later replacement counts as
    // a reconnect.
    if (this.#openSince !== null && this.#now() - this.#openSince >= responseTimeoutMs) {
      this.#counts.reconnects++;
    }
    this.#cancelAlarm();
    this.#state = "open";
    this.#connection = connection;
    this.#monitor = new PathMonitor(this.#now());
    this.#openSince = this.#now();
    this.#failure = "";
    this.#attempts = 0;
    this.#reachability.works();
    for (const waiting of this.#lanes.values()) {
      waiting.full = false;
      this.#ready.add(waiting);
    }
    this.#options.onReady();
  }

  broken(reason: string): void {
    if (this.#state === "waiting" || this.#state === "closed") return;
    const wasOpen = this.#state === "open";
    const wasSilent = this.#monitor?.silent ?? false;
    const lastedMs = this.#openSince === null ? 0 : this.#now() - this.#openSince;
    this.#end();
    this.#state = "waiting";
    this.#failure = reason;
    this.#reachability.fails(reason, this.#now());
    this.#cancelAlarm = this.#options.clock.wakeAt(
      this.#now() + this.#options.backoff.waitMs(lastedMs),
      () => this.#connect(),
    );
    if (!wasOpen) return;
    this.#counts.reconnects++;
    if (!wasSilent) this.#options.onUnreachable();
  }

  close(): void {
    this.#end();
    this.#state = "closed";
    this.#options.disconnect();
  }

  stats(): PeerStats {
    const stats = this.#connection?.stats() ?? null;
    let queuedBytes = 0;
    for (const { queue } of this.#lanes.values()) queuedBytes += queue.bytes;
    return {
      peer: this.#options.peer,
      driver: "udp",
      reason: "as configured",
      rttMs: this.#monitor?.rttMs ?? null,
      lossRatio: this.#monitor?.lossRatio ?? null,
      mtuBytes: stats?.mtuBytes ?? null,
      congestionWindowBytes: stats?.windowBytes ?? null,
      retransmitted: stats?.retransmittedPackets ?? null,
      lost: stats?.lostPackets ?? null,
      ...this.#counts,
      received: this.#received,
      receivedBytes: this.#receivedBytes,
      queuedBytes,
      connectedSince: this.openSince,
      udp: this.#path(stats),
    };
  }

  #path(stats: ConnectionStats | null): UdpPath {
    const state = this.openSince !== null ? "open" : this.#failure === "" ? "trying" : "failing";
    const failing = state === "failing";
    return {
      state,
      failure: failing ? this.#failure : null,
      failingSince: failing ? this.#reachability.failingSince ?? this.#monitor?.lastSeenAt ?? null : null,
      passedBytes: stats?.mtuBytes ?? null,
      stuckBytes: stats?.stuckBytes ?? null,
    };
  }

  /**
   * Resolves the name on each attempt: a peer that does not respond may have moved, or have other addresses.
   */
  #connect(): void {
    this.#state = "connecting";
    this.#cancelAlarm = this.#options.clock.wakeAt(this.#now() + responseTimeoutMs, () => {
      this.broken("it does not respond");
      this.#options.disconnect();
    });
    const { host, port } = parted(this.address);
    void this.#options.resolve(host, this.#attempts++).then((found) => {
      if (this.#state !== "connecting") return;
      if (found === null) this.broken(`no host "${host}" is known`);
      else this.#options.connect({ host: found, port });
    });
  }

  /** Discards the connection and the frames queued for it. */
  #end(): void {
    this.#cancelAlarm();
    this.#connection = null;
    this.#monitor = null;
    this.#openSince = null;
    this.#ready.clear();
    for (const waiting of this.#lanes.values()) {
      this.#counts.dropped += waiting.queue.clear();
      waiting.full = false;
    }
  }

  #lane(lane: Lane): WaitingFrames {
    const existing = this.#lanes.get(lane);
    if (existing !== undefined) return existing;
    const opened: WaitingFrames = {
      lane,
      queue: new Queue(queueBytesMaxOf(lane, this.#options.laneBytes)),
      full: false,
    };
    this.#lanes.set(lane, opened);
    return opened;
  }

  #now(): Millis {
    return this.#options.clock.now().mono;
  }
}
