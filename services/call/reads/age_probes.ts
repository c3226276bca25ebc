/**
 * Makes an occasional quorum read at every replica that has made none (docs/design/reads.md). A bounded read is most needed in an
 * outage, when it is too late to find out how recent the replica is.
 */
import { groupById, hasGroup, isPartial, metaId } from "../../../core/topology.ts";
import type { Replica } from "../../replica/replica.ts";
import type { Context } from "../context.ts";

const probeMs = 10_000;
/** A replica that is this recent skips its probe. */
const recentMs = 1_000;

export class AgeProbes {
  readonly #context: Context;
  /** The replicas of this round, and how to cancel their probes. */
  readonly #probed = new Map<Replica, () => void>();
  #cancelTimer: (() => void) | null = null;
  #isClosed = false;

  constructor(context: Context) {
    this.#context = context;
  }

  start(): void {
    if (this.#isClosed) return;
    // Without a quorum, the last round is still waiting.
    this.#cancel();
    this.#cancelTimer = this.#context.after(probeMs, () => this.start());
    this.adopt();
  }

  /** Call when there may be new replicas. */
  adopt(): void {
    if (this.#cancelTimer === null) return;
    const { replicas, freshness } = this.#context;
    for (const replica of replicas.all) {
      if (
        this.#probed.has(replica) || !this.#isWorthProbing(replica) || freshness.ageMs(replica) < recentMs
      ) continue;
      this.#probed.set(replica, freshness.confirm(replica, () => {}));
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#cancel();
  }

  #isWorthProbing({ home, groups }: Replica): boolean {
    const { topology, self } = this.#context.orderer;
    // A merge of several groups would make the idle ones advance, which writes to their logs.
    if (groups.length > 1 || !hasGroup(topology, home)) return false;
    const { acceptors } = groupById(topology, home);
    // The only acceptor always has its quorum.
    if (acceptors.includes(self)) return acceptors.length > 1;
    // A node that gets the configuration through the relay tree would have to open links.
    return home !== metaId || !isPartial(topology);
  }

  #cancel(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
    for (const cancel of this.#probed.values()) cancel();
    this.#probed.clear();
  }
}
