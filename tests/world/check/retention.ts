/**
 * Decides whether a node may answer `compacted`. History survives restarts, checkpoint transfers, lost
 * disks and moves. Only its bound, a full or damaged disk, erasure, a purge and the loss of a group may shorten it.
 */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { formatPosition, start } from "../../../core/position.ts";
import { defaultCheckpointLimits } from "../../../edge/storage/checkpoints/limits.ts";
import { type KeyRange, overlap } from "../../../services/machines/keys.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import type { ExcuseName } from "../../search/excuses.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Incarnation } from "../machine.ts";
import type { Plan } from "../plan.ts";
import type { World } from "../world.ts";
import { isLowered } from "./limits.ts";

/** A watch or a read of the past. */
export interface Lookback {
  readonly who: string;
  readonly position: string;
  /** Default: all keys. */
  readonly range?: KeyRange;
  /** At least the size of all changes since the position, if the caller knows that. */
  readonly bytes?: number;
}

const everything = [{ from: "", to: null }];
/** A node reports a full disk for 3 s, and may drop history meanwhile. */
const fullForMs: Millis = 4_000;

/** Whether a former owner erases the history of moved keys within a run. */
export function erasesEarly({ checkpoints }: Plan): boolean {
  return checkpoints.eraseAfterMs < defaultCheckpointLimits.eraseAfterMs;
}

export class Retention {
  readonly #world: World;
  /** The ranges that have moved, by the position of their arrival. */
  readonly #arrivals = new Map<string, KeyRange>();
  /** A replica no longer knows its first write once that is evicted. */
  readonly #firstWrites = new Set<string>();
  /** The purges that clients have sent. One without a position has not succeeded, and may be applied at any time. */
  readonly #purges: { readonly range: KeyRange; position?: string }[] = [];
  /** By node: when its disk was last found full, and a position from which it has had space again. */
  readonly #full = new Map<NodeId, { readonly refusals: number; readonly at: Millis; upTo: string | null }>();

  /** The cache misses of each process, and the oldest position of each history, at the last sample. */
  readonly #sampled = new WeakMap<object, string | number>();

  constructor(world: World) {
    this.#world = world;
  }

  sample(): void {
    const { plan } = this.#world;
    if (plan.work.clients.history !== undefined) {
      this.#count();
      this.noteFirstWrites();
    }
    this.#noteArrivals();
    this.#noteFullDisks();
  }

  /** Call before a purge is sent, and call the result with its position if it succeeds, or with "" if it had no effect. */
  purging(range: KeyRange): (position: string) => void {
    const index = this.#purges.push({ range }) - 1;
    return (position) => this.#purges[index]!.position = position;
  }

  /** Call when a node has answered `compacted`. */
  compacted(lookback: Lookback, error: CarillonError): void {
    demand(
      !this.promises(lookback),
      "retention",
      () => `${lookback.who} should have the history after ${lookback.position}: ${error.message}`,
    );
    this.#world.coverage.add("history: compacted");
  }

  promises(lookback: Lookback): boolean {
    const limit = this.#limitOf(lookback);
    return limit === null || !excused(limit);
  }

  /** Why the history may be too short; null if it must not be. */
  #limitOf({ position, bytes, range = everything[0]! }: Lookback): ExcuseName | null {
    const { plan, residency, losses } = this.#world;
    if (isLowered(plan, "historyBytes") && (bytes ?? Infinity) > plan.serviceLimits.historyBytes / 2) {
      return "lowered-limit";
    }
    const mayBePurged = this.#purges.some((purge) =>
      overlap(purge.range, range) && (purge.position === undefined || purge.position > position)
    );
    if (mayBePurged) return "purged-history";
    const groups = losses.groupsOf(range);
    if (
      this.haveMoved(range, position) &&
      (erasesEarly(plan) || groups.some((group) => residency.wasRemoved(group)))
    ) {
      return "moved-history";
    }
    return this.faultIn(groups, position);
  }

  /** What may have cost these groups their history or messages after the position, whatever their limits. */
  faultIn(groups: readonly GroupId[], position: string): ExcuseName | null {
    if (groups.some((group) => this.#world.losses.reaches(group))) return "lost-history";
    return this.wasFull(groups, position) || this.isDamaged(groups) ? "history-on-bad-disk" : null;
  }

  /** Damage may be found at any later time, and a checkpoint passes the gap on. */
  isDamaged(groups: readonly GroupId[]): boolean {
    return [...this.#world.faults.dataLoss.flipped].some((node) => this.#hosts(node, groups));
  }

  /** Whether a node of these groups may have lacked space after the position. */
  wasFull(groups: readonly GroupId[], position: string): boolean {
    this.#noteFullDisks();
    return [...this.#full].some(([node, { upTo }]) =>
      position <= (upTo ?? position) && this.#hosts(node, groups)
    );
  }

  #hosts(node: NodeId, groups: readonly GroupId[]): boolean {
    return this.#world.losses.groupsAt(node).some((group) => groups.includes(group));
  }

  #noteFullDisks(): void {
    const { machines, loop: { queue: { now } } } = this.#world;
    for (const { id, disk: { refusals } } of machines.values()) {
      const known = this.#full.get(id);
      if (refusals > (known?.refusals ?? 0)) this.#full.set(id, { refusals, at: now, upTo: null });
      else if (known !== undefined && now > known.at + fullForMs) known.upTo ??= this.#newestPosition();
    }
  }

  /** Null unless all nodes are up and nothing moves. */
  #newestPosition(): string | null {
    const { machines, members } = this.#world;
    const all = [...machines.values()].filter(({ id }) => !members.isAbsent(id)).map((one) =>
      one.incarnation
    );
    const isSettled = all.every((one) => one?.up && !one.member?.control.config().moves?.length);
    return isSettled ? all.map((one) => one!.services!.position()).sort().at(-1)! : null;
  }

  /** Whether some of the keys have arrived in a group after the position, and not later than `upTo`. */
  haveMoved(range: KeyRange, position: string, upTo?: string): boolean {
    this.#noteArrivals();
    return [...this.#arrivals].some(([at, moved]) =>
      at > position && at <= (upTo ?? at) && overlap(moved, range)
    );
  }

  isFirstWrite(position: unknown): boolean {
    this.noteFirstWrites();
    return this.#firstWrites.has(position as string);
  }

  noteFirstWrites(): void {
    for (const { history: { firstWrite } } of this.#kvs()) {
      if (firstWrite) this.#firstWrites.add(formatPosition(firstWrite));
    }
  }

  /** What a node has been through since the position, by which it was answered at `answeredAt`. */
  ordealsOf(node: NodeId, position: string, answeredAt: number): string[] {
    const { machines, faults } = this.#world;
    const { services, checkpoints } = machines.get(node)!.incarnation ?? {};
    const isRestored = services?.replicas.some(({ restoredAt, sections }) =>
      formatPosition(restoredAt) > position && sections.some(({ state }) => state instanceof KvMachine)
    );
    if (!isRestored) return [];
    return [
      checkpoints!.stats().installed > 0 ? "a transfer" : "a restart",
      ...(faults.dataLoss.wipedAt.get(node) ?? 0) > answeredAt ? ["a wipe"] : [],
    ];
  }

  /** Counts the retained items that compaction moves in this process. */
  started({ services }: Incarnation): void {
    for (const replica of services!.replicas) {
      const moved = replica.moved.bind(replica);
      replica.moved = (head, from, to) => {
        const { files } = replica;
        if (files.isLive(from) && files.isRetained(from)) {
          this.#world.coverage.add("history: retained items moved");
        }
        moved(head, from, to);
      };
    }
  }

  /** Counts the samples that find more of something. */
  #count(): void {
    const note = (name: string, subject: object, value: string | number): void => {
      if (value !== (this.#sampled.get(subject) ?? value)) this.#world.coverage.add(`history: ${name}`);
      this.#sampled.set(subject, value);
    };
    for (const { incarnation } of this.#world.machines.values()) {
      if (incarnation?.up) note("reads from disk", incarnation, incarnation.checkpoints!.stats().data.misses);
    }
    for (const { history } of this.#kvs()) {
      if (history.stats().evictedBy === "bytes") note("evictions", history, formatPosition(history.oldest));
    }
  }

  #noteArrivals(): void {
    for (const { history } of this.#kvs()) {
      for (const one of history.arrivals.after(start, everything)) {
        this.#arrivals.set(formatPosition(one.at), one);
      }
    }
  }

  #kvs(nodes: readonly NodeId[] = [...this.#world.machines.keys()]): KvMachine[] {
    return nodes
      .flatMap((node) => this.#world.machines.get(node)!.incarnation?.services?.replicas ?? [])
      .flatMap(({ sections }) => sections.map(({ state }) => state))
      .filter((state) => state instanceof KvMachine);
  }
}
