/** The nodes of a client: which one gets the next call, and in which order the others are tried. */
import { type Platform, randomFraction } from "../util/timer.ts";
import { Seen } from "./seen.ts";

/** A node that has failed is tried last for this long, unless it responds. */
const avoidMs = 10_000;
/** A node that has served no call for this long, while others served them, is cut off or stuck. */
const failingMs = 2_000;
/** After this long without a response, a URL may lead to another cluster. One that gets no calls may fail unnoticed. */
const silentMs = { inUse: 60_000, unused: 1_000 };
const discoveredMax = 64;
/** Discovered nodes divide a timeout into at most this many shares. */
const sharesOfDiscovered = 3;
/** So do the given nodes of one region. With more, no attempt would have the time to succeed. */
const sharesOfRegion = 5;

/** What a probe has found at a URL. */
export interface Identity {
  /** Null if it is unknown, or differs from one response to the next, as behind a load balancer. */
  readonly name: string | null;
  /** Includes the cluster, since a URL may lead to another. Null if it is unknown. */
  readonly region: string | null;
}

export interface Node extends Identity {
  readonly url: string;
  readonly isDiscovered: boolean;
  /** Of equally good nodes, a client uses the heaviest. Drawn at the first probe: workerd has no randomness at startup. */
  weight: number;
  name: string | null;
  region: string | null;
  /** The `Carillon-Identity` of its last probe; null if there was none. Undefined before that, and after a failure. */
  cluster: string | null | undefined;
  /** Its last probe has found it ready, and it has not failed since. */
  isReady: boolean;
  /** It has become the current node or that of a shard, and has not failed since. */
  isChosen: boolean;
  /** It has responded since then. */
  isResponsive: boolean;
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
}

export class Nodes {
  readonly platform: Platform;
  readonly seen: Seen = new Seen();
  /** Those that the client was given come first. */
  all: readonly Node[];
  /** See `TransportOptions`. */
  readonly waitsForRate: boolean;
  /** The node that gets the next call, unless a hint names another. */
  current: Node;
  /** The coordinator, while write_loop.ts keeps the client there. */
  followed: Node | null = null;
  /** Whether any node has ever responded. */
  hasResponded = false;
  /** Grows whenever `current` or `neighbours` may have changed. */
  changes = 0;
  /** What ends each long poll that only waits, with its node. */
  readonly waits: Map<() => void, Node> = new Map();
  /** The only cluster that gets calls. Null until a node that gets them has reported one. */
  #cluster: string | null = null;
  readonly #given: number;
  #sharesOfGiven: number;

  constructor(platform: Platform, urls: readonly string[], waitsForRate: boolean = false) {
    this.platform = platform;
    this.waitsForRate = waitsForRate;
    this.#given = this.#sharesOfGiven = urls.length;
    this.all = urls.map((url) => this.#newNode(url, false));
    this.current = this.all[0]!;
    this.current.isChosen = true;
  }

  /** A call that can fail over gives each node this share of its timeout, in case the node hangs. */
  get shares(): number {
    return Math.min(this.all.length, Math.max(this.#sharesOfGiven, sharesOfDiscovered));
  }

  /** The ready nodes in the region of the current one. */
  neighbours(): Node[] {
    const home = this.current.region;
    return this.all.filter(({ isReady, region }) => isReady && region !== null && region === home);
  }

  /** All nodes, starting with `first`. Among equals, the list is followed from there. */
  from(first: Node): readonly Node[] {
    const { all } = this;
    if (all.length === 1) return all;
    const at = all.indexOf(first);
    const now = this.platform.clock.mono();
    const others = [...all.slice(at + 1), ...all.slice(0, Math.max(0, at))].sort((a, b) =>
      Number(a.avoidedUntil > now) - Number(b.avoidedUntil > now) || a.rank - b.rank
    );
    return [first, ...others];
  }

  /** Whether a write that cannot fail over may be sent there without a probe. */
  isTrusted(node: Node): boolean {
    return this.all.length === 1 || node.isResponsive;
  }

  /** Whether a call may be sent there without a probe of its cluster. */
  isVerified(node: Node): boolean {
    return this.#cluster === null || node.cluster !== undefined && !this.isForeign(node) &&
        this.platform.clock.mono() - node.heardAt < (node.isResponsive ? silentMs.inUse : silentMs.unused);
  }

  isForeign({ cluster }: Pick<Node, "cluster">): boolean {
    return this.#cluster !== null && !!cluster && cluster !== this.#cluster;
  }

  /** Records the cluster that a probe has found. If all given URLs lead to a new one, a restore has replaced the old. */
  found(node: Node, cluster: Node["cluster"], getsCalls: boolean = node.isResponsive): void {
    node.cluster = cluster;
    if (cluster !== undefined) node.heardAt = this.platform.clock.mono();
    if (!cluster) return;
    if (getsCalls) this.#cluster ??= cluster;
    if (this.all.every((other) => other.isDiscovered || other.cluster === cluster)) this.#cluster = cluster;
    if (this.isForeign(node)) this.leave(node);
  }

  responded(node: Node): void {
    this.hasResponded = true;
    node.heardAt = this.platform.clock.mono();
    node.avoidedUntil = 0;
    node.isResponsive = node.isChosen;
    const { avoidedUntil } = this.current;
    if (avoidedUntil > node.heardAt) this.use(node);
  }

  /** Sends the next calls to a node that has just responded. */
  use(node: Node): void {
    // It may hang unnoticed once it gets no calls. A shard that keeps it chooses it again.
    this.current.isChosen = this.current.isResponsive = false;
    this.current = node;
    node.isChosen = node.isResponsive = true;
    this.changes++;
  }

  /** Starts the next call at another node, because this one has failed. The polls that wait there follow. */
  leave(node: Node): void {
    node.avoidedUntil = this.platform.clock.mono() + avoidMs;
    node.failingSince = Infinity;
    node.isReady = node.isChosen = node.isResponsive = false;
    if (!this.isForeign(node)) node.cluster = undefined;
    this.changes++;
    for (const [end, at] of this.waits) if (at === node) end();
    if (node !== this.current) return;
    this.current = this.from(node)[1] ?? node;
    this.current.isChosen = true;
    this.current.isResponsive = false;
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

  /** Records the result of a probe. */
  identify(node: Node, found: Identity & { readonly isReady: boolean }): void {
    this.changes++;
    // The address of a removed node may have been given to another machine.
    if (node.isDiscovered && found.name !== null && found.name !== node.name) return this.#remove(node);
    // It may have failed during the probe.
    node.isReady = found.isReady && node.avoidedUntil <= this.platform.clock.mono();
    if (!found.isReady) return;
    [node.name, node.region] = [found.name, found.region];
    // A node on the client's own machine is nearer than probes can tell.
    node.weight ||= randomFraction(this.platform) + Number(isLocal(new URL(node.url)));
    this.#sharesOfGiven = sharesOf(this.all.slice(0, this.#given));
  }

  /** For a node that a probe has just found ready. */
  addDiscovered(url: string, { name, region }: Identity): void {
    if (this.all.some((node) => node.url === url)) return;
    if (this.all.length === this.#given + discoveredMax) {
      const failed = this.all.find(({ isDiscovered, isReady }) => isDiscovered && !isReady);
      if (failed === undefined) return;
      this.#remove(failed);
    }
    const node = { ...this.#newNode(url, true), name, rank: this.current.rank };
    this.all = [...this.all, node];
    this.identify(node, { name, region, isReady: true });
  }

  #remove(node: Node): void {
    this.leave(node);
    this.all = this.all.filter((other) => other !== node);
  }

  #newNode(url: string, isDiscovered: boolean): Node {
    return {
      url,
      isDiscovered,
      weight: 0,
      name: null,
      region: null,
      cluster: undefined,
      isReady: false,
      isChosen: false,
      isResponsive: false,
      rank: 0,
      avoidedUntil: 0,
      heardAt: -Infinity,
      pingedAt: -Infinity,
      failingSince: Infinity,
      hasBatches: null,
      recheckAt: 0,
    };
  }
}

/** The nearest, and of those a random one. A client always prefers the same, and different clients spread. */
export function preferred(nodes: readonly Node[]): Node | undefined {
  return [...nodes].sort((a, b) => a.rank - b.rank || b.weight - a.weight)[0];
}

export function isLocal({ hostname }: URL): boolean {
  return /^((.*\.)?localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[::1?\])$/.test(hostname);
}

function sharesOf(nodes: readonly Node[]): number {
  const counts = new Map<string | null, number>();
  for (const { region } of nodes) counts.set(region, (counts.get(region) ?? 0) + 1);
  return [...counts].reduce(
    (sum, [region, count]) => sum + (region === null ? count : Math.min(count, sharesOfRegion)),
    0,
  );
}
