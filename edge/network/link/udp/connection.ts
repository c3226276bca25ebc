/**
 * An established connection: ordered streams and datagrams over packets that may be lost, duplicated,
 * reordered, corrupted or arrive from a new address. It does no I/O and sets no timer: after each call, call
 * `take` until it returns null, and call `wake` at `wakeAt`. Modelled on QUIC (RFC 9000, 9002, 9221).
 */
import type { Millis } from "../../../../core/ids.ts";
import { DecodeError } from "../../../codec/bytes.ts";
import type { Datagram } from "../../../runtime.ts";
import { Acks, patienceMsMax } from "./acks.ts";
import { Bbr } from "./bbr/bbr.ts";
import type { Congestion } from "./congestion.ts";
import { type DatagramOptions, Datagrams } from "./datagrams.ts";
import { type FrameSink, readFrames } from "./frames.ts";
import { basePacketBytes, Mtu } from "./mtu.ts";
import { Outgoing } from "./outgoing.ts";
import { Pacer } from "./pacer.ts";
import type { Address } from "./address.ts";
import { Paths } from "./paths.ts";
import type { PacketProtection } from "./protection.ts";
import { Recovery, type SentPacket } from "./recovery.ts";
import { patienceOffer, type StreamEvents, Streams } from "./streams.ts";
import type { TraceEvent } from "./trace.ts";
import { Redundancy } from "./redundancy.ts";

/** `take` calls `onWritable`; `receive`, `wake` and `close` call the others. */
export interface ConnectionEvents extends StreamEvents {
  /** The next bytes, in order and without gaps: a view of the packet, which the listener may keep. */
  onStream(stream: number, bytes: Uint8Array): void;
  onDatagram(bytes: Uint8Array): void;
  /** The stream may be written to again. */
  onWritable(stream: number): void;
  /** Called exactly once. `take` may still return a CLOSE packet for the peer. */
  onClosed(reason: string, byPeer: boolean): void;
}

export interface ConnectionOptions {
  readonly role: "initiator" | "responder";
  readonly protection: PacketProtection;
  readonly address: Address;
  /** Whether `address` has been validated. */
  readonly validated: boolean;
  /** The largest packet to probe, in bytes of UDP payload. */
  readonly mtuMax: number;
  /** A lower limit for an address that the peer migrates to; default none. */
  readonly packetBytesMax?: ((to: Address) => number) | undefined;
  /** 32 cryptographically secure random bits. */
  readonly random: () => number;
  readonly now: Millis;
  /** An upper bound of the RTT, measured in the handshake; default unknown. */
  readonly tripMs?: Millis;
  readonly events: ConnectionEvents;
  /** Makes the congestion control for a path, given the size of its packets; default BBR. */
  readonly congestion?: (packetBytes: number) => Congestion;
  readonly trace?: ((event: TraceEvent) => void) | undefined;
}

export interface ConnectionStats {
  readonly rttMs: Millis;
  /** Infinity before the first sample. */
  readonly rttMinMs: Millis;
  /** The share of sent packets that were lost. */
  readonly lossRate: number;
  readonly lostPackets: number;
  /** Packets whose content has been or will be retransmitted. */
  readonly retransmittedPackets: number;
  readonly retransmittedBytes: number;
  /** The peer's lost packets whose content was rebuilt from parity. */
  readonly repairedPackets: number;
  readonly mtuBytes: number;
  /** The smallest packet found to exceed the path MTU; null if there is none. */
  readonly stuckBytes: number | null;
  readonly windowBytes: number;
  /** Of congestion control. */
  readonly phase: string;
  readonly inFlightBytes: number;
  /** Bytes written to streams that the peer has not acknowledged. */
  readonly queuedBytes: number;
  readonly sentPackets: number;
  readonly sentBytes: number;
  readonly receivedPackets: number;
  readonly receivedBytes: number;
  readonly droppedDatagrams: number;
  readonly probeTimeouts: number;
}

/** The idle timeout. A keep-alive PING is sent well before it. */
export const idleMs = 10_000;
export const keepAliveMs = 2_500;
/**
 * A peer that has sent nothing after this many probes and this much time probably ignores our packets,
 * because their source address differs from that of our INIT.
 */
const unackedProbesMax = 4;
const unackedMsMin = 1_000;
const failuresMax = 1_000_000;
/** A CLOSE may be lost, so it is repeated in response to this many further packets. */
const closeResponsesMax = 3;

export class Connection {
  readonly #protection: PacketProtection;
  readonly #events: ConnectionEvents;
  readonly #trace: ((event: TraceEvent) => void) | undefined;
  readonly #congestion: (packetBytes: number) => Congestion;
  readonly #acks: Acks = new Acks();
  readonly #recovery: Recovery;
  readonly #streams: Streams;
  readonly #datagrams: Datagrams = new Datagrams();
  readonly #redundancy: Redundancy = new Redundancy();
  readonly #mtu: Mtu;
  readonly #packetBytesMax: (to: Address) => number;
  readonly #paths: Paths;
  readonly #outgoing: Outgoing;
  readonly #sink: FrameSink;
  #closed: string | null = null;
  /**
   * While nothing is queued, the next timer; otherwise null. The endpoint asks all its connections for each packet that
   * it sends, and most are idle.
   */
  #idleUntil: Millis | null = null;
  #closesOwed = 0;
  #closesLeft = closeResponsesMax;
  #receivedAt: Millis;
  #receivedPackets = 0;
  #retransmittedPackets = 0;
  #receivedBytes = 0;
  /** The next five fields describe the packet that is being read. */
  #now: Millis;
  #from: Address;
  #refused = false;
  #hurried = false;
  #patienceMs: Millis = 0;

  constructor(options: ConnectionOptions) {
    const {
      protection,
      events,
      trace,
      random,
      now,
      congestion = (packetBytes) => new Bbr(packetBytes, random),
    } = options;
    this.#protection = protection;
    this.#events = events;
    this.#trace = trace;
    this.#now = now;
    this.#receivedAt = now;
    this.#from = options.address;
    this.#streams = new Streams(events);
    this.#mtu = new Mtu(options.mtuMax, now);
    const { mtuMax, packetBytesMax } = options;
    this.#packetBytesMax = (to) => Math.min(mtuMax, packetBytesMax?.(to) ?? Infinity);
    this.#paths = new Paths(options.address, options.validated, random);
    this.#congestion = congestion;
    this.#recovery = new Recovery(congestion(basePacketBytes), {
      onAcked: (packet) => {
        this.#streams.acked(packet.pieces);
        if (packet.ackLargest >= 0) this.#acks.confirmed(packet.ackLargest);
        if (packet.probeBytes === 0) this.#mtu.acked(packet.bytes, packet.number);
        else this.#resized(() => this.#mtu.probeAcked(packet.probeBytes, this.#now));
      },
      onLost: (packet) => {
        this.#trace?.({ kind: "packet_lost", at: this.#now, number: packet.number, bytes: packet.bytes });
        this.#retransmit(packet);
        if (packet.probeBytes > 0) this.#mtu.probeLost(packet.probeBytes, this.#now);
        else this.#resized(() => this.#mtu.lost(packet.bytes, packet.number, this.#now));
      },
      onProbe: (packets) => this.#probe(packets),
    });
    if (options.tripMs !== undefined) this.#recovery.rtt.expect(options.tripMs);
    this.#outgoing = new Outgoing(
      {
        protection,
        acks: this.#acks,
        recovery: this.#recovery,
        streams: this.#streams,
        redundancy: this.#redundancy,
        datagrams: this.#datagrams,
        mtu: this.#mtu,
        paths: this.#paths,
        pacer: new Pacer(),
      },
      options.mtuMax,
      random,
      now,
      trace,
    );
    this.#sink = this.#makeSink();
    // The responder sends nothing until a packet proves that we have the keys, and both sides need an RTT
    // sample.
    this.#outgoing.ping = options.role === "initiator";
  }

  get address(): Address {
    return this.#paths.address;
  }

  /** Why the connection has ended; null while it has not. */
  get closed(): string | null {
    return this.#closed;
  }

  get datagramBytesMax(): number {
    return this.#outgoing.datagramBytesMax;
  }

  /** Returns false if the packet failed decryption. It is then counted and ignored. */
  receive(packet: Uint8Array, from: Address, now: Millis): boolean {
    const opened = this.#protection.open(packet);
    if (opened === null) {
      this.#trace?.({ kind: "packet_dropped", at: now, bytes: packet.byteLength });
      if (this.#protection.failures >= failuresMax) {
        this.#end("too many packets failed decryption", false, now);
      }
      return false;
    }
    if (this.#closed !== null) {
      if (this.#closesLeft > 0) {
        this.#closesLeft -= 1;
        this.#closesOwed = 1;
      }
      return true;
    }
    const { packetNumber, payload } = opened;
    this.#now = now;
    this.#receivedAt = now;
    this.#from = from;
    this.#refused = false;
    this.#hurried = false;
    this.#patienceMs = 0;
    this.#receivedPackets += 1;
    this.#receivedBytes += packet.byteLength;
    this.#trace?.({ kind: "packet_received", at: now, number: packetNumber, bytes: packet.byteLength });
    this.#paths.onPacket(from, packet.byteLength, packetNumber > this.#acks.largest, now);
    try {
      const asks = readFrames(payload, this.#sink);
      // A packet whose data could not be buffered is not acknowledged, so the peer retransmits it.
      if (!this.#refused) this.#acks.received(packetNumber, asks, this.#hurried, now, this.#patienceMs);
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      this.#end(`the peer sent a malformed packet: ${error.message}`, false, now);
    }
    this.#idleUntil = null;
    return true;
  }

  /**
   * Returns false above the high-water mark: the caller should pause until `onWritable`. The bytes are sent
   * regardless, and retained without a copy until acknowledged.
   */
  write(stream: number, bytes: Uint8Array): boolean {
    if (this.#closed !== null) return false;
    this.#idleUntil = null;
    return this.#streams.write(stream, bytes);
  }

  /** Enables or disables copies and parity for the control and ordering lanes. */
  setRedundancy(on: boolean): void {
    this.#redundancy.on = on;
  }

  /** False: the datagram does not fit into a packet now, or the queue is full. */
  datagram(bytes: Uint8Array, options: DatagramOptions = {}): boolean {
    if (this.#closed !== null || bytes.byteLength > this.datagramBytesMax) return false;
    this.#idleUntil = null;
    return this.#datagrams.push(bytes, options);
  }

  /** The next packet to send; null if there is none now. */
  take(now: Millis): Datagram | null {
    if (this.#closed === null) return now < (this.#idleUntil ?? now) ? null : this.#takeOpen(now);
    if (this.#closesOwed === 0 || !this.#paths.validated) return null;
    this.#closesOwed = 0;
    return this.#outgoing.close(this.#closed, now);
  }

  #takeOpen(now: Millis): Datagram | null {
    this.#idleUntil = null;
    const packet = this.#outgoing.take(now);
    if (packet === null && !this.#streams.ready && !this.#datagrams.waiting) this.#idleUntil = this.wakeAt;
    return packet;
  }

  get wakeAt(): Millis {
    if (this.#closed !== null) return Infinity;
    if (this.#idleUntil !== null) return this.#idleUntil;
    const idleAt = this.#receivedAt + idleMs;
    if (!this.#paths.validated) return idleAt;
    const probeAt = this.#recovery.rtt.measuredSince === Infinity ? Infinity : this.#mtu.probeAt;
    return Math.min(
      idleAt,
      this.#keepAliveAt,
      this.#recovery.timerAt,
      this.#acks.dueAt,
      this.#redundancy.dueAt,
      this.#redundancy.parity.dueAt,
      this.#outgoing.pacedAt,
      this.#paths.challengeAt,
      probeAt,
    );
  }

  wake(now: Millis): void {
    if (this.#closed !== null) return;
    this.#now = now;
    this.#idleUntil = null;
    if (now >= this.#receivedAt + idleMs) {
      this.#end("no packet arrived for too long", false, now);
      // A CLOSE would probably not arrive.
      this.#closesOwed = 0;
      return;
    }
    if (!this.#paths.validated) return;
    this.#recovery.onTimer(now);
    if (
      this.#receivedPackets === 0 && this.#recovery.probes >= unackedProbesMax &&
      now >= this.#receivedAt + unackedMsMin
    ) {
      return this.#end("the peer does not answer: it may know this node by another address", false, now);
    }
    if (now >= this.#keepAliveAt) this.#outgoing.ping = true;
  }

  close(reason: string): void {
    this.#end(reason, false, this.#now);
  }

  /** See `Link.roomBytes`. */
  get roomBytes(): number {
    const { congestion, inFlightBytes } = this.#recovery;
    if (congestion.phase !== "startup") return Infinity;
    // Bulk lanes do not count: they would fill any window, and give way with each acknowledgement.
    const { unsentBytes, bulkBytes } = this.#streams;
    return congestion.windowBytes - Math.max(0, inFlightBytes + unsentBytes - bulkBytes);
  }

  stats(): ConnectionStats {
    const { rtt, congestion, lostPackets, inFlightBytes, probeTimeouts } = this.#recovery;
    const { packets, bytes } = this.#outgoing;
    return {
      rttMs: rtt.smoothedMs,
      rttMinMs: rtt.minMs,
      lossRate: packets === 0 ? 0 : lostPackets / packets,
      lostPackets,
      retransmittedPackets: this.#retransmittedPackets,
      retransmittedBytes: this.#streams.retransmittedBytes,
      repairedPackets: this.#streams.repairedPieces,
      mtuBytes: this.#mtu.bytes,
      stuckBytes: this.#mtu.stuckBytes,
      windowBytes: congestion.windowBytes,
      phase: congestion.phase,
      inFlightBytes,
      queuedBytes: this.#streams.unackedBytes,
      sentPackets: packets,
      sentBytes: bytes,
      receivedPackets: this.#receivedPackets,
      receivedBytes: this.#receivedBytes,
      droppedDatagrams: this.#datagrams.dropped,
      probeTimeouts,
    };
  }

  get #keepAliveAt(): Millis {
    return Math.max(this.#receivedAt, this.#outgoing.lastElicitingAt) + keepAliveMs;
  }

  #makeSink(): FrameSink {
    return {
      onPing: () => void (this.#hurried = true),
      onAck: (frame) => {
        const broken = this.#recovery.onAck(frame, this.#now);
        if (broken !== null) return this.#end(broken, false, this.#now);
        if (this.#trace === undefined) return;
        const { rtt, congestion, inFlightBytes, probes } = this.#recovery;
        this.#trace({
          kind: "metrics_updated",
          at: this.#now,
          smoothedRttMs: rtt.smoothedMs,
          minRttMs: rtt.minMs,
          windowBytes: congestion.windowBytes,
          pacingBytesPerMs: congestion.pacingBytesPerMs(rtt.smoothedMs),
          phase: congestion.phase,
          inFlightBytes,
          probes,
        });
      },
      onDatagram: (bytes) => {
        if (this.#closed === null) this.#events.onDatagram(bytes);
      },
      onStream: (stream, offset, bytes) => {
        if (this.#closed !== null) return;
        const broken = this.#streams.receive(stream, offset, bytes);
        if (broken === "full") this.#refused = true;
        else if (broken !== null) this.#end(broken, false, this.#now);
      },
      onParity: (stream, offset, spanBytes, bytes) => {
        if (this.#closed !== null) return;
        const broken = this.#streams.receiveParity(stream, offset, spanBytes, bytes);
        if (broken !== null && broken !== "full") this.#end(broken, false, this.#now);
      },
      onStreamWindow: (stream, limit) => {
        if (stream === patienceOffer) this.#patienceMs = Math.min(limit, patienceMsMax);
        else this.#streams.onStreamWindow(stream, limit);
      },
      onConnectionWindow: (limit) => this.#streams.onConnectionWindow(limit),
      onChallenge: (token) => this.#paths.challenged(token, this.#from),
      onResponse: (token) => this.#moved(this.#paths.answered(token)),
      onClose: (reason) => this.#end(reason, true, this.#now),
    };
  }

  /** Path validation has succeeded. Null: the response matches no outstanding challenge. */
  #moved(path: { readonly otherHost: boolean } | null): void {
    if (path === null) return;
    const { host, port } = this.#paths.address;
    this.#trace?.({ kind: "migration_state_updated", at: this.#now, host, port });
    if (!path.otherHost) return this.#recovery.revive(this.#now);
    this.#recovery.moved(this.#congestion(basePacketBytes));
    this.#mtu.moved(this.#packetBytesMax(this.#paths.address), this.#now);
  }

  /** On a probe timeout, retransmits the oldest unacknowledged data. */
  #probe(packets: number): void {
    this.#resized(() => this.#mtu.unanswered(this.#recovery.probes, this.#now));
    this.#outgoing.probes = packets;
    for (const packet of this.#recovery.unanswered()) {
      if (packet.pieces.length === 0 && packet.windows.length === 0) continue;
      this.#retransmit(packet);
      if (--packets === 0) return;
    }
  }

  #retransmit({ pieces, windows }: SentPacket): void {
    if (pieces.length > 0) this.#retransmittedPackets += 1;
    this.#streams.lost(pieces, windows);
  }

  #resized(change: () => unknown): void {
    const before = this.#mtu.bytes;
    change();
    const { bytes } = this.#mtu;
    if (bytes === before) return;
    this.#recovery.congestion.resize(bytes);
    this.#trace?.({ kind: "mtu_updated", at: this.#now, bytes });
  }

  #end(reason: string, byPeer: boolean, now: Millis): void {
    if (this.#closed !== null) return;
    this.#closed = reason;
    this.#closesOwed = byPeer ? 0 : 1;
    if (byPeer) this.#closesLeft = 0;
    this.#trace?.({ kind: "connection_closed", at: now, reason, byPeer });
    this.#events.onClosed(reason, byPeer);
  }
}
