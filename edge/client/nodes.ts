/** The nodes of a client: which one gets the next call, and in which order the others are tried. */
import type { Platform } from "../util/timer.ts";

/** A node that has failed is tried last for this long, unless it responds. */
const avoidMs = 10_000;
/** A node that has served no call for this long, while others served them, is cut off or stuck. */
const failingMs = 2_000;

export interface Node {
  readonly url: string;
  /** 0 for the nearest nodes, and while nothing has been measured. Nodes with the same rank are equally good. */
  rank: number;
  avoidedUntil: number;
  heardAt: number;
  pingedAt: number;
  /** Since when other nodes have served the calls that began here; Infinity if it has served the last one. */
  failingSince: number;
  /** Whether /v1/batch works; null if that is unknown. If it does not, it is checked again at `recheckAt`. */
  hasBatches: boolean | null;
  recheckAt: number;
  /** The verbs that its last response to a batch has listed. */
  verbs: readonly string[];
}

export class Nodes {
  readonly platform: Platform;
  readonly all: readonly Node[];
  /** See `TransportOptions`. */
  readonly waitsForRate: boolean;
  /** The node that gets the next call. */
  current: Node;
  /** Whether any node has ever responded. */
  hasResponded = false;
  /** The current node has responded, and has not failed since. */
  #isResponsive = false;

  constructor(platform: Platform, urls: readonly string[], waitsForRate: boolean = false) {
    this.platform = platform;
    this.waitsForRate = waitsForRate;
    this.all = urls.map((url) => ({
      url,
      rank: 0,
      avoidedUntil: 0,
      heardAt: -Infinity,
      pingedAt: -Infinity,
      failingSince: Infinity,
      hasBatches: null,
      recheckAt: 0,
      verbs: [],
    }));
    this.current = this.all[0]!;
  }

  /** All nodes, starting with `first`. Among equally good ones, the list is followed from there. */
  from(first: Node): readonly Node[] {
    const { all } = this;
    if (all.length === 1) return all;
    const at = all.indexOf(first);
    const now = this.platform.clock.mono();
    const others = [...all.slice(at + 1), ...all.slice(0, at)].sort((a, b) =>
      Number(a.avoidedUntil > now) - Number(b.avoidedUntil > now) || a.rank - b.rank
    );
    return [first, ...others];
  }

  /** Whether a write that cannot fail over may be sent there without a probe. */
  isTrusted(node: Node): boolean {
    return this.all.length === 1 || this.#isResponsive && node === this.current;
  }

  responded(node: Node): void {
    this.hasResponded = true;
    node.heardAt = this.platform.clock.mono();
    node.avoidedUntil = 0;
    const { avoidedUntil } = this.current;
    if (node === this.current || avoidedUntil > 0 && avoidedUntil > this.platform.clock.mono()) {
      this.use(node);
    }
  }

  /** Sends the next calls to a node that has just responded. */
  use(node: Node): void {
    this.current = node;
    this.#isResponsive = true;
  }

  /** Starts the next call at another node, because this one has failed. */
  leave(node: Node): void {
    node.avoidedUntil = this.platform.clock.mono() + avoidMs;
    node.failingSince = Infinity;
    if (node !== this.current) return;
    this.#isResponsive = false;
    this.current = this.from(node)[1] ?? node;
  }

  /** A request got no response in `ms`. If the node has responded to others in the second half, the cause is elsewhere. */
  timedOut(node: Node, sentAt: number, ms: number): void {
    if (node.heardAt < sentAt + ms / 2) this.leave(node);
  }

  /** A call has succeeded at another node, after it had failed at this one. */
  servedElsewhere(node: Node): void {
    const now = this.platform.clock.mono();
    node.failingSince = Math.min(node.failingSince, now);
    if (now - node.failingSince >= failingMs) this.leave(node);
  }
}
