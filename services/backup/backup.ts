/**
 * A point-in-time backup of all keys and logs, taken while writes continue. Each replica on this node opens a
 * view of its state at the same position; the views are read afterwards.
 */
import { CarillonError } from "../../core/errors.ts";
import { comparePositions, type Position, start } from "../../core/position.ts";
import { groupById, groupsReaching, type Topology } from "../../core/topology.ts";
import type { CallOptions, Entry, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { ready } from "../call/ready.ts";
import type { Replica } from "../replica/replica.ts";
import { learns, unreachableGroup } from "../replica/replicas.ts";
import { activeCatalogIn, confirmCatalog, listedNow } from "./catalog.ts";
import { awaitingVotes, invalidated, unavailable, what } from "./errors.ts";
import type { BackedUpLog, Listed } from "./logs.ts";
import { type Lack, lackOf, type Missing, type Undecided, undecidedIn } from "./missing.ts";
import { complete, Cut, takeAt } from "./parked.ts";
import { reach } from "./reach.ts";
import { Taken } from "./taken.ts";

export interface BackupOptions extends CallOptions {
  /** Omits unreachable groups instead of failing. */
  readonly partial?: boolean;
}

export interface Backup {
  /** The backup contains exactly the commands ordered up to this position. */
  readonly position: Version;
  readonly groups: readonly string[];
  /** Absent if the backup is complete. */
  readonly missing?: Missing;
  /** Number of entries. */
  readonly keys: number;
  /** The approximate size of all keys, values and records. */
  readonly bytes: number;
  /** Sorted by name. */
  readonly logs: readonly BackedUpLog[];
  /** Yields the entries in batches, in no particular order. */
  entries(): AsyncIterable<readonly Entry[]>;
  /** Must always be called: until then, obsolete data files cannot be deleted. */
  close(): void;
}

/**
 * An attempt is invalidated if a replica installs a checkpoint or keys move, which rarely happens repeatedly.
 */
export const triesMax = 5;

/**
 * Uses this node's replicas alone; see gathered.ts. Unless `partial` is set, throws `unreachable` if this node lacks a replica of some group, and `no-quorum`
 * if a group is down.
 */
export async function takeBackup(context: Context, options: BackupOptions | undefined): Promise<Backup> {
  for (let tries = 1;; tries++) {
    const attempt = new Attempt(context, options);
    try {
      return await attempt.run(tries > 1);
    } catch (error) {
      attempt.abandon();
      if (!attempt.isInvalidated || tries === triesMax) throw error;
    }
  }
}

class Attempt {
  /** A concurrent change invalidated this attempt, so a retry may succeed. */
  isInvalidated = false;
  readonly #context: Context;
  readonly #options: BackupOptions;
  readonly #stop = new AbortController();
  readonly #cuts = new Map<Replica, Cut>();
  /** The names of the omitted groups. */
  readonly #absent = new Set<string>();
  /** The first group's catalog at the backup position, if it was the active one then. */
  #listed: readonly Listed[] | null = null;
  #undecided: Undecided | null = null;

  constructor(context: Context, options: BackupOptions = {}) {
    this.#context = context;
    this.#options = options;
  }

  async run(isRepeated: boolean): Promise<Backup> {
    const context = this.#context;
    const { signal } = this.#options;
    const abort = (): void => this.#stop.abort();
    if (signal?.aborted) abort();
    signal?.addEventListener("abort", abort);
    try {
      this.#checkReplicas(isRepeated);
      // Read before the quorum checks, so that the groups have every deletion that this list reflects.
      const before = listedNow(context);
      const topologyBefore = { ...context.orderer.topology };
      const all = this.#served();
      const current = await this.#reached(all, (replica, options) => ready(context, replica, options, what));
      // Every write that was acknowledged before the call is at or before this position, and no replica is past it.
      const position = current.map(({ applied }) => applied).sort(comparePositions).at(-1) ?? start;
      // All replicas are registered in this tick, so none can have advanced in between.
      await this.#reached(current, (replica, options) => this.#takeAt(replica, position, options));
      await this.#complete();
      const isListed = this.#listed !== null || await confirmCatalog(context, this.#options);
      const listing = this.#listed === null
        ? { before, after: listedNow(context) }
        : { before: this.#listed, after: [] };
      this.#checkReplicas(true);
      const served = this.#served();
      const ids = ({ groups }: Topology): string => groups.map(({ id }) => id).join();
      if (
        ids(context.orderer.topology) !== ids(topologyBefore) || served.length !== all.length ||
        served.some((replica) => !all.includes(replica))
      ) {
        throw this.#invalidated("the groups changed during the backup");
      }
      const views = all.flatMap((replica) => this.#cuts.get(replica)?.view ?? []);
      return new Taken(context, topologyBefore, position, views, listing, this.#lack(isListed));
    } finally {
      signal?.removeEventListener("abort", abort);
    }
  }

  abandon(): void {
    this.#stop.abort();
    for (const cut of this.#cuts.values()) {
      cut.end();
      cut.view.close();
    }
  }

  /** Excludes replicas that are still catching up with a new group, whose state is stale. */
  #served(): readonly Replica[] {
    const { replicas, orderer } = this.#context;
    return replicas.ofUsers.filter(({ groups }) => groups.every((id) => learns(orderer, id)));
  }

  #checkReplicas(retryable: boolean): void {
    if (this.#options.partial !== true) checkReplicas(this.#context, retryable);
  }

  /** Returns the replicas for which `wait` resolved. */
  async #reached(
    replicas: readonly Replica[],
    wait: (replica: Replica, options: CallOptions) => Promise<void>,
  ): Promise<readonly Replica[]> {
    const options = { ...this.#options, signal: this.#stop.signal };
    const absences = await Promise.all(
      replicas.map((replica) => reach(this.#context, replica, options, (own) => wait(replica, own))),
    );
    const found = absences.filter((absence) => absence !== null);
    if (this.isInvalidated) {
      throw this.#invalidated("a replica was restored from another node during the backup");
    }
    if (found.length > 0 && (options.partial !== true || found.length === replicas.length)) {
      throw unavailable(found, found.length < replicas.length);
    }
    for (const { groups } of found) for (const name of groups) this.#absent.add(name);
    return replicas.filter((_, index) => absences[index] === null);
  }

  /** Opens a view of the replica when its state is exactly at `position`. */
  async #takeAt(replica: Replica, position: Position, options: CallOptions): Promise<void> {
    const isTaken = await takeAt(this.#context, replica, position, options, () => {
      // The learners of a group can change at any time.
      this.#checkReplicas(true);
      this.#cuts.set(replica, new Cut(this.#context, replica));
      this.#listed = activeCatalogIn(this.#context, replica) ?? this.#listed;
    });
    if (!isTaken) this.isInvalidated = true;
  }

  /** Waits for the commands that were parked at the position. Only a partial backup may omit some. */
  async #complete(): Promise<void> {
    const cuts = [...this.#cuts.values()];
    const invalidReason = await complete(this.#context, cuts, {
      ...this.#options,
      signal: this.#stop.signal,
    });
    if (invalidReason !== null) throw this.#invalidated(invalidReason);
    this.#undecided = undecidedIn(this.#context.orderer.topology, cuts);
    if (this.#undecided !== null && this.#options.partial !== true) throw awaitingVotes(this.#undecided);
  }

  /** Null if nothing is missing. */
  #lack(isListed: boolean): Lack | null {
    const { orderer } = this.#context;
    const { topology } = orderer;
    const needed = topology.groups.filter(({ spans }) => spans.length === 0).flatMap(({ id }) =>
      groupsReaching(topology, id)
    );
    const unlearned = needed.filter((id) => !learns(orderer, id)).map((id) => groupById(topology, id).name);
    const groups = topology.groups.map(({ name }) => name).filter((name) =>
      this.#absent.has(name) || unlearned.includes(name)
    );
    return lackOf(groups, this.#undecided, isListed);
  }

  #invalidated(why: string): CarillonError {
    this.isInvalidated = true;
    return invalidated(why);
  }
}

/** `retryable`: the node had all groups a moment ago, so a new request may be forwarded to one that has them now. */
function checkReplicas({ orderer, replicas }: Context, retryable: boolean): void {
  const { groups, nodes } = orderer.topology;
  const lacking = groups.find(({ id }) => !learns(orderer, id));
  if (lacking === undefined) {
    if (groups.some(({ spans }) => spans.length === 0)) replicas.catalog();
    return;
  }
  const able = nodes.filter(({ id }) => groups.every(({ learners }) => learners.includes(id)));
  const remedy = able.length > 0
    ? `ask ${able.map(({ name }) => name).join(" or ")}, which have all groups`
    : "gathering it from other nodes requires that all nodes are upgraded";
  const { facts } = unreachableGroup(orderer, lacking.id);
  throw new CarillonError(
    "unreachable",
    `Cannot make a backup here: this node has no replica of group "${lacking.name}"; ${remedy}`,
    { retryable, facts: { ...facts, nodes: able.map(({ name }) => name) } },
  );
}
