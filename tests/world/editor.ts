/**
 * An operator who gives some nodes a file in which a range belongs to another group: at their first start, or at a later one. Only
 * the cluster's stored configuration may count, so every node must find the one key that is written there.
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { ownerOf, withoutRange, withRange } from "../../core/key_ranges.ts";
import { nextGroupOf, type Topology } from "../../core/topology.ts";
import type { Kv } from "../../services/api.ts";
import { demand } from "../sim/oracle/violation.ts";
import { pollMs } from "./operator.ts";
import type { World } from "./world.ts";

export interface Edit {
  readonly at: Millis;
  /** The nodes that get it. */
  readonly hasty: readonly NodeId[];
  readonly addsGroup: boolean;
  /** They have it from the start, so it may found the cluster. Only if it adds no group. */
  readonly founds: boolean;
}

/** No other client writes here. */
const range = { from: "~edited/", to: "~edited0" };
const key = "~edited/key";

export class Editor {
  /** While it restarts nodes. */
  isEditing = false;
  isDone: boolean;
  readonly #world: World;
  readonly #files = new Map<NodeId, Topology>();

  constructor(world: World) {
    const { edit, topology } = world.plan;
    this.#world = world;
    this.isDone = edit === undefined;
    const file = edit?.founds ? edited(topology, false) : null;
    if (file?.groups.length !== topology.groups.length) return;
    for (const node of edit!.hasty) this.#files.set(node, file);
  }

  begin(): void {
    const { plan: { edit }, loop } = this.#world;
    if (edit !== undefined) this.#run(edit).then(() => this.isDone = true, (error) => loop.fail(error));
  }

  fileOf(node: NodeId): Topology | null {
    return this.#files.get(node) ?? null;
  }

  async #run({ at, hasty, addsGroup }: Edit): Promise<void> {
    const { loop, operator, machines, coverage, plan: { topology } } = this.#world;
    const all = [...machines.keys()];
    const inserted = await Promise.all(
      all.map((node) =>
        operator.until("an insert", () => this.#call(node, (kv) => kv.insert(key, `n${node}`)))
      ),
    );
    const writers = all.filter((_, index) => inserted[index] && inserted[index].ok);
    demand(writers.length <= 1, "edits", () => `the nodes ${writers} have each inserted the key`);
    if (this.#files.size > 0) coverage.add("edits: founders differ");
    await this.#untilRead(all);
    await loop.sleep(at);
    this.isEditing = true;
    for (const node of hasty) this.#restart(node, edited(topology, addsGroup));
    await this.#untilRead(hasty);
    await operator.until("the deletion", () => this.#call(all[0]!, (kv) => kv.delete(key)));
    coverage.add("edits: ignored");
    this.isEditing = false;
  }

  async #untilRead(nodes: readonly NodeId[]): Promise<void> {
    await Promise.all(nodes.map(async (node) => {
      const value = await this.#world.operator.until("the key", () => this.#read(node));
      demand(value !== null, "edits", () => `n${node} denies a key that another file has written`);
    }));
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
