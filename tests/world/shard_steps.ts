/**
 * The steps by which a region with shards changes itself, so that faults can strike at each. A step is seen at the mark before
 * its commit, and when the first node adopts the configuration that has it.
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import type { GroupSpec } from "../../core/topology.ts";
import { type ClusterDocument, movesOf } from "../../edge/cluster/document/document.ts";
import { silentIn } from "../../edge/cluster/document/placement.ts";
import { demoted } from "../../edge/cluster/changes/regions/repair.ts";
import { onMark } from "../harness/marks.ts";
import { policyIn, shardsIn, type Snapshot } from "./check/shards.ts";
import type { Step } from "./fault.ts";
import { runningProcess } from "./machine.ts";
import type { World } from "./world.ts";

export interface Occurrence {
  /** The node that has reached the mark, adopted the configuration or begun the epoch. */
  readonly node: NodeId;
  /** The shard that changes. Before a commit, the first one. */
  readonly shard: GroupSpec;
  /** The nodes that get a role in it. */
  readonly newcomers: readonly NodeId[];
}

/** New roles that have yet to take effect. It is a repair if it gives a silent node's role to another. */
interface RoleChange {
  readonly shard: GroupSpec;
  readonly newcomers: readonly NodeId[];
  readonly silent: readonly NodeId[];
  awaitsVote: boolean;
  awaitsDrop: boolean;
}

const atMarks: Readonly<Record<string, Step>> = {
  "shards: about to create one": "before create",
  "shards: about to empty one": "before empty",
  "shards: about to close one": "before close",
  "balance: fills a shard": "before fill",
  "balance: relieves a busy shard": "before fill",
  "repair: about to replace a member": "before repair",
};
const pollMs: Millis = 5;

export class ShardSteps {
  readonly #world: World;
  readonly #listeners = new Set<(step: Step, occurrence: Occurrence) => void>();
  readonly #changes = new Map<GroupId, RoleChange>();
  #newest: Snapshot;

  constructor(world: World) {
    this.#world = world;
    this.#newest = { ...world.plan.topology as ClusterDocument, version: 0 };
  }

  /** Listens to the product's marks, until the returned function is called. */
  begin(): () => void {
    return onMark((name) => {
      const process = name in atMarks ? runningProcess(this.#world.loop) : null;
      if (process === null) return;
      const shard = shardsIn(this.#newest)[0]!;
      this.#tell(atMarks[name]!, { node: process.machine.id, shard, newcomers: [] });
    });
  }

  /** Calls `act` once, inside the product's code, at the first such step after `skips` others. */
  at(wanted: Step, skips: number, act: (occurrence: Occurrence) => void): void {
    const listener = (step: Step, occurrence: Occurrence): void => {
      if (step !== wanted || skips-- > 0) return;
      this.#listeners.delete(listener);
      act(occurrence);
    };
    this.#listeners.add(listener);
  }

  /** Whether a repair is taking a role from this node. */
  isReplacing(node: NodeId): boolean {
    return [...this.#changes.values()].some(({ silent }) => silent.includes(node));
  }

  adopted(node: NodeId, after: Snapshot): void {
    const before = this.#newest;
    if (after.version <= before.version) return;
    this.#newest = after;
    // An operator has given up a shard, which another replaces.
    if (after.lostGroups?.length !== before.lostGroups?.length) return;
    const [was, is] = [shardsIn(before), shardsIn(after)];
    const [emptied, emptying] = [before, after].map((one) => policyIn(one)?.emptying);
    const started = movesOf(after as ClusterDocument).filter(({ number, source }) =>
      number > (before.moves ?? 0) && is.some(({ id }) => id === source)
    );
    for (const shard of is) {
      const old = was.find(({ id }) => id === shard.id);
      const tell = (step: Step, isTaken: boolean): void => {
        if (isTaken) this.#tell(step, { node, shard, newcomers: old === undefined ? shard.acceptors : [] });
      };
      tell("create", old === undefined);
      if (old === undefined) continue;
      tell("fill", started.some(({ source, target }) => target === shard.id && source !== emptying));
      tell("empty", emptying === shard.id && emptied !== shard.id);
      tell("unload", emptying === shard.id && started.some(({ source }) => source === shard.id));
      tell("switch", shard !== is[0] && JSON.stringify(shard.keys) !== JSON.stringify(old.keys));
      tell("close", shard.closed !== undefined && old.closed === undefined);
      this.#followRoles(node, old, shard);
    }
    for (const shard of was.filter(({ id }) => after.groups.every((group) => group.id !== id))) {
      this.#changes.delete(shard.id);
      this.#tell("remove", { node, shard, newcomers: [] });
    }
  }

  #followRoles(node: NodeId, old: GroupSpec, shard: GroupSpec): void {
    const [leaving, newcomers] = [demoted(old, shard), demoted(shard, old)];
    const open = this.#changes.get(shard.id);
    if (leaving.length + newcomers.length > 0) {
      const change: RoleChange = {
        shard,
        newcomers,
        silent: leaving.filter((one) => newcomers.length > 0 && this.#isSilent(one, old)),
        awaitsVote: shard.epoch?.number !== old.epoch?.number || open?.awaitsVote === true,
        awaitsDrop: shard.next !== undefined,
      };
      this.#changes.set(shard.id, change);
      this.#advance(change, "copy", node);
      if (change.awaitsVote) this.#awaitVote(change);
    } else if (open?.awaitsDrop && shard.next === undefined) {
      open.awaitsDrop = false;
      this.#advance(open, "drop", node);
    }
  }

  /** An epoch begins in the group's log, and not in the configuration. */
  #awaitVote(change: RoleChange): void {
    const { machines, loop } = this.#world;
    const { id, acceptors, epoch } = change.shard;
    if (this.#changes.get(id) !== change) return;
    const first = acceptors.find((node) =>
      machines.get(node)!.incarnation?.node?.view().groups.some((view) =>
        view.group === id && view.epoch >= epoch!.number
      )
    );
    if (first === undefined) return void loop.queue.after(pollMs, () => this.#awaitVote(change));
    change.awaitsVote = false;
    this.#advance(change, "vote", first);
  }

  #advance(change: RoleChange, stage: "copy" | "vote" | "drop", node: NodeId): void {
    const { shard, newcomers, silent, awaitsVote, awaitsDrop } = change;
    if (!awaitsVote && !awaitsDrop) this.#changes.delete(shard.id);
    this.#tell(`${silent.length > 0 ? "repair" : "placement"} ${stage}`, { node, shard, newcomers });
  }

  #isSilent(node: NodeId, { acceptors }: GroupSpec): boolean {
    const { machines, members } = this.#world;
    return !members.departs(node) && acceptors.some((other) => {
      const view = machines.get(other)!.incarnation?.node?.view();
      return view !== undefined && silentIn(view).includes(node);
    });
  }

  #tell(step: Step, occurrence: Occurrence): void {
    this.#world.coverage.add(`shard steps: ${step}`);
    this.#world.say(() => `n${occurrence.node} is at the step "${step}" of ${occurrence.shard.name}`);
    for (const listener of [...this.#listeners]) listener(step, occurrence);
  }
}
