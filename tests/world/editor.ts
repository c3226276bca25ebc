/**
 * An operator who edits the configuration files, so that a range belongs to another group. While the range has a key, some nodes
 * get the edit, and each must refuse it. Then the key is deleted, and all nodes get the edit one by one.
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { ownerOf, withoutRange, withRange } from "../../core/key_ranges.ts";
import { reasonOf } from "../../core/reasons.ts";
import { nextGroupOf, type Topology } from "../../core/topology.ts";
import type { Kv } from "../../services/api.ts";
import { demand } from "../sim/oracle/violation.ts";
import { pollMs } from "./operator.ts";
import type { World } from "./world.ts";

export interface Edit {
  readonly at: Millis;
  /** The nodes that get it while it would hide the key. */
  readonly hasty: readonly NodeId[];
  readonly addsGroup: boolean;
}

/** No other client writes here. */
const range = { from: "~edited/", to: "~edited0" };
const key = "~edited/key";

export class Editor {
  /** From the first edit until all nodes have accepted the last. */
  isEditing = false;
  isDone: boolean;
  readonly #world: World;
  readonly #files = new Map<NodeId, Topology>();
  #isHarmful = false;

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

  /** Whether the error is the refusal of an edit that would hide the key. The operator then undoes it. */
  undoes(node: NodeId, error: Error): boolean {
    if (!this.#isHarmful || reasonOf(error)?.kind !== "edited-file") return false;
    this.#world.coverage.add("edits: refused");
    return this.#files.delete(node);
  }

  async #run({ at, hasty, addsGroup }: Edit): Promise<void> {
    const { loop, operator, machines, coverage, plan: { topology } } = this.#world;
    const all = [...machines.keys()];
    const file = edited(topology, addsGroup);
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
    for (const node of all) {
      this.#restart(node, file);
      await loop.sleep(2 * pollMs);
    }
    await operator.until(
      "the edit",
      () =>
        all.every((node) =>
          machines.get(node)!.incarnation?.up && !operator.at(node).components.topology.edit
        ),
    );
    await operator.until("a key in the new group", () => this.#call(all[0]!, (kv) => kv.put(key, "after")));
    const value = await operator.until("that key", () => this.#read(all.at(-1)!));
    demand(value === "after", "edits", () => `after an accepted edit, n${all.at(-1)} reads ${value}`);
    await operator.until("the deletion", () => this.#call(all[0]!, (kv) => kv.delete(key)));
    coverage.add("edits: accepted");
    this.isEditing = false;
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

function edited(topology: Topology, addsGroup: boolean): Topology {
  const source = ownerOf(topology.groups, key)!;
  const other = topology.groups.find((group) => group !== source && group.spans.length === 0);
  const added = addsGroup || other === undefined
    ? [{ ...source, id: nextGroupOf(topology), name: "added", keys: [] }]
    : [];
  const target: GroupId = (added[0] ?? other!).id;
  const groups = [...topology.groups, ...added].map((group) => ({
    ...group,
    keys: group.id === target ? withRange(group.keys, range) : withoutRange(group.keys, range),
  }));
  return { ...topology, groups };
}
