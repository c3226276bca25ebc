/**
 * Admission control. An excess request is refused immediately, before its body is read. An admitted one is served in
 * time, because no more requests wait than the node can process in about a second.
 */
import { CarillonError } from "../../core/errors.ts";
import { Effects } from "../../services/call/effects.ts";
import type { Holder } from "../../services/call/peers/trail.ts";
import type { Load } from "../../services/call/peers/transport.ts";
import { WriteOutcomes } from "../../services/call/write_outcomes.ts";
import type { Connection } from "../runtime.ts";
import type { Timers } from "../util/timer.ts";
import { OpenStreams, type StreamKind, type StreamLimits } from "./open_streams.ts";
import { queuedBytesMax, Readers } from "./readers.ts";
import { reserveOf, rootHolder, Share, type ShareStats } from "./share.ts";

export interface AdmissionLimits extends StreamLimits {
  /** Maximum requests in flight while the node keeps up. */
  readonly requestsMax: number;
  /** The lowest value to which `adapt` reduces that maximum. */
  readonly requestsMin: number;
  /** Total bytes of the bodies in flight. A body of unknown length is counted as it arrives. */
  readonly requestBytesMax: number;
  /** Further requests in flight, which only renewals may use. */
  readonly renewalsMax: number;
  /** What clients have yet to read of all streams. */
  readonly streamBytes: number;
  /** The most that the HTTP server keeps for one stream, beyond that. */
  readonly serverBufferBytes: number;
}

export const defaultAdmissionLimits: AdmissionLimits = {
  requestsMax: 2_048,
  // Enough to keep every part of a node busy.
  requestsMin: 128,
  requestBytesMax: 64 << 20,
  renewalsMax: 1_024,
  streamBytes: queuedBytesMax,
  serverBufferBytes: 0,
  streamsMax: 4_096,
  watchesMax: 1_000_000,
  watchStreamsMax: 100_000,
  connectionsMax: Infinity,
};

/** The connections of streams get half of the files that a process may open, and five eighths with the reserve. */
export function limitsWithin(openFiles: number, limits?: AdmissionLimits): Partial<AdmissionLimits> {
  return { ...limits, connectionsMax: Math.ceil(openFiles / 2) };
}

/** The current load. */
export interface AdmissionStats {
  readonly requests: number;
  /** The current limit of requests in flight. */
  readonly room: number;
  readonly bytes: number;
  readonly streams: number;
  readonly watches: number;
  /** Requests refused since the process started. */
  readonly refused: number;
}

/** An event loop delay above this indicates overload: each request waits for the loop several times. */
const lateMs = 50;
/** Multiplicative decrease and additive increase of the limit, at each call of `adapt`. */
const shrink = 0.75;
const growth = 64;
/** Beyond the room, this many times as many requests may wait for other groups. */
const asideFactor = 2;

/** The limits while memory is short. The largest body still fits. */
const restrictedRequests = 32;
const restrictedBytes = 4 << 20;

/** A larger request is admitted like any other, so that it cannot take the bytes of the renewals. */
const renewalBytesMax = 64 << 10;
const renewalsBytesMax = 4 << 20;

/** About the time that the node needs for the requests in flight. */
const retryAfterMs = 1_000;

/** A request whose body has been arriving for longer than this may be ended to make room for another. */
const slowBodyMs = 500;
/** How often arriving bodies are checked against their timeout. */
const pollMs = 250;
/** How long a body may wait for its turn behind the other uploads of its connection. */
const queuedBodyMsMax = 300_000;

/** When any of the slow bodies of one connection last advanced. An HTTP/2 client may send them one after another. */
interface SharedProgress {
  readonly connection: unknown;
  atMs: number;
}

export class Admission {
  readonly clock: Timers;
  readonly readers: Readers;
  /** Of all requests, because writes that are refused here never reach the dispatcher. */
  readonly outcomes: WriteOutcomes = new WriteOutcomes(() => this.clock.mono());
  readonly #usual: AdmissionLimits;
  #limits: AdmissionLimits;
  #room: number;
  readonly #requests = new Share();
  /** The requests that wait for other groups. */
  readonly #aside = new Share();
  readonly #bytes = new Share();
  /** The requests that have ended in about the last `retryAfterMs`, as of the last call of `adapt`, and those since. */
  #served = 0;
  #adaptedAtMs = 0;
  readonly #open: OpenStreams;
  #refused = 0;
  /** Reused, because an error for each shed request would add to the overload. */
  #shed: CarillonError | undefined;
  /** Requests whose body is arriving, oldest first. */
  readonly #receiving = new Set<Admitted>();
  /** Whether the timer that checks them is running. */
  #isPolling = false;

  constructor(clock: Timers, limits: Partial<AdmissionLimits> = {}) {
    this.clock = clock;
    this.#usual = this.#limits = { ...defaultAdmissionLimits, ...limits };
    this.#room = this.#limits.requestsMax;
    this.#open = new OpenStreams(this.#usual);
    this.readers = new Readers(clock, this.#usual.streamBytes, this.#usual.serverBufferBytes);
  }

  /**
   * To be called regularly with the event loop's delay. When the loop is late, lower concurrency gives the same
   * throughput at lower latency. Request latency is no measure of load, since it may come from the distance to other
   * nodes. A node with a CPU limit is late with any load, so it keeps room for what it processes in a second.
   */
  adapt(lateBy: number): void {
    const { requestsMin, requestsMax } = this.#limits;
    const now = this.clock.mono();
    this.#served *= Math.exp((this.#adaptedAtMs - now) / retryAfterMs);
    this.#adaptedAtMs = now;
    if (lateBy > lateMs && this.#room > this.#served) {
      this.#room = Math.max(Math.min(requestsMin, requestsMax), Math.floor(this.#room * shrink));
    } else this.#room = Math.min(requestsMax, this.#room + growth);
  }

  /** While memory is short, only a few requests are admitted at a time. Open streams stay. */
  restrict(isOn: boolean): void {
    const { requestsMax, requestBytesMax } = this.#usual;
    this.#limits = !isOn ? this.#usual : {
      ...this.#usual,
      requestsMax: Math.min(requestsMax, restrictedRequests),
      requestBytesMax: Math.min(requestBytesMax, restrictedBytes),
    };
    this.#room = Math.min(this.#room, this.#limits.requestsMax);
  }

  /** True while further requests can be admitted only from the reserve. */
  get full(): boolean {
    return this.#requests.used >= this.#room && this.#slowest() === null;
  }

  /** Whether a request of this holder would be admitted even if the node were full. */
  hasReserveFor(holder: Holder): boolean {
    return this.#requests.hasReserveFor(holder, this.#room);
  }

  /** The current limit of requests in flight. */
  get room(): number {
    return this.#room;
  }

  /** The calls of one batch that run at a time. A batch may have more calls than even an idle node admits. */
  get callsPerBatch(): number {
    return Math.ceil(this.#room / 2);
  }

  /** The error for a refused request. The caller may send it to many clients, calling `count` for each. */
  refusal(): CarillonError {
    return overloaded("this node has reached its limit of concurrent requests");
  }

  /** Counts a request that an adapter refuses for a limit of its own, and returns the error. */
  refuse(reason: string): CarillonError {
    // Such a limit, as that of watches, says nothing about writes.
    this.#refused++;
    return overloaded(reason);
  }

  /**
   * Admits a request. `bytes`: the announced length of its body, 0 if unknown. Throws `overloaded` if there is no room:
   * the newest request is refused, because the others are partly done. Only a request whose body arrives slowly is
   * evicted. A lock or lease is lost if its renewals are refused, so they have room beyond all that others can hold.
   */
  enter(
    bytes: number,
    timeoutMs: number = Infinity,
    isRenewal = false,
    holder: Holder = rootHolder,
  ): Admitted {
    isRenewal &&= bytes <= renewalBytesMax;
    const { requestsMax, renewalsMax } = this.#usual;
    const room = isRenewal ? withBorrowed(this.#requests, requestsMax) + renewalsMax : this.#room;
    while (!this.#requests.admits(holder, room)) {
      if (!this.#makeRoom()) throw this.#counted(this.refusal());
    }
    this.hold(bytes, isRenewal, holder);
    this.#requests.add(holder, room);
    if (!isRenewal) this.outcomes.onSuccess();
    return new Admitted(this, bytes, timeoutMs, isRenewal, holder);
  }

  /** Counts a watch until the returned function is called, once. Throws `overloaded`. */
  watch(holder: Holder = rootHolder): () => void {
    const refusal = this.#open.watchRefusal(holder);
    if (refusal !== null) throw this.refuse(refusal);
    return this.#open.addWatch(holder);
  }

  /** Whether the connection has as many streams as leave it room for requests. */
  isFull(connection: Connection): boolean {
    return this.#open.isFull(connection);
  }

  stats(): AdmissionStats {
    return {
      requests: this.#requests.used,
      room: this.#room,
      bytes: this.#bytes.used,
      streams: this.#open.streams,
      watches: this.#open.watches,
      refused: this.#refused,
    };
  }

  shares(): ShareStats[] {
    return [
      this.#requests.stats("requests", this.#room),
      this.#bytes.stats("request-bytes", this.#limits.requestBytesMax),
      ...this.#open.shares,
    ];
  }

  // ── Called by `Admitted` ─────────────────────────────────────────────────────────────────────────────────

  /** Counts bytes of a body. Throws `overloaded` if there is no room for them. */
  hold(bytes: number, isRenewal = false, holder: Holder = rootHolder): void {
    const bytesMax = isRenewal
      ? withBorrowed(this.#bytes, this.#usual.requestBytesMax) + renewalsBytesMax
      : this.#limits.requestBytesMax;
    while (!this.#bytes.admits(holder, bytesMax, bytes)) {
      if (!this.#makeRoom()) {
        throw this.#counted(overloaded(`this node holds ${this.#bytes.used} bytes of other requests`));
      }
    }
    this.#bytes.add(holder, bytesMax, bytes);
  }

  /** One timer serves all bodies, so a quick one needs no timer of its own. */
  receive(admitted: Admitted): void {
    this.#receiving.add(admitted);
    if (this.#isPolling) return;
    this.#isPolling = true;
    this.clock.after(pollMs, () => this.#poll());
  }

  received(admitted: Admitted): void {
    this.#receiving.delete(admitted);
  }

  /** Counts a request as a stream instead, until the returned function is called. Throws `overloaded`. */
  linger(kind: StreamKind, connection: Connection | null, holder: Holder): () => void {
    const refusal = this.#open.refusal(kind, connection, holder);
    if (refusal !== null) throw this.refuse(refusal);
    this.#requests.remove(holder);
    return this.#open.add(kind, connection, holder);
  }

  /** Takes a request out of the room until `stepBack`. False if too many have left it. */
  stepAside(holder: Holder): boolean {
    if (!this.#aside.admits(holder, this.#room * asideFactor)) return false;
    this.#aside.add(holder, this.#room * asideFactor);
    this.#requests.remove(holder);
    return true;
  }

  /** Even into a full room, since the request is nearly done. */
  stepBack(holder: Holder): void {
    this.#aside.remove(holder);
    this.#requests.add(holder, this.#room);
  }

  leave(bytes: number, lingering: boolean, holder: Holder): void {
    this.#bytes.remove(holder, bytes);
    if (lingering) return;
    this.#requests.remove(holder);
    this.#served++;
  }

  /** Counts a request that was refused with `refusal`. */
  count(): void {
    this.#counted(this.#shed ??= this.refusal());
  }

  #poll(): void {
    this.#isPolling = false;
    const now = this.clock.mono();
    const connections = new Map<unknown, SharedProgress>();
    for (const admitted of this.#receiving) {
      if (admitted.shared === null) {
        const connection = admitted.arrival?.connection()?.id ?? admitted;
        admitted.shared = connections.get(connection) ?? { connection, atMs: admitted.since };
      }
      connections.set(admitted.shared.connection, admitted.shared);
      admitted.abandonIfLate(now);
    }
    if (this.#receiving.size === 0) return;
    this.#isPolling = true;
    this.clock.after(pollMs, () => this.#poll());
  }

  #slowest(): Admitted | null {
    for (const admitted of this.#receiving) {
      return admitted.ageMs() > slowBodyMs ? admitted : null;
    }
    return null;
  }

  /** Evicts the request with the slowest body; false if none is slow enough. */
  #makeRoom(): boolean {
    const slowest = this.#slowest();
    slowest?.abandon(this.#counted(displaced()));
    return slowest !== null;
  }

  #counted(error: CarillonError): CarillonError {
    this.#refused++;
    this.outcomes.onFailure(error);
    return error;
  }
}

/** See `PeerTransport.admit`. The clients of other nodes share the limits of this node's own. */
export function admitPeer(admission: Admission, load: Load, bytes: number, holder?: Holder): () => void {
  if (load === "exempt") return () => {};
  const admitted = admission.enter(bytes, Infinity, false, holder);
  try {
    if (load !== "working") admitted.linger(load === "streaming" ? "watches" : "stream");
  } catch (error) {
    admitted.leave();
    throw error;
  }
  return () => admitted.leave();
}

/** What other requests have taken from the reserve must not reduce the room of renewals. */
function withBorrowed({ borrowed }: Share, limit: number): number {
  return limit + Math.min(borrowed, reserveOf(limit));
}

function overloaded(state: string): CarillonError {
  return new CarillonError("overloaded", `Cannot accept this request now: ${state}`, {
    retryable: true,
    retryAfterMs,
  });
}

/** The rest of the request's body is not read, so the connection has to be closed after the response. */
export class AbandonedBody extends CarillonError {}

function displaced(): AbandonedBody {
  return new AbandonedBody(
    "overloaded",
    "Cannot wait for the rest of the body: it arrives slowly, and the node needs the room for other requests",
    { retryable: true, retryAfterMs },
  );
}

function late(state: string): AbandonedBody {
  return new AbandonedBody("timeout", `Cannot wait for the rest of the body: ${state}`, { retryable: true });
}

function ended(): CarillonError {
  return new CarillonError("cancelled", "Cannot accept more of this body: its request has ended");
}

/** Where a request has arrived. It is asked only if the request becomes a stream, or its body is slow. */
export interface Arrival {
  readonly streamKind: StreamKind;
  /** Null if it is not one of this node's. */
  connection(): Connection | null;
}

/** A request that has been admitted. The caller that admitted it has to call `leave` when it ends. */
export class Admitted {
  /** The time of arrival. */
  readonly since: number;
  /** Null until a poll finds its body still arriving. */
  shared: SharedProgress | null = null;
  /** Called before the request becomes a stream. Throws to refuse that. */
  beforeLinger: (() => void) | null = null;
  arrival: Arrival | null = null;
  /** How long it was on its way from another node. That is part of its timeout. */
  transitMs = 0;
  readonly #admission: Admission;
  readonly #isRenewal: boolean;
  readonly #holder: Holder;
  #onLeave: (() => void)[] | null = null;
  #timeoutMs: number;
  #hasDeadline = false;
  /** When its body last advanced. */
  #progressAtMs: number;
  #bytes: number;
  #effects: Effects | undefined;
  #lingering = false;
  #isAside = false;
  #left = false;
  #refuseBody: ((reason: AbandonedBody) => void) | null = null;

  constructor(admission: Admission, bytes: number, timeoutMs: number, isRenewal: boolean, holder: Holder) {
    this.#holder = holder;
    this.#isRenewal = isRenewal;
    this.since = this.#progressAtMs = admission.clock.mono();
    this.#admission = admission;
    this.#bytes = bytes;
    this.#timeoutMs = timeoutMs;
  }

  ageMs(): number {
    return this.#admission.clock.mono() - this.since;
  }

  /** The client waits this long from the arrival, including the upload. The default timeout restarts as the body advances. */
  setDeadline(timeoutMs: number): void {
    this.#timeoutMs = timeoutMs;
    this.#hasDeadline = true;
  }

  get hasDeadline(): boolean {
    return this.#hasDeadline;
  }

  /** How much of its timeout has passed. */
  spentMs(): number {
    return this.#admission.clock.mono() - (this.#hasDeadline ? this.since : this.#progressAtMs) +
      this.transitMs;
  }

  /** Whether it has lasted longer than its timeout, as a slow upload may. */
  get isOverdue(): boolean {
    return this.shared !== null && this.ageMs() > this.#timeoutMs;
  }

  abandonIfLate(now: number): void {
    const timeoutMs = this.#timeoutMs;
    if (this.#hasDeadline) {
      if (now < this.since + timeoutMs) return;
      return this.abandon(late(`the request's timeout of ${timeoutMs} ms has expired`));
    }
    const idleMs = now - this.#progressAtMs;
    const isQueued = now - this.shared!.atMs < timeoutMs && idleMs < queuedBodyMsMax;
    if (idleMs >= timeoutMs && !isQueued) this.abandon(late(`it has stalled for ${timeoutMs} ms`));
  }

  /** Whether it is a stream or a long poll, which takes long on purpose. */
  get isLingering(): boolean {
    return this.#lingering;
  }

  /** What the request has written. */
  get effects(): Effects {
    return this.#effects ??= new Effects();
  }

  /** The result of `read`, which reads the body. Throws AbandonedBody if that takes too long, and `broken` of its own error. */
  body<T>(read: Promise<T>, broken: (cause: unknown) => unknown = (cause) => cause): Promise<T> {
    this.#admission.receive(this);
    return new Promise((resolve, reject) => {
      this.#refuseBody = reject;
      read.then((body) => {
        this.#admission.received(this);
        this.#advance();
        resolve(body);
      }, (error) => {
        this.#admission.received(this);
        reject(broken(error));
      });
    });
  }

  /** Ends the request while its body is arriving, and frees its slot immediately. */
  abandon(reason: AbandonedBody): void {
    this.#admission.received(this);
    this.leave();
    this.#refuseBody?.(reason);
  }

  /**
   * Notes that a chunk of the body has arrived, of which `bytes` were not announced. Throws `overloaded`, or `cancelled` if
   * the request has ended.
   */
  hold(bytes: number): void {
    if (this.#left) throw ended();
    this.#advance();
    if (bytes === 0) return;
    this.#admission.hold(bytes, this.#isRenewal && this.#bytes + bytes <= renewalBytesMax, this.#holder);
    // Making room may have ended this very request.
    if (this.#left) {
      this.#admission.leave(bytes, true, this.#holder);
      throw ended();
    }
    this.#bytes += bytes;
  }

  /** From now on the request counts as a stream or long poll. Throws `overloaded`. */
  linger(kind: StreamKind = this.arrival?.streamKind ?? "stream"): void {
    if (this.#left || this.#lingering) return;
    this.beforeLinger?.();
    this.setAside(false);
    this.onLeave(this.#admission.linger(kind, this.arrival?.connection() ?? null, this.#holder));
    this.#lingering = true;
  }

  /** A request that waits for other groups uses no CPU time, so only its bytes count. Returns whether that has changed. */
  setAside(isAside: boolean): boolean {
    if (isAside === this.#isAside || this.#left || this.#lingering) return false;
    if (!isAside) this.#admission.stepBack(this.#holder);
    else if (!this.#admission.stepAside(this.#holder)) return false;
    this.#isAside = isAside;
    return true;
  }

  /** The request has ended. May be called more than once. */
  leave(): void {
    if (this.#left) return;
    this.setAside(false);
    this.#left = true;
    this.#admission.leave(this.#bytes, this.#lingering, this.#holder);
    if (this.#onLeave !== null) { for (const release of this.#onLeave) release(); }
  }

  /** Calls `release` when the request ends, or now if it has. */
  onLeave(release: () => void): void {
    if (this.#left) release();
    else (this.#onLeave ??= []).push(release);
  }

  /** More of its body has arrived. */
  #advance(): void {
    if (this.shared !== null) this.shared.atMs = this.#progressAtMs = this.#admission.clock.mono();
  }
}
