/**
 * Congestion control after BBR (draft-ietf-ccwg-bbr). The sender paces at the rate of the path model, and keeps
 * about one BDP in flight. Rate and RTT cannot be measured together, since one needs a full path and the other
 * an empty queue, so it takes turns:
 *
 *   startup → drain → down → cruise → refill → up → down → …      and now and then probe-rtt
 *
 * docs/design/links.md lists the departures from the draft.
 */
import type { Millis } from "../../../../../core/ids.ts";
import { type Acked, type Congestion, initialWindowBytes, type Lost } from "../congestion.ts";
import { Bounds } from "./bounds.ts";
import { FairShare } from "./fair_share.ts";
import { LossSignal } from "./loss_signal.ts";
import { PathModel } from "./path_model.ts";
import { TailDrops } from "./tail_drops.ts";

/** Each phase's pacing rate as a multiple of the model's rate, and its window as a multiple of the BDP. */
const gains = {
  /** Doubles the rate each round until it stops growing. A sender that never fills the path stays here. */
  "startup": { pacing: 2.77, window: 2 },
  /** Empties the queue that startup has built. */
  "drain": { pacing: 0.5, window: 2 },
  /** Empties the queue that `up` has built. */
  "down": { pacing: 0.9, window: 2 },
  /** Slightly below the rate, so that a queue shrinks rather than grows. */
  "cruise": { pacing: 0.99, window: 2 },
  /** Fills the path for one round, so that a loss in `up` shows the bottleneck's real limit. */
  "refill": { pacing: 1, window: 2 },
  /** Probes for a higher rate. */
  "up": { pacing: 1.25, window: 2.25 },
  /** Lets the queue run empty. Packets keep leaving, so urgent lanes do not wait. */
  "probe-rtt": { pacing: 0.5, window: 2 },
} as const;

type Phase = keyof typeof gains;

const windowPacketsMin = 4;
/** The path is full when the rate has not grown by this factor in this many rounds. */
const plateauGrowth = 1.25;
const plateauRounds = 3;
/** If `up` raises the rate by this factor without a queue, the path has far more room, and startup finds it sooner. */
const restartGrowth = 1.5;
/** The pause between probes lets TCP flows recover from the loss that a probe causes. It is random, so that flows take turns. */
const pauseMsMin = 2_000;
const pauseSpreadMs = 1_000;
const pauseRoundsMax = 63;
/** `drain` and `probe-rtt` halve the flight in each round. A queue that outlasts this many is not ours. */
const drainRoundsMax = 3;
const probeRttMsMin = 200;
/** Where the model's rate says little, the window is paced out this many times per RTT, as in slow start. */
const windowsPerRtt = 2;

export class Bbr implements Congestion {
  windowBytes: number;
  phase: Phase = "startup";
  recoveringSince: Millis = -Infinity;
  readonly #random: () => number;
  readonly #loss: LossSignal = new LossSignal();
  #model: PathModel = new PathModel();
  #bounds: Bounds = new Bounds();
  #share: FairShare = new FairShare();
  #drops: TailDrops = new TailDrops();
  #packetBytes: number;
  /** The window before bounds apply. */
  #openBytes: number;
  /** When the phase began, and the delivery rate then. */
  #began = { at: 0, round: 0, bytesPerMs: 0 };
  /** The last rate that counted as growth, and the rounds since. */
  #plateau = { bytesPerMs: 0, rounds: 0 };
  /** When the last probe for a higher rate ended, and when the next is due. */
  #pause = { round: 0, until: 0 };
  /** The flight has reached the window in this round. */
  #wasWindowFull = false;
  /** The state before the last loss event, for `undo`. */
  #before: {
    readonly bounds: Bounds;
    readonly share: FairShare;
    readonly drops: TailDrops;
    readonly phase: Phase;
  } | null = null;

  /** `random`: 32 random bits. */
  constructor(packetBytes: number, random: () => number) {
    this.#packetBytes = packetBytes;
    this.#random = random;
    this.windowBytes = this.#openBytes = initialWindowBytes(packetBytes);
  }

  /** Pairs double the pauses between packets, which are longest in `probe-rtt`. */
  get wantsPairs(): boolean {
    return this.#drops.isSuspicious && this.phase !== "probe-rtt";
  }

  pacingBytesPerMs(smoothedMs: Millis): number {
    return Math.min(this.#phaseBytesPerMs(smoothedMs), this.#drops.bytesPerMsMax);
  }

  acked(ack: Acked, now: Millis): void {
    if (ack.inFlightBytes + this.#packetBytes > this.windowBytes) this.#wasWindowFull = true;
    if (this.#model.acked(ack, this.windowBytes, now)) this.#endRound(now);
    this.#checkDrained(ack.inFlightBytes - ack.bytes, now);
    this.#checkRtt(now);
    this.#open(ack);
    this.#setWindow();
  }

  lost(loss: Lost, now: Millis): void {
    const { number, sentAt, flight } = loss;
    const { hasQueue, queueLevel, lastRound } = this.#model;
    if (sentAt > this.recoveringSince) {
      this.recoveringSince = now;
      this.#before = {
        bounds: this.#bounds.copy(),
        share: this.#share.copy(),
        drops: this.#drops.copy(),
        phase: this.phase,
      };
      this.#share.observe(queueLevel, this.#hasProbeInFlight);
    }
    // The flight of a sender that has run out of data says nothing about its share.
    const flightBytes = flight.isAppLimited ? this.windowBytes : Math.min(flight.bytes, this.windowBytes);
    this.#share.lost(queueLevel, sentAt, flightBytes, now);
    if (this.#share.flightBytesMax < this.windowBytes) this.#setWindow();
    this.#checkTailDrop(loss, now);
    this.#loss.lost(number, Math.max(flight.bytes / this.#packetBytes, lastRound.packets), hasQueue);
    if (!this.#loss.isCongested) return;
    if (this.phase === "startup") this.#enter("drain", now);
    if (this.phase !== "up") return;
    if (!flight.isAppLimited) {
      this.#bounds.overflowed(flight.bytes, Math.min(this.#bdpBytes, this.windowBytes));
    }
    this.#endProbe(now);
    this.#setWindow();
  }

  undo(): void {
    if (this.#before === null) return;
    this.#bounds = this.#before.bounds;
    this.#share = this.#before.share;
    this.#drops = this.#before.drops;
    if (this.#before.phase === "startup") this.phase = "startup";
    this.#before = null;
    this.#loss.forgetSample();
    this.#setWindow();
  }

  collapse(): void {
    this.#model = new PathModel();
    this.#share = new FairShare();
    this.#before = null;
    this.#loss.forgetSample();
    this.#restart(this.recoveringSince);
    this.windowBytes = this.#openBytes = this.#leastBytes;
  }

  resize(packetBytes: number): void {
    this.#packetBytes = packetBytes;
    this.#openBytes = Math.max(this.#openBytes, this.#leastBytes);
    this.#setWindow();
  }

  get #bytesPerMs(): number {
    return Math.min(this.#model.bytesPerMs, this.#bounds.shortTermBytesPerMs);
  }

  get #bdpBytes(): number {
    return this.#bytesPerMs * this.#model.horizonMs;
  }

  get #leastBytes(): number {
    return windowPacketsMin * this.#packetBytes;
  }

  get #hasProbeInFlight(): boolean {
    const { phase } = this;
    return phase === "startup" || phase === "drain" || phase === "up" ||
      this.#model.rounds < this.#pause.round + 2;
  }

  #phaseBytesPerMs(smoothedMs: Millis): number {
    const { phase } = this;
    const { isLocal, lastRound } = this.#model;
    const rttMs = Math.max(smoothedMs, 0.01);
    const leastBytesPerMs = this.#leastBytes / rttMs;
    // From the rate that was really delivered: if the model is too high, half of it drains nothing.
    if (phase === "probe-rtt") return Math.max(gains[phase].pacing * this.#began.bytesPerMs, leastBytesPerMs);
    const bytesPerMs = gains[phase].pacing * this.#bytesPerMs;
    // The model's rate is that of the hosts or of the callers here. Pacing by it would only delay their bursts.
    const isByWindow = isLocal || phase === "startup" && lastRound.isAppLimited;
    return Math.max(bytesPerMs, isByWindow ? windowsPerRtt * this.windowBytes / rttMs : leastBytesPerMs);
  }

  #checkTailDrop(loss: Lost, now: Millis): void {
    const { bytesPerMs, horizonMs, hasStalled, lastRound } = this.#model;
    // A shallow buffer stays full until `down` has ended.
    const hasProbed = this.#hasProbeInFlight || this.phase === "down";
    if (!this.#drops.observe(loss, { hasStalled, hasProbed })) return;
    // The model has no rate if it has just been refuted.
    const deliveredBytesPerMs = Math.max(bytesPerMs, lastRound.bytesPerMs);
    // The rate of a sender that has run out of data says nothing about its share.
    const fromBytesPerMs = loss.flight.isAppLimited ? this.windowBytes / horizonMs : deliveredBytesPerMs;
    this.#drops.decrease(loss.sentAt, fromBytesPerMs, this.#packetBytes, horizonMs, now);
  }

  #endRound(now: Millis): void {
    const model = this.#model;
    if (this.#loss.isCongested && this.phase !== "refill") {
      // Not twice in a row: the next round loses packets that were sent before this reaction.
      const needsRoom = !model.hasQueue && this.#loss.congestedRounds % 2 === 0;
      this.#bounds.yieldTo(model.lastRound, this.#bytesPerMs, this.windowBytes, needsRoom);
      // The rate of a burst that a policer let through must not set the pace of the next probe.
      if (model.isRateRefuted) model.ageRate();
    }
    this.#share.endRound(this.#packetBytes);
    this.#drops.endRound(this.#packetBytes, model.horizonMs, now);
    const isProbing = this.phase !== "cruise" && this.phase !== "probe-rtt" && !model.lastRound.isAppLimited;
    const { hasQueue } = model;
    this.#loss.endRound(model.lastRound.packets, !isProbing && !hasQueue, this.#drops.isRandom && !hasQueue);
    switch (this.phase) {
      case "startup":
        // A link may have been here for days, so its highest rate may be long out of date.
        model.ageRate();
        if (this.#hasPlateaued()) this.#enter("drain", now);
        break;
      case "down":
      case "cruise":
        // The probe's last packets have been acknowledged by now.
        if (model.rounds === this.#pause.round + 2) model.ageRate();
        if (this.#isProbeDue(now)) this.#enter("refill", now);
        break;
      case "refill":
        this.#enter("up", now);
        break;
      case "up":
        this.#continueProbe(now);
        break;
    }
    this.#wasWindowFull = false;
  }

  #hasPlateaued(): boolean {
    const { bytesPerMs, isAppLimited } = this.#model.lastRound;
    if (isAppLimited) this.#plateau = { bytesPerMs: 0, rounds: 0 };
    else if (bytesPerMs >= plateauGrowth * this.#plateau.bytesPerMs) {
      this.#plateau = { bytesPerMs, rounds: 0 };
    } else this.#plateau.rounds += 1;
    return this.#plateau.rounds >= plateauRounds;
  }

  /** On a path with a small BDP, Reno probes sooner than the pause ends: once in as many rounds as it has packets. */
  #isProbeDue(now: Millis): boolean {
    const renoRounds = Math.min(this.#bdpBytes, this.windowBytes) / this.#packetBytes;
    const rounds = this.#model.rounds - this.#pause.round;
    return rounds >= 2 && (now >= this.#pause.until || rounds >= Math.min(renoRounds, pauseRoundsMax));
  }

  #continueProbe(now: Millis): void {
    const { lastRound, hasQueue } = this.#model;
    if (
      !hasQueue && !lastRound.isAppLimited && lastRound.bytesPerMs > restartGrowth * this.#began.bytesPerMs
    ) {
      this.#restart(now);
    } else if (this.#wasWindowFull && this.windowBytes >= this.#bounds.longTermBytes) {
      // Our own bound has kept the rate from growing, not the path.
      this.#bounds.raise(this.#packetBytes);
      this.#plateau.rounds = 0;
    } else if (this.#hasPlateaued()) {
      this.#endProbe(now);
    }
  }

  #endProbe(now: Millis): void {
    this.#pause = { round: this.#model.rounds, until: now + pauseMsMin + this.#random() % pauseSpreadMs };
    this.#enter("down", now);
  }

  #checkDrained(inFlightBytes: number, now: Millis): void {
    if (this.phase === "drain") {
      const isOverdue = this.#model.rounds - this.#began.round > drainRoundsMax;
      if (inFlightBytes <= this.#bdpBytes || isOverdue) this.#endProbe(now);
    } else if (this.phase === "down") {
      if (inFlightBytes <= Math.min(this.#bdpBytes, this.#bounds.flightBytesMax(true))) {
        this.#enter("cruise", now);
      }
    }
  }

  #checkRtt(now: Millis): void {
    const model = this.#model;
    if (this.phase === "probe-rtt") {
      const isOverdue = model.rounds - this.#began.round > drainRoundsMax &&
        now - this.#began.at >= probeRttMsMin;
      if (isOverdue) model.renewRtt(now);
      if (!model.isRttStale(now)) this.#enter("cruise", now);
    } else if (model.isRttStale(now) && this.phase !== "drain") {
      // A sender that runs out of data has the path as empty as it can make it, and callers would wait for a probe.
      if (model.lastRound.isAppLimited) model.renewRtt(now);
      else if (this.phase !== "startup") this.#enter("probe-rtt", now);
    }
  }

  #restart(now: Millis): void {
    this.#bounds = new Bounds();
    this.#enter("startup", now);
  }

  #enter(phase: Phase, now: Millis): void {
    const model = this.#model;
    this.phase = phase;
    const bytesPerMs = phase === "probe-rtt" ? model.lastRound.bytesPerMs : model.bytesPerMs;
    this.#began = { at: now, round: model.rounds, bytesPerMs };
    this.#plateau = { bytesPerMs: 0, rounds: 0 };
    if (phase === "refill") this.#bounds.beginProbe();
    // Behind a long queue, rounds are so slow that no probe for a higher rate ends between two of these.
    if (phase === "probe-rtt") model.ageRate();
  }

  /** Moves the window towards its target, no faster than the path delivers, and only while it is in use. */
  #open({ bytes, inFlightBytes }: Acked): void {
    const targetBytes = gains[this.phase].window * this.#bdpBytes + this.#model.ackBurstBytes +
      this.#leastBytes;
    if (this.#openBytes < targetBytes && 2 * inFlightBytes >= this.windowBytes) this.#openBytes += bytes;
    // In startup, the model is only a lower bound.
    if (this.phase !== "startup") this.#openBytes = Math.min(this.#openBytes, targetBytes);
  }

  #setWindow(): void {
    const boundBytes = this.#bounds.flightBytesMax(this.phase === "cruise");
    this.windowBytes = Math.max(
      Math.min(this.#openBytes, boundBytes, this.#share.flightBytesMax),
      this.#leastBytes,
    );
  }
}
