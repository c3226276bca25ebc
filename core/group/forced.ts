/**
 * Makes a forced epoch prevail over the history that it has replaced (R13). Until a recovery has removed the lost acceptors,
 * they can return and form their old quorum, whose log will never contain that epoch.
 */
import type { BegunEpoch } from "../epoch.ts";
import type { NodeId } from "../ids.ts";
import type { Beat, Heartbeat, RejoinCount } from "../message.ts";
import type { Group } from "./group.ts";

/** In place of a node in a rejoin count: the number of the epoch that the sender has forced. */
const marker = 65_536;

export class Forced {
  readonly #group: Group;
  /** The epoch that each member has announced with its last probe. */
  readonly #announced = new Map<NodeId, number>();

  constructor(group: Group) {
    this.#group = group;
  }

  /** The current epoch, if it was forced. No `start` entry begins the ballot of such an epoch's entry. */
  get #epoch(): BegunEpoch | undefined {
    const { epochs, frontier, spec } = this.#group;
    const epoch = epochs.at(Infinity);
    if (epoch?.acceptors.length !== 1) return undefined;
    const start = frontier.started.findLast(({ instance }) => instance < epoch.instance);
    const isForced = start === undefined
      ? epoch.number === spec.forcedEpoch || epoch.number > (spec.epoch?.number ?? 0)
      : start.ballot !== epoch.ballot;
    return isForced ? epoch : undefined;
  }

  /** This node decides alone in an epoch that it has forced, so any other coordinator belongs to the old history. */
  get isOwn(): boolean {
    const group = this.#group;
    return group.spec.acceptors.length === 1 && group.isAcceptor && group.voting && this.#epoch !== undefined;
  }

  /** Whether the beat shows the old history. This node would wait for its entries before it begins a ballot. */
  excludes({ coordinates, decided }: Beat): boolean {
    return (coordinates !== 0 || decided > this.#group.log.last) && this.isOwn;
  }

  /** Accompanies each probe. */
  get announcement(): readonly RejoinCount[] {
    const { id, epochs } = this.#group;
    return this.isOwn ? [{ group: id, node: marker, count: epochs.number }] : [];
  }

  /** Call before the heartbeat's probe of this group. */
  onHeartbeat(from: NodeId, { rejoins }: Heartbeat): void {
    const found = rejoins?.find(({ group, node }) => group === this.#group.id && node === marker);
    if (found === undefined) this.#announced.delete(from);
    else this.#announced.set(from, found.count);
  }

  /** Whether a divergent member's log takes precedence. Of two recoveries, the later epoch wins, and then the lower id. */
  prevails(node: NodeId): boolean {
    const { spec, epochs, rejoins } = this.#group;
    const number = this.#announced.get(node);
    if (number === undefined || number < (spec.forcedEpoch ?? 0) || rejoins.isOutdated(node)) return false;
    // This log has finished that recovery, so the sender is a second survivor.
    if (number === spec.forcedEpoch && epochs.number > number && !epochs.lacks(number)) return false;
    const own = this.#epoch;
    return own === undefined || number > own.number || number === own.number && node < own.acceptors[0]!;
  }
}
