/**
 * An operator who edits the configuration files, so that a range belongs to another group. While the range has a key, some nodes
 * get the edit, and each must refuse it. Then the key is deleted, and all nodes get the edit one by one. One may be down
 * meanwhile, and return with its previous file.
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { ownerOf, withoutRange, withRange } from "../../core/key_ranges.ts";
import { reasonOf } from "../../core/reasons.ts";
import { allGroups, nextGroupOf, type Topology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import type { Kv } from "../../services/api.ts";
import { demand } from "../sim/oracle/violation.ts";
import { pollMs } from "./operator.ts";
import type { World } from "./world.ts";

export interface Edit {
  readonly at: Millis;
  /** The nodes that get it while it would hide the key. */
  readonly hasty: readonly NodeId[];
  readonly addsGroup: boolean;
  /** The first of these that every group can do without misses the edit. */
  readonly late: readonly NodeId[];
}

/** No other client writes here. */
const range = { from: "~edited/", to: "~edited0" };
const key = "~edited/key";
/** How long a node runs with an outdated file, unless it refuses that. */
const outdatedMs: Millis = 3_000;

export class Editor {
  /** From the first edit until all nodes have accepted the last. */
  isEditing = false;
  isDone: boolean;
  readonly #world: World;
  readonly #files = new Map<NodeId, Topology>();
  #isHarmful = false;
  #off: NodeId | null = null;
  #outdated: { readonly node: NodeId; readonly file: Topology } | null = null;

  constructor(world: World) {
    this.#world = world;
    this.isDone = world.plan.edit === undefined;
  }

  begin(): void {
    const { plan: { edit }, loop } = this.#world;
    if (edit !== undefined) this.#run(edit).then(() => this.isDone = true, (error) => loop.fail(error));
  }

  fileOf(node: NodeId): Topology | null {
    return this.#files.get(node) ?? null;
  }

  isOff(node: NodeId): boolean {
    return node === this.#off;
  }

  /** Whether the error is the refusal of a file that would hide the key. The operator then replaces it. */
  undoes(node: NodeId, error: Error): boolean {
    if (reasonOf(error)?.kind !== "edited-file") return false;
    if (node === this.#outdated?.node && !this.#files.has(node)) {
      this.#files.set(node, this.#outdated.file);
      return true;
    }
    if (!this.#isHarmful) return false;
    this.#world.coverage.add("edits: refused");
    return this.#files.delete(node);
  }

  async #run({ at, hasty, addsGroup, late: candidates }: Edit): Promise<void> {
    const { loop, operator, machines, coverage, plan: { topology } } = this.#world;
    const all = [...machines.keys()];
    const late = candidates.find((node) => isDispensable(topology, node));
    const present = all.filter((node) => node !== late);
    const file = edited(topology, addsGroup, late);
    await loop.sleep(at);
    await operator.until("a key to hide", () => this.#call(all[0]!, (kv) => kv.put(key, "before")));
    this.isEditing = this.#isHarmful = true;
    for (const node of hasty) this.#restart(node, file);
    await Promise.all(hasty.map(async (node) => {
      for (; this.#files.has(node); await loop.sleep(pollMs)) {
        const value = await this.#read(node).catch(() => false);
        demand(value !== null, "edits", () => `n${node} denies a key that its edited file has hidden`);
      }
    }));
    this.#isHarmful = false;
    await operator.until("the deletion", () => this.#call(all[0]!, (kv) => kv.delete(key)));
    if (late !== undefined) await this.#switchOff(late);
    for (const node of present) {
      this.#restart(node, file);
      await loop.sleep(2 * pollMs);
    }
    await this.#untilAccepted(present);
    await operator.until(
      "a key in the new group",
      () => this.#call(present[0]!, (kv) => kv.put(key, "after")),
    );
    if (late !== undefined) await this.#returnOutdated(late, file);
    const value = await operator.until("that key", () => this.#read(all.at(-1)!));
    demand(value === "after", "edits", () => `after an accepted edit, n${all.at(-1)} reads ${value}`);
    await operator.until("the deletion", () => this.#call(all[0]!, (kv) => kv.delete(key)));
    coverage.add("edits: accepted");
    this.isEditing = false;
  }

  async #switchOff(node: NodeId): Promise<void> {
    const { operator, machines } = this.#world;
    // A new cluster records its level only once all nodes have been up.
    await operator.until(
      "the command level",
      () => operator.at(node).components.services.commandLevel() >= 6,
    );
    this.#off = node;
    if (machines.get(node)!.incarnation !== null) this.#world.crash(machines.get(node)!, "kill");
  }

  async #returnOutdated(node: NodeId, file: Topology): Promise<void> {
    const { loop, machines, coverage } = this.#world;
    [this.#off, this.#outdated] = [null, { node, file }];
    this.#world.start(machines.get(node)!);
    for (const end = loop.queue.now + outdatedMs; loop.queue.now < end; await loop.sleep(1)) {
      if (!machines.get(node)!.incarnation?.up) continue;
      const [value, inserted] = await Promise.all([
        this.#read(node).catch(() => false),
        this.#call(node, async (kv) => (await kv.insert(key, "outdated")).ok).catch(() => false),
      ]);
      demand(value !== null && !inserted, "edits", () => `n${node} has missed an edit, and denies a key`);
      coverage.add("edits: missed");
      await loop.sleep(pollMs);
    }
    this.#restart(node, file);
    await this.#untilAccepted([node]);
  }

  async #untilAccepted(nodes: readonly NodeId[]): Promise<void> {
    const { operator, machines } = this.#world;
    await operator.until(
      "the edit",
      () =>
        nodes.every((node) =>
          machines.get(node)!.incarnation?.up && !operator.at(node).components.topology.edit
        ),
    );
  }

  #read(node: NodeId): Promise<string | null | false> {
    return this.#call(node, async (kv) => (await kv.get(key))?.text() ?? null);
  }

  /** False if the node's process ends first, since its calls then never settle. */
  async #call<T>(node: NodeId, act: (kv: Kv) => Promise<T>): Promise<T | false> {
    const { operator, machines, loop } = this.#world;
    const { incarnation } = machines.get(node)!;
    const calling = act(operator.at(node).kv).then((result) => ({ result }));
    while (incarnation!.alive) {
      const ended = await Promise.race([calling, loop.sleep(pollMs)]);
      if (ended) return ended.result;
    }
    return false;
  }

  #restart(node: NodeId, file: Topology): void {
    const machine = this.#world.machines.get(node)!;
    this.#files.set(node, file);
    if (machine.incarnation === null) return;
    this.#world.crash(machine, "kill");
    this.#world.start(machine);
  }
}

function isDispensable(topology: Topology, node: NodeId): boolean {
  return allGroups(withMeta(topology)).every(({ acceptors, learners, q1, q2 }) =>
    acceptors.filter((id) => id !== node).length >= Math.max(q1, q2) && learners.some((id) => id !== node)
  );
}

function edited(topology: Topology, addsGroup: boolean, late: NodeId | undefined): Topology {
  const source = ownerOf(topology.groups, key)!;
  const other = topology.groups.find((group) => group !== source && group.spans.length === 0);
  // A group begins only with all its acceptors.
  const acceptors = source.acceptors.filter((id) => id !== late);
  const majority = Math.floor(acceptors.length / 2) + 1;
  const voters = acceptors.length < source.acceptors.length && { acceptors, q1: majority, q2: majority };
  const added = addsGroup || other === undefined
    ? [{ ...source, ...voters, id: nextGroupOf(topology), name: "added", keys: [] }]
    : [];
  const target: GroupId = (added[0] ?? other!).id;
  const groups = [...topology.groups, ...added].map((group) => ({
    ...group,
    keys: group.id === target ? withRange(group.keys, range) : withoutRange(group.keys, range),
  }));
  return { ...topology, groups };
}
