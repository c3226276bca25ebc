/**
 * Moves a client to the nearest healthy region, and to a random node of it. Calls trigger the measurements, which run in the
 * background, so an idle client sends nothing and has no timer. They also tell which node is at each URL.
 */
import type { Send } from "../requests/send.ts";
import type { Timers } from "../util/timer.ts";
import type { Closing } from "./closing.ts";
import { Deadline } from "./deadline.ts";
import { type Identity, type Node, type Nodes, preferred } from "./nodes.ts";

const intervalMs = 30_000;
/** While calls are forwarded to nodes that may be among the client's own. */
const hurriedMs = 3_000;
/** The fastest counts: the first includes the connection, and any may have waited. */
const samples = 3;
/** The current node is busy with this client's calls, so it is measured this much more often before it is left. */
const rechecks = 2;
const probeMs = 2_000;

interface Measurement extends Identity, Pick<Node, "cluster"> {
  /** Infinity if the node did not respond. */
  readonly roundTripMs: number;
  readonly isReady: boolean;
}

const unreachable: Measurement = {
  roundTripMs: Infinity,
  isReady: false,
  name: null,
  region: null,
  cluster: undefined,
};
/** Another program has responded. No node has this name. */
const foreign: Measurement = { ...unreachable, name: "" };

export class Nearest {
  readonly #clock: Timers;
  readonly #nodes: Nodes;
  readonly #send: Send;
  readonly #closing: Closing;
  #dueAt = 0;
  #measuredAt = -Infinity;
  #usesData = false;
  #rechecksLeft = 0;
  #isRechecking = false;

  constructor(nodes: Nodes, send: Send, closing: Closing) {
    this.#clock = nodes.platform.clock;
    this.#nodes = nodes;
    this.#send = send;
    this.#closing = closing;
  }

  /**
   * To be called with every call. A program that makes only one measures nothing. One that only administers is not
   * spread, because each node has its own status and events.
   */
  poll(isForData: boolean = false): void {
    this.#usesData ||= isForData;
    const now = this.#clock.mono();
    if (now < this.#dueAt || !this.#nodes.hasResponded) return;
    this.#measuredAt = now;
    this.#dueAt = now + intervalMs;
    this.#rechecksLeft = rechecks;
    // In a Worker, a measurement never finishes if its request has ended.
    this.#isRechecking = false;
    const measured = new Map<Node, Measurement>();
    for (const node of this.#nodes.all) {
      if (node.avoidedUntil > now) measured.set(node, unreachable);
      // Each result is used immediately, so that a node that hangs does not delay the choice.
      else void this.#probe(node).then((measurement) => this.#choose(measured.set(node, measurement)));
    }
  }

  /** Measures again soon if one of these replicas may be at a URL that was not ready. */
  lookFor(names: readonly string[]): void {
    const mayBeOne = ({ name, region }: Node): boolean =>
      name === null ? region === null : names.includes(name);
    if (!this.#nodes.all.some((node) => !node.isReady && mayBeOne(node))) return;
    this.#dueAt = Math.min(this.#dueAt, this.#measuredAt + hurriedMs);
  }

  /** Sends no token. */
  async measure(url: string): Promise<Measurement> {
    const deadline = new Deadline(this.#clock, undefined, this.#closing, probeMs);
    let roundTripMs = Infinity;
    let isReady = false;
    let region: string | null = null;
    let cluster: string | null = null;
    const names = new Set<string | null>();
    try {
      for (let sample = 0; sample < samples; sample++) {
        const sentAt = this.#clock.mono();
        const answer = await this.#send(`${url}/readyz`, {
          method: "GET",
          headers: {},
          signal: deadline.signal,
        });
        await answer.bytes();
        if (answer.header("carillon-position") === null) return foreign;
        roundTripMs = Math.min(roundTripMs, this.#clock.mono() - sentAt);
        isReady = answer.status === 200;
        cluster = answer.header("carillon-identity");
        const members = answer.header("carillon-cluster");
        region = members && `${members} ${answer.header("carillon-region")}`;
        names.add(answer.header("carillon-served-by"));
      }
      return { roundTripMs, isReady, region, cluster, name: names.size === 1 ? [...names][0]! : null };
    } catch {
      // That is the result. A call that goes to this node reports the cause.
      return unreachable;
    } finally {
      deadline.clear();
    }
  }

  async #probe(node: Node): Promise<Measurement> {
    const measurement = await this.measure(node.url);
    this.#nodes.found(node, measurement.cluster);
    this.#nodes.identify(node, measurement);
    return measurement;
  }

  #choose(measured: Map<Node, Measurement>): void {
    const nodes = this.#nodes;
    if (!measured.has(nodes.current)) return;
    for (const node of measured.keys()) if (nodes.isForeign(node)) measured.set(node, unreachable);
    const sorted = [...measured].sort(([, a], [, b]) =>
      Number(b.isReady) - Number(a.isReady) || a.roundTripMs - b.roundTripMs || 0
    );
    let [rank, best] = [0, sorted[0]![1]];
    for (const node of nodes.all) node.rank = nodes.all.length;
    for (const [node, measurement] of sorted) {
      if (isWorse(measurement, best)) [rank, best] = [rank + 1, measurement];
      node.rank = rank;
    }
    if (this.#isRechecking) return;
    if (nodes.current.rank === 0) return this.#spread(measured);
    if (measured.get(nodes.current)!.roundTripMs !== Infinity && this.#rechecksLeft-- > 0) {
      return void this.#recheck(nodes.current, measured);
    }
    const now = this.#clock.mono();
    const nearest = nodes.all.find(({ rank, avoidedUntil }) => rank === 0 && avoidedUntil <= now);
    if (nearest === undefined) return;
    nodes.use(nearest);
    this.#spread(measured);
  }

  /** After each round, so that clients return to a node that has restarted. Between regions, the list still decides. */
  #spread(measured: Map<Node, Measurement>): void {
    const nodes = this.#nodes;
    if (!this.#usesData || !nodes.all.every((node) => measured.has(node))) return;
    if (nodes.followed === nodes.current) return;
    const node = preferred(nodes.neighbours());
    if (node?.rank === 0 && node !== nodes.current) nodes.use(node);
  }

  async #recheck(node: Node, measured: Map<Node, Measurement>): Promise<void> {
    this.#isRechecking = true;
    measured.set(node, await this.#probe(node));
    this.#isRechecking = false;
    this.#choose(measured);
  }
}

/** Small differences are noise, and do not override the order of the list. */
function isWorse(one: Measurement, best: Measurement): boolean {
  return best.isReady && !one.isReady ||
    one.roundTripMs > Math.max(best.roundTripMs * 1.5, best.roundTripMs + 10);
}
