/**
 * Stops this node from acting on the commit votes of groups that are about to be recovered. Their survivors may lack the commands,
 * and will then report them as absent. See services/losses/settle.ts.
 */
import type { GroupId, NodeId } from "../../core/ids.ts";
import type { Orderer } from "../replica/orderer.ts";

const fences = new WeakMap<Orderer, Fence>();

/** The one that all parts of a node share. */
export function fenceOf(orderer: Orderer): Fence {
  return fences.get(orderer) ?? fences.set(orderer, new Fence()).get(orderer)!;
}

type IsLost = (node: NodeId, group: GroupId) => boolean;

export class Fence {
  readonly #listeners: ((groups: readonly GroupId[]) => void)[] = [];
  readonly #isLost = new Map<GroupId, IsLost>();

  /** `drop` must discard the votes that it has of these groups. */
  onRaised(drop: (groups: readonly GroupId[]) => void): void {
    this.#listeners.push(drop);
  }

  raise(groups: readonly GroupId[], isLost: IsLost): void {
    for (const group of groups) this.#isLost.set(group, isLost);
    for (const drop of this.#listeners) drop(groups);
  }

  /** Whether a vote that arrives now may be from the group's lost history. */
  excludes(group: GroupId, sender: NodeId): boolean {
    return this.#isLost.get(group)?.(sender, group) ?? false;
  }
}
