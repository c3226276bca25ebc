/**
 * The readiness probe of a pod. Kubernetes evicts an unready pod without asking its disruption budget, so the probe fails
 * only if the groups can spare the node (docs/design/placement.md#evictions).
 *
 * The probe also fails if the node votes in a group without a coordinator. That shows the budget a region that is cut off, while
 * the region's other pods keep serving. The cost is that an unready node calls every peer at each probe.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { ClusterNode } from "../document/document.ts";
import { answerTo, isOutdated, type Question } from "./answer.ts";
import type { Condition, Fitness, PodState } from "./report.ts";
import type { Runtime } from "../../runtime.ts";
import { randomFraction, sleep } from "../../util/timer.ts";

export interface EvictionProbeOptions {
  readonly runtime: Runtime;
  readonly self: NodeId;
  /** Asks all peers whether this node alone may stop. */
  readonly ask: () => Promise<Question>;
}

/** Kubernetes needs three failed probes to see a change, and a pod that it has evicted meanwhile runs for 5 s more. */
const settleMs: Millis = 12_000;
/** Without a probe for this long, the node does not know what Kubernetes sees. */
const probedWithinMs: Millis = 12_000;
/** A probe that times out counts as failed. */
const respondWithinMs: Millis = 3_000;
/** The route needs no token, so requests share an answer. */
const reuseMs: Millis = 1_000;
/** Two nodes that ask at the same time may both be refused. */
const jitterMs: Millis = 200;
const connectMs: Millis = 1_000;

export class EvictionProbe {
  readonly #options: EvictionProbeOptions;
  readonly #startedAt: Millis;
  /** A pod is unready until its first probe has passed. */
  #isFailing = true;
  #hasPassed = false;
  #isAsking = false;
  #changedAt: Millis;
  #probedAt: Millis = -Infinity;
  #decision: Promise<void> | null = null;

  constructor(options: EvictionProbeOptions) {
    this.#options = options;
    this.#startedAt = this.#changedAt = options.runtime.clock.mono();
  }

  /** Undefined if nothing probes this node. */
  get state(): PodState | undefined {
    const { clock, resources } = this.#options.runtime;
    const now = clock.mono();
    const awaitsProbe = now - this.#startedAt < probedWithinMs &&
      resources.machine?.().deployment === "container";
    if (now - this.#probedAt > probedWithinMs) return awaitsProbe ? "starting" : undefined;
    const isSettled = now - this.#changedAt >= settleMs;
    if (this.#isFailing) return isSettled ? "evictable" : "failing";
    return isSettled && !this.#isAsking ? "ready" : "uncertain";
  }

  /** Whether the probe fails. While the peers give no answer, the previous result stands. */
  async fails(condition: Condition): Promise<boolean> {
    const { clock } = this.#options.runtime;
    if (clock.mono() - this.#probedAt > probedWithinMs && this.#isFailing) this.#changedAt = clock.mono();
    this.#probedAt = clock.mono();
    if (condition === "unready") {
      this.#decision ??= this.#decide().finally(() => clock.after(reuseMs, () => this.#decision = null));
      await Promise.race([this.#decision, sleep(clock, respondWithinMs)]);
    } else this.#set(condition === "ending");
    return this.#isFailing;
  }

  #set(isFailing: boolean): void {
    if (isFailing !== this.#isFailing) this.#changedAt = this.#options.runtime.clock.mono();
    this.#isFailing = isFailing;
    this.#hasPassed ||= !isFailing;
  }

  /** The node announces its intent before it asks, so of two nodes that decide together, at least one sees the other. */
  async #decide(): Promise<void> {
    const { runtime, ask } = this.#options;
    await sleep(runtime.clock, randomFraction(runtime) * jitterMs);
    this.#isAsking = true;
    try {
      const changedAt = this.#changedAt;
      const question = await ask();
      if (isOutdated(question)) return;
      const isSpared = await this.#isSpared(question);
      // A later probe may have found the node ready or stopping.
      if (changedAt === this.#changedAt) this.#set(isSpared);
    } finally {
      this.#isAsking = false;
    }
  }

  async #isSpared(question: Question): Promise<boolean> {
    const { document, reports } = question;
    const { self, runtime } = this.#options;
    // A starting node that serves no group yet must not look ready to "kubectl wait".
    if (!this.#hasPassed && !reports.get(self)?.groups.some(({ hasCoordinator }) => hasCoordinator)) {
      return true;
    }
    const peers = document.nodes.filter(({ id }) => id !== self);
    const evictable = peers.filter((peer) => this.#mayBeEvicted(peer, reports.get(peer.id))).map(({ id }) =>
      id
    );
    const judge = (unreachable: readonly ClusterNode[]): boolean =>
      answerTo({ ...question, eviction: { evictable, unreachable: unreachable.map(({ id }) => id) } })
        .answer === "yes";
    if (judge([])) return true;
    const missing = peers.filter(({ id }) => !reports.has(id));
    if (!judge(missing)) return false;
    const stopped = await Promise.all(missing.map(({ link }) => hasStopped(runtime, link)));
    return judge(missing.filter((_, at) => !stopped[at]));
  }

  /** A pod that is unready already does not yield to one that only might be. */
  #mayBeEvicted({ isDrained }: ClusterNode, report: Fitness | undefined): boolean {
    if (report?.pod === undefined) return isDrained === true || report?.trouble !== null;
    return report.pod !== "ready" && !(report.pod === "uncertain" && this.#isFailing);
  }
}

/** Silence may be a partition. A refused connection, or a name without an address, shows that the process is down. */
function hasStopped(runtime: Runtime, link: string): Promise<boolean> {
  return new Promise((resolve) => {
    const cancel = runtime.clock.after(connectMs, () => stream.close());
    const stream = runtime.openStream(`http://${link}/`, {}, {
      onOpen: () => stream.close(),
      onDrain() {},
      onClose(reason) {
        cancel();
        resolve(/ECONNREFUSED|connection refused|ENOTFOUND/i.test(reason));
      },
    });
  });
}
