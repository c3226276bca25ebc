/** The outgoing half of the link to one peer: its lanes, opened on first use, and its idle timeout. */
import type { Millis, NodeId } from "../../../../core/ids.ts";
import type { Runtime } from "../../../runtime.ts";
import type { StreamInitiator } from "./handshake.ts";
import { type LaneCounts, OutgoingLane } from "./lane.ts";
import { controlLane, type Lane, type PeerStats } from "../link.ts";
import { queueBytesMaxOf } from "../queue.ts";
import { Reachability } from "../reachability.ts";

/**
 * Heartbeats arrive several times a second. After this much silence, the peer is down or the connection is
 * half-open.
 */
const silentMs = 4_000;

export interface PeerOptions {
  readonly peer: NodeId;
  /** For notices. */
  readonly name: string;
  readonly address: string;
  readonly delayMs: Millis;
  readonly laneBytes?: number | undefined;
  call(lane: Lane): StreamInitiator;
  /** The peer has accepted a stream. */
  onOpen(): void;
  onUnreachable(): void;
  onNotice(sentence: string): void;
  onRemoved(): void;
}

export class Peer {
  readonly address: string;
  readonly #runtime: Runtime;
  readonly #options: PeerOptions;
  readonly #lanes = new Map<Lane, OutgoingLane>();
  readonly #reachability: Reachability;
  readonly #counts: LaneCounts = { sent: 0, sentBytes: 0, dropped: 0, reconnects: 0 };
  #received = 0;
  #receivedBytes = 0;
  #heardAt: Millis = -Infinity;

  constructor(runtime: Runtime, options: PeerOptions) {
    this.#runtime = runtime;
    this.#options = options;
    this.address = options.address;
    this.#reachability = new Reachability(
      `node ${options.name} at ${options.address}`,
      (sentence) => options.onNotice(sentence),
    );
    this.#lane(controlLane);
  }

  send(lane: Lane, frame: Uint8Array): void {
    this.#lane(lane).push(frame);
  }

  drop(): void {
    this.#counts.dropped++;
  }

  received(bytes: number): void {
    this.#received++;
    this.#receivedBytes += bytes;
    this.#heardAt = this.#now();
  }

  /** The peer has connected to this node, so it is up. */
  hurry(): void {
    this.#heardAt = this.#now();
    for (const lane of this.#lanes.values()) lane.hurry();
  }

  /** Call periodically. Replaces the connections to a silent peer. */
  check(): void {
    const now = this.#now();
    if (now - this.#heardAt < silentMs) return;
    for (const lane of this.#lanes.values()) {
      if (lane.openSince !== null && now - lane.openSince >= silentMs) lane.renew("idle timeout");
    }
  }

  /** Call when keys have changed. */
  review(): void {
    for (const lane of this.#lanes.values()) lane.review();
  }

  /** Since when the control lane has been open; null while it is not. */
  get openSince(): Millis | null {
    return this.#lanes.get(controlLane)!.openSince;
  }

  stats(): PeerStats {
    let queuedBytes = 0;
    for (const lane of this.#lanes.values()) queuedBytes += lane.queuedBytes;
    return {
      peer: this.#options.peer,
      driver: "h2",
      reason: "as configured",
      rttMs: null,
      lossRatio: null,
      mtuBytes: null,
      congestionWindowBytes: null,
      retransmitted: null,
      lost: null,
      udp: null,
      ...this.#counts,
      received: this.#received,
      receivedBytes: this.#receivedBytes,
      queuedBytes,
      connectedSince: this.openSince,
    };
  }

  close(): void {
    for (const lane of this.#lanes.values()) lane.close();
  }

  #lane(number: Lane): OutgoingLane {
    const existing = this.#lanes.get(number);
    if (existing !== undefined) return existing;
    const { delayMs, laneBytes } = this.#options;
    const options = { queueBytesMax: queueBytesMaxOf(number, laneBytes), delayMs, counts: this.#counts };
    const lane = new OutgoingLane(this.#runtime, this.#options.call(number), options, {
      onOpen: () => {
        this.#options.onOpen();
        this.#reachability.works();
      },
      onBroken: (reason, wasOpen, status) => {
        if (wasOpen && number === controlLane) this.#options.onUnreachable();
        this.#fails(reason, status);
      },
    });
    this.#lanes.set(number, lane);
    return lane;
  }

  #fails(reason: string, status?: number): void {
    const isRemoved = status === 410;
    const refused = isRemoved || status === 401 || status === 403;
    if (isRemoved) this.#options.onRemoved();
    const hint = isRemoved
      ? " (the cluster has removed this node; to add this machine as a new node, see: carillon rollout up --help, or without a deployment directory: carillon nodes invite --help)"
      : refused
      ? " (this node's key is not listed there, its key is not listed here, or it belongs to another cluster)"
      : "";
    this.#reachability.fails(reason + hint, this.#now(), refused);
  }

  #now(): Millis {
    return this.#runtime.clock.now().mono;
  }
}
