/**
 * A link that uses both drivers: UDP while it works, otherwise HTTP/2. HTTP/2 stays connected, so a fallback
 * needs no handshake. The protocol tolerates messages that a switch loses or duplicates. docs/design/links.md lists
 * which driver carries which messages.
 */
import type { Envelope } from "../../../core/effects.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Message } from "../../../core/message.ts";
import type { Channel } from "./channel.ts";
import { openHttp2Link } from "./http2/driver.ts";
import {
  controlLane,
  type Driver,
  type DriverName,
  laneOf,
  type Link,
  type LinkCounts,
  type LinkEvents,
  type LinkOptions,
  type PeerStats,
} from "./link.ts";
import { Trial } from "./trial.ts";
import { openUdpLink, type UdpLink } from "./udp/driver.ts";
import type { PathMonitor } from "./udp/path_monitor.ts";

const checkMs = 250;
const checkGraceMs = 250;
/** Maximum back-off while UDP gets no response. Retries never stop, because firewall rules can change. */
const retryMsMax = 30_000;
/** How long UDP must work before it is reused after a fallback, and before its loss and RTT are evaluated. */
const settledMs = 1_000;
/**
 * While UDP is in use, one heartbeat per interval also goes over HTTP/2. This verifies the standby connection
 * and keeps it from being replaced as idle.
 */
const standbyMs = 1_750;
/**
 * With a short RTT and almost no loss, UDP's faster loss recovery gains nothing, and payloads in packets
 * below `shortBytes` cost about four times the CPU time of HTTP/2. They then use HTTP/2. Only significant
 * loss moves them back (hysteresis), because every switch reorders messages.
 */
const nearRttMs = 5;
const cleanLossRatio = 0.0002;
const shortBytes = 8_000;
const lossyRatio = 0.001;
/**
 * The runtimes' HTTP/2 servers accept about 1 MiB of a stream in each round trip. From this RTT on, that limits
 * bulk data more than UDP's CPU time does.
 */
const farRttMs = 20;
/** Above this loss, the path may be dropping UDP in particular, so messages use both drivers and the first copy counts. */
const heavyLossRatio = 0.2;
/** HTTP/2 gets no copies while this much waits for it. They would delay a fallback. */
const copiedBytesMax = 2 << 20;
/** While a channel uses UDP, how often one over HTTP/2 is tried. That needs less CPU time per byte. */
const redialMs = 5_000;
/** Both drivers use one port number; the system picks one that is free for TCP. */
const bindAttempts = 10;

export async function openAutoLink(options: LinkOptions, events: LinkEvents): Promise<Link> {
  const link = new AutoLink(options, events);
  await link.listen();
  return link;
}

/** The driver selected for one peer. */
interface Choice {
  driver: DriverName;
  reason: string;
  /** The path has low latency and low loss: payloads use HTTP/2, everything else UDP. */
  near: boolean;
  /** The path is long: bulk data uses UDP. */
  far: boolean;
  /** The path is not short and loses packets, which slows TCP down: bulk data and calls use UDP. */
  lossy: boolean;
  /** Of the current UDP connection. */
  trial: Trial;
  /** UDP has lost more than `heavyLossRatio`, and still loses half of that. */
  heavyLoss: boolean;
  /** Which messages are also sent over HTTP/2. */
  copies: "none" | "payloads" | "all";
  /** UDP has worked and then failed. It is used again once it has worked for `settledMs`. */
  fellBack: boolean;
  standbyAt: Millis;
  dialedAt: Millis;
  /** The peer has been reported as unreachable, and nothing has been received from it since. */
  lost: boolean;
}

class AutoLink implements Link {
  readonly #options: LinkOptions;
  readonly #events: LinkEvents;
  readonly #choices = new Map<NodeId, Choice>();
  #http2!: Driver;
  #udp!: UdpLink;
  #cancelCheck: () => void = () => {};

  constructor(options: LinkOptions, events: LinkEvents) {
    this.#options = options;
    this.#events = events;
  }

  async listen(): Promise<void> {
    const { listen } = this.#options;
    for (let attempt = 1;; attempt++) {
      this.#http2 = await openHttp2Link(this.#options, this.#eventsOf("h2"));
      const port = Number(this.#http2.address.slice(this.#http2.address.lastIndexOf(":") + 1));
      const onChange = (peer: NodeId): void => this.#choose(peer);
      try {
        this.#udp = await openUdpLink(
          { ...this.#options, listen: { ...listen, port }, retryMsMax, onChange },
          this.#eventsOf("udp"),
        );
        break;
      } catch (error) {
        await this.#http2.close();
        if (listen.port !== 0 || attempt === bindAttempts) throw error;
      }
    }
    this.#checkLater();
  }

  get address(): string {
    return this.#http2.address;
  }

  open(peer: NodeId, address: string): void {
    if (!this.#choices.has(peer)) {
      this.#choices.set(peer, {
        driver: "h2",
        reason: "UDP has not responded yet",
        near: false,
        far: false,
        lossy: false,
        trial: new Trial(this.#now()),
        heavyLoss: false,
        copies: "none",
        fellBack: false,
        standbyAt: -Infinity,
        dialedAt: -Infinity,
        lost: false,
      });
    }
    this.#udp.open(peer, address);
    this.#http2.open(peer, address);
    // The peer may have connected first.
    this.#choose(peer);
  }

  forget(peer: NodeId): void {
    this.#choices.delete(peer);
    this.#udp.forget(peer);
    this.#http2.forget(peer);
  }

  send({ to, message }: Envelope): void {
    const over: Record<DriverName, NodeId[]> = { udp: [], h2: [] };
    for (const receiver of to) {
      const choice = this.#choices.get(receiver);
      if (choice === undefined) continue;
      const driver = this.#driverOf(choice, receiver, message);
      over[driver].push(receiver);
      if (driver === "udp" && this.#isCopied(choice, message)) over.h2.push(receiver);
    }
    if (over.udp.length > 0) this.#udp.send({ to: over.udp, message });
    if (over.h2.length > 0) this.#http2.send({ to: over.h2, message });
  }

  roomBytes(peer: NodeId): number {
    return this.#choices.get(peer)?.driver === "udp" ? this.#udp.roomBytes(peer) : Infinity;
  }

  carries(peer: NodeId): boolean {
    return this.#http2.carries(peer) || !this.#isLost(peer) && this.#udp.carries(peer);
  }

  channelTo(peer: NodeId, isBulk = false): Channel | null {
    const choice = this.#choices.get(peer);
    if (choice !== undefined && callsUseUdp(choice, isBulk)) {
      // Opening takes no round trip.
      void this.#udp.openChannel(peer);
      const channel = this.#udp.channelTo(peer);
      if (channel !== null) return channel;
    }
    const preferred = this.#http2.channelTo(peer);
    if (preferred !== null || this.#isLost(peer)) return preferred;
    const channel = this.#udp.channelTo(peer);
    if (channel !== null && choice !== undefined && this.#now() - choice.dialedAt >= redialMs) {
      choice.dialedAt = this.#now();
      void this.#http2.openChannel(peer);
    }
    return channel;
  }

  async openChannel(peer: NodeId): Promise<Channel | null> {
    return await this.#http2.openChannel(peer) ??
      (this.#isLost(peer) ? null : await this.#udp.openChannel(peer));
  }

  stats(): readonly PeerStats[] {
    const udp = new Map(this.#udp.stats().map((stats) => [stats.peer, stats]));
    return this.#http2.stats().map((stats) =>
      both(udp.get(stats.peer)!, stats, this.#choices.get(stats.peer)!)
    );
  }

  counts(): LinkCounts {
    const [udp, http2] = [this.#udp.counts(), this.#http2.counts()];
    return {
      handshakes: udp.handshakes + http2.handshakes,
      handshakesRefused: udp.handshakesRefused + http2.handshakesRefused,
      datagramsIgnored: udp.datagramsIgnored,
    };
  }

  async close(): Promise<void> {
    this.#cancelCheck();
    await Promise.all([this.#udp.close(), this.#http2.close()]);
  }

  #eventsOf(driver: DriverName): LinkEvents {
    return {
      onMessage: (from, message) => {
        const choice = this.#choices.get(from);
        if (choice !== undefined) choice.lost = false;
        this.#events.onMessage(from, message);
      },
      onUnreachable: (peer) => {
        const choice = this.#choices.get(peer);
        if (choice === undefined) return;
        // A firewall that starts dropping UDP does not make the peer unreachable. A broken HTTP/2 connection
        // is always reported: when a process dies, the kernel closes its TCP connections immediately, whereas
        // UDP gives no signal.
        if (choice.lost || driver === "udp" && this.#http2.carries(peer)) return;
        choice.lost = true;
        this.#events.onUnreachable(peer);
      },
      onNotice: (sentence) => this.#events.onNotice(sentence),
      onHandshake: (peer, clusterId) => this.#events.onHandshake?.(peer, clusterId),
      onRemoved: (peer) => this.#events.onRemoved?.(peer),
      onChannel: this.#events.onChannel,
    };
  }

  #choose(peer: NodeId): void {
    const choice = this.#choices.get(peer);
    // A peer can connect to us although `open` has not been called for it.
    if (choice === undefined) return;
    const carries = this.#udp.carries(peer);
    if (choice.driver === "udp" && !carries) {
      choice.driver = "h2";
      choice.fellBack = true;
      choice.reason = `UDP failed: ${this.#udp.failure(peer)}`;
    } else if (choice.driver === "h2" && carries && (!choice.fellBack || this.#hasSettled(peer))) {
      choice.driver = "udp";
      choice.reason = choice.fellBack ? "UDP works again" : "UDP works";
    } else if (choice.driver === "h2" && !carries && this.#udp.failure(peer) !== "") {
      choice.reason = `UDP failed: ${this.#udp.failure(peer)}`;
    }
  }

  #driverOf({ driver, near, far, lossy, trial }: Choice, receiver: NodeId, message: Message): DriverName {
    if (driver === "h2") return driver;
    const lane = laneOf(message);
    // Odd lanes carry catch-up entries and checkpoints: bulk data that is not urgent.
    const spares = lane !== controlLane &&
      (trial.drivers === "h2" || (lane % 2 === 1 ? !far && !lossy : near));
    return spares && this.#http2.carries(receiver) ? "h2" : "udp";
  }

  /** After a process has exited, UDP appears to work for another second. */
  #isLost(peer: NodeId): boolean {
    return this.#choices.get(peer)?.lost === true;
  }

  #hasSettled(peer: NodeId): boolean {
    const openSince = this.#udp.openSince(peer);
    return openSince !== null && this.#now() - openSince >= settledMs;
  }

  #isCopied(choice: Choice, message: Message): boolean {
    if (choice.copies === "all" || choice.copies === "payloads" && laneOf(message) !== controlLane) {
      return true;
    }
    return message.kind === "heartbeat" && this.#isStandbyDue(choice);
  }

  #isStandbyDue(choice: Choice): boolean {
    const now = this.#now();
    if (now - choice.standbyAt < standbyMs) return false;
    choice.standbyAt = now;
    return true;
  }

  #checkLater(): void {
    this.#cancelCheck = this.#options.runtime.clock.wakeAt(this.#now() + checkMs, () => {
      for (const [peer, choice] of this.#choices) {
        this.#assess(peer, choice);
        this.#choose(peer);
      }
      this.#checkLater();
    }, checkGraceMs);
  }

  #assess(peer: NodeId, choice: Choice): void {
    const monitor = this.#udp.monitor(peer);
    if (monitor?.rttMs != null) choice.far = monitor.rttMinMs >= farRttMs;
    // Until the connection has settled, path MTU discovery is still running.
    if (monitor === null || !this.#hasSettled(peer)) {
      choice.trial = new Trial(this.#now());
      choice.heavyLoss = false;
      choice.copies = "none";
      return;
    }
    const { rttMinMs, lossRatio, mtuBytes, hasBacklog, carriedBytes } = monitor;
    choice.near = choice.near ? !isLossy(monitor) : isNear(monitor);
    choice.lossy = rttMinMs >= nearRttMs && lossRatio > (choice.lossy ? cleanLossRatio : lossyRatio);
    choice.heavyLoss = monitor.latestLossRatio > (choice.heavyLoss ? heavyLossRatio / 2 : heavyLossRatio);
    const http2 = (): PeerStats => this.#http2.stats().find((stats) => stats.peer === peer)!;
    // On loopback or with jumbo frames, a backlog means busy nodes, which copies would make busier.
    const hasUdpBacklog = hasBacklog && (rttMinMs >= nearRttMs || mtuBytes < shortBytes);
    choice.trial.check(
      { hasUdpBacklog, udpBytes: carriedBytes, http2Bytes: () => http2().sentBytes },
      this.#now(),
    );
    const copies = choice.heavyLoss ? "all" : choice.trial.drivers === "both" ? "payloads" : "none";
    choice.copies = copies === "none" || http2().queuedBytes > copiedBytesMax ? "none" : copies;
  }

  #now(): Millis {
    return this.#options.runtime.clock.now().mono;
  }
}

function callsUseUdp({ driver, lost, heavyLoss, trial, lossy, far }: Choice, isBulk: boolean): boolean {
  return driver === "udp" && !lost && !heavyLoss && trial.drivers !== "h2" && (lossy || far && isBulk);
}

function isNear({ rttMinMs, lossRatio, mtuBytes }: PathMonitor): boolean {
  return rttMinMs < nearRttMs && lossRatio < cleanLossRatio && mtuBytes < shortBytes;
}

function isLossy({ lossRatio, mtuBytes }: PathMonitor): boolean {
  return lossRatio > lossyRatio || mtuBytes >= shortBytes;
}

function reasonOf({ driver, reason, near, trial, heavyLoss }: Choice): string {
  if (driver === "h2") return reason;
  if (trial.drivers === "h2") return `${reason}, and HTTP/2 for payloads: the path throttles UDP`;
  if (heavyLoss) return `${reason}, and HTTP/2 as well: the path loses many UDP packets`;
  return near ? `${reason}, and HTTP/2 for payloads: the path has low latency and low loss` : reason;
}

function both(udp: PeerStats, http2: PeerStats, choice: Choice): PeerStats {
  const { driver } = choice;
  return {
    ...udp,
    driver,
    reason: reasonOf(choice),
    sent: udp.sent + http2.sent,
    received: udp.received + http2.received,
    sentBytes: udp.sentBytes + http2.sentBytes,
    receivedBytes: udp.receivedBytes + http2.receivedBytes,
    dropped: udp.dropped + http2.dropped,
    reconnects: udp.reconnects + http2.reconnects,
    queuedBytes: udp.queuedBytes + http2.queuedBytes,
    connectedSince: (driver === "udp" ? udp : http2).connectedSince,
  };
}
