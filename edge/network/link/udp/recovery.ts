/**
 * Loss detection (RFC 9002). A packet is lost once one sent three later is acknowledged, or once any later
 * one is and 9/8 of an RTT has passed. Both thresholds grow on paths that reorder. Without any ACK, the probe
 * timeout (PTO) elicits one.
 */
import type { Millis } from "../../../../core/ids.ts";
import { ackDelayMsMax, patienceMsMax } from "./acks.ts";
import type { AckFrame } from "./frames.ts";
import { granularityMs, Rtt } from "./rtt.ts";
import type { BurstPlace, Congestion } from "./congestion.ts";
import { Delivery, type Departure } from "./delivery.ts";
import { Reordering } from "./reordering.ts";
import type { Piece } from "./send_stream.ts";

const persistentProbes = 3;
/**
 * Caps the PTO back-off, unless the PTO itself is longer. Probes are cheap at this rate, and a recovered path
 * is detected within half a second.
 */
const backoffMsMax = 350;
/** A correct peer acknowledges each packet once. More than two ACKs per packet, plus this many, is a flood. */
const uselessAcksMax = 1_000;
const skippedKept = 16;
/** Packets of one burst differ in size by at most this share, since a policer may pass a short one where it drops a long one. */
const burstSizeSpread = 1 / 16;
/** Traffic is steady once packets have been in flight without a pause for this many RTTs. */
const steadyTrips = 4;

export interface SentPacket {
  readonly number: number;
  readonly sentAt: Millis;
  readonly bytes: number;
  /** From `Recovery.depart`. */
  readonly departure: Departure;
  /** Ack-eliciting: the packet counts as in flight until it is acknowledged. */
  readonly eliciting: boolean;
  /**
   * The packet holds only datagrams: nothing in it is retransmitted, its ACK may be deferred, and it does not
   * arm the PTO.
   */
  readonly datagramOnly: boolean;
  /** The ACK delay that it allows, if that is longer than usual. */
  readonly patienceMs?: Millis;
  /** The largest number in the acknowledgement it carries; −1 without one. */
  readonly ackLargest: number;
  readonly pieces: readonly Piece[];
  /** Streams whose flow control limit it announces; −1 stands for the connection. */
  readonly windows: readonly number[];
  /**
   * For an MTU probe, the size that it tests; otherwise 0. Congestion control ignores such a packet, because
   * its size alone may cause its loss.
   */
  readonly probeBytes: number;
  /** Starts as "alone". `Recovery.sent` updates it. */
  place: BurstPlace;
}

export interface RecoveryEvents {
  onAcked(packet: SentPacket): void;
  onLost(packet: SentPacket): void;
  /** Send this many packets now, even if the window is full. */
  onProbe(packets: number): void;
}

/**
 * Null: acknowledged or lost. "skipped": the number was omitted deliberately, to detect a peer that
 * acknowledges packets optimistically.
 */
type Slot = SentPacket | null | "skipped";

export class Recovery {
  rtt: Rtt = new Rtt();
  congestion: Congestion;
  inFlightBytes = 0;
  probes = 0;
  lostPackets = 0;
  probeTimeouts = 0;
  readonly #events: RecoveryEvents;
  /** Packet `n` has the slot at `#head + n − #base`. The one at `#head` is never null between calls. */
  #slots: Slot[] = [];
  #head = 0;
  #base = 0;
  #next = 0;
  #eliciting = 0;
  /** Ack-eliciting packets in flight that are not datagram-only. */
  #awaited = 0;
  readonly #skipped: number[] = [];
  #largestAcked = -1;
  #lastAwaitedAt: Millis = 0;
  #lastPatienceMs: Millis = 0;
  /** When awaited packets last began to leave less than an RTT apart. */
  #steadySince: Millis = 0;
  #lastInFlight: SentPacket | null = null;
  #lossAt: Millis = Infinity;
  #acks = 0;
  readonly #delivery: Delivery = new Delivery();
  #reordering: Reordering = new Reordering();

  constructor(congestion: Congestion, events: RecoveryEvents) {
    this.congestion = congestion;
    this.#events = events;
  }

  get next(): number {
    return this.#next;
  }

  /** Packets that wait for their acknowledgement. */
  get outstanding(): number {
    return this.#eliciting;
  }

  get timerAt(): Millis {
    if (this.#lossAt !== Infinity) return this.#lossAt;
    if (this.#awaited === 0) return Infinity;
    const probeMs = this.rtt.probeMs + this.#lastPatienceMs;
    return this.#lastAwaitedAt + Math.min(probeMs * 2 ** this.probes, Math.max(probeMs, backoffMsMax));
  }

  /**
   * How long the ACK of the next packet may wait for a packet of the peer, or 0. That is harmless while traffic is steady,
   * because the next packet reveals a loss sooner than the PTO, and while `unsentBytes` leave half of the window free.
   */
  patienceMs(unsentBytes: number, now: Millis): Millis {
    const { minMs } = this.rtt;
    const isSteady = now - this.#lastAwaitedAt < minMs && now - this.#steadySince >= steadyTrips * minMs;
    const hasRoom = this.inFlightBytes + unsentBytes <= this.congestion.windowBytes / 2;
    const patienceMs = Math.min(Math.floor(minMs / 2), patienceMsMax);
    return isSteady && hasRoom && this.probes === 0 && patienceMs > ackDelayMsMax ? patienceMs : 0;
  }

  skip(): void {
    this.#slots.push("skipped");
    this.#skipped.push(this.#next);
    if (this.#skipped.length > skippedKept) this.#skipped.shift();
    this.#next += 1;
  }

  /** Call for each packet, before `sent`. */
  depart(now: Millis): Departure {
    return this.#delivery.depart(this.inFlightBytes, now);
  }

  /** The sender has nothing to send, although the window has room. */
  ranDry(): void {
    this.#delivery.ranDry(this.inFlightBytes);
  }

  sent(packet: SentPacket): void {
    this.#slots.push(packet);
    this.#next += 1;
    if (!packet.eliciting) return;
    this.#eliciting += 1;
    if (!packet.datagramOnly) {
      this.#awaited += 1;
      if (packet.sentAt - this.#lastAwaitedAt >= this.rtt.minMs) this.#steadySince = packet.sentAt;
      this.#lastAwaitedAt = packet.sentAt;
      this.#lastPatienceMs = packet.patienceMs ?? 0;
    }
    if (packet.probeBytes > 0) return;
    this.inFlightBytes += packet.bytes;
    const previous = this.#lastInFlight;
    this.#lastInFlight = packet;
    if (previous?.sentAt !== packet.sentAt) return;
    if (Math.abs(packet.bytes - previous.bytes) > burstSizeSpread * packet.bytes) return;
    previous.place = previous.place === "alone" ? "head" : "middle";
    packet.place = "tail";
  }

  /** Returns null, or the peer's protocol violation. */
  onAck(frame: AckFrame, now: Millis): string | null {
    if (frame.largest >= this.#next) {
      return `the peer acknowledges packet ${frame.largest}, which was never sent`;
    }
    this.#acks += 1;
    if (this.#acks > 2 * this.#next + uselessAcksMax) return "the peer sends too many acknowledgements";
    const { inFlightBytes } = this;
    let newest: SentPacket | null = null;
    let bytes = 0;
    let count = 0;
    for (let range = 0; range < frame.ranges.length; range += 2) {
      const first = frame.ranges[range]!;
      const last = frame.ranges[range + 1]!;
      for (const number of this.#skipped) {
        if (number >= first && number <= last) {
          return `the peer acknowledges packet ${number}, which was skipped`;
        }
      }
      for (let number = Math.max(first, this.#base); number <= last; number += 1) {
        const packet = this.#take(number);
        if (packet === null) continue;
        if (packet.eliciting) count += 1;
        if (newest === null || number > newest.number) newest = packet;
        if (packet.eliciting && packet.probeBytes === 0) bytes += packet.bytes;
        this.#events.onAcked(packet);
      }
    }
    if (this.#reordering.acknowledged(frame, this.#largestAcked, this.rtt.tripMs, now)) {
      this.congestion.undo();
    }
    if (newest === null) return null;
    this.#largestAcked = Math.max(this.#largestAcked, frame.largest);
    // A packet that is not ack-eliciting is acknowledged only when the peer has other data to send. If that
    // ACK is lost, the next may come seconds later, and is not a valid RTT sample.
    const inTime = newest.eliciting || frame.delayMs <= ackDelayMsMax;
    const isSample = newest.number === frame.largest && count > 0 && inTime;
    if (isSample) this.#measure(newest, frame.delayMs, now);
    if (count > 0) this.probes = 0;
    if (bytes > 0) this.#delivery.acked(bytes, newest.sentAt, now);
    // After an outage, the ACK is mostly of packets from before it, which say nothing about the path now.
    if (this.#detect(now) === "collapsed" || bytes === 0) return null;
    const flight = this.#delivery.flight(newest.departure, newest.sentAt, now);
    const rttMinMs = this.rtt.minMs;
    const rttMs = isSample ? Math.max(rttMinMs, now - newest.sentAt - frame.delayMs) : Infinity;
    this.congestion.acked({ bytes, packets: count, flight, rttMs, rttMinMs, inFlightBytes }, now);
    return null;
  }

  onTimer(now: Millis): void {
    if (this.#lossAt !== Infinity) {
      if (now >= this.#lossAt) this.#detect(now);
      return;
    }
    if (now < this.timerAt) return;
    this.probes += 1;
    this.probeTimeouts += 1;
    // The next time-out counts from now, even if nothing can be sent.
    this.#lastAwaitedAt = now;
    this.#events.onProbe(this.probes === 1 ? 1 : 2);
  }

  /** The unacknowledged packets, oldest first, for a probe to retransmit. */
  *unanswered(): Iterable<SentPacket> {
    for (let at = this.#head; at < this.#slots.length; at += 1) {
      const packet = this.#slots[at]!;
      if (packet !== null && packet !== "skipped" && packet.eliciting) yield packet;
    }
  }

  /**
   * The peer has migrated. Resets all measurements, and declares the packets in flight lost, since they went
   * to the old address.
   */
  moved(congestion: Congestion): void {
    this.congestion = congestion;
    this.rtt = new Rtt();
    this.#reordering = new Reordering();
    this.probes = 0;
    this.#lossAt = Infinity;
    for (let number = this.#base; number < this.#next; number += 1) {
      const packet = this.#take(number);
      if (packet?.eliciting) this.#events.onLost(packet);
    }
    this.#advance();
  }

  /** The peer has responded on what may be the same path, so the PTO back-off is reset. */
  revive(now: Millis): void {
    if (this.probes === 0) return;
    this.probes = 0;
    this.#lastAwaitedAt = now;
  }

  /** Removes and returns a packet, if it is still tracked. */
  #take(number: number): SentPacket | null {
    const at = this.#head + number - this.#base;
    const packet = this.#slots[at] ?? null;
    if (packet === null || packet === "skipped") return null;
    this.#slots[at] = null;
    if (packet.eliciting) {
      this.#eliciting -= 1;
      if (!packet.datagramOnly) this.#awaited -= 1;
      if (packet.probeBytes === 0) this.inFlightBytes -= packet.bytes;
    }
    return packet;
  }

  /**
   * The peer may defer the ACK of a datagram-only packet, or of one that allows it. Delay beyond `ackDelayMsMax` is not due to the
   * path, and is subtracted from the sample.
   */
  #measure({ sentAt, datagramOnly, patienceMs = 0 }: SentPacket, delayMs: Millis, now: Millis): void {
    const waitedMs = Math.max(0, (datagramOnly ? delayMs : Math.min(delayMs, patienceMs)) - ackDelayMsMax);
    this.rtt.measure(Math.max(0, now - sentAt - waitedMs), delayMs - waitedMs, now);
  }

  /** Detects lost packets and sets the loss timer (RFC 9002 section 6.1). */
  #detect(now: Millis): "collapsed" | null {
    this.#lossAt = Infinity;
    const { rtt } = this;
    const waitMs = Math.max(this.#reordering.trips * rtt.tripMs, granularityMs);
    // The first packet of a run of losses with nothing acknowledged in between.
    let run: SentPacket | null = null;
    let longestMs = 0;
    for (let number = this.#base; number < this.#largestAcked; number += 1) {
      const packet = this.#slots[this.#head + number - this.#base]!;
      if (packet === null) run = null;
      if (packet === null || packet === "skipped") continue;
      const lostAt = packet.sentAt + waitMs;
      if (number > this.#largestAcked - this.#reordering.packets && lostAt > now) {
        this.#lossAt = Math.min(this.#lossAt, lostAt);
        continue;
      }
      this.#take(number);
      if (!packet.eliciting) continue;
      this.lostPackets += packet.probeBytes > 0 ? 0 : 1;
      this.#events.onLost(packet);
      if (packet.probeBytes > 0) continue;
      const { sentAt, departure, place } = packet;
      this.#reordering.lost(number, sentAt, sentAt > this.congestion.recoveringSince);
      const flight = this.#delivery.flight(departure, sentAt, now);
      this.congestion.lost({ number, sentAt, flight, place }, now);
      // Sporadic heartbeat losses are not persistent congestion: nothing else was sent in between.
      if (packet.datagramOnly || packet.sentAt <= rtt.measuredSince) continue;
      run ??= packet;
      longestMs = Math.max(longestMs, packet.sentAt - run.sentAt);
    }
    this.#advance();
    if (longestMs <= rtt.probeMs * persistentProbes) return null;
    this.congestion.collapse();
    rtt.minMs = rtt.latestMs;
    return "collapsed";
  }

  #advance(): void {
    let head = this.#head;
    while (head < this.#slots.length) {
      const slot = this.#slots[head]!;
      if (slot !== null && slot !== "skipped") break;
      head += 1;
    }
    this.#base += head - this.#head;
    this.#head = head;
    if (head > 256 && head * 2 > this.#slots.length) {
      this.#slots = this.#slots.slice(head);
      this.#head = 0;
    }
  }
}
