/**
 * Sends a call to a replica of its data, by the hints in earlier responses (docs/design/calls.md). Any node serves any
 * call, so a wrong hint costs only a forward, whose response corrects it.
 */
import { type Hint, hintsHeader, parseHints } from "../formats/hints.ts";
import type { Answer } from "../requests/send.ts";
import { randomFraction } from "../util/timer.ts";
import type { Subject } from "./call.ts";
import { laneOfGroup } from "./lanes.ts";
import { type Node, type Nodes, preferred } from "./nodes.ts";
import { RangeCache } from "./range_cache.ts";
import { WriteLoop } from "./write_loop.ts";

/** About 65 000 ranges with short keys. */
const rangesBytesMax = 8 << 20;
const logsMax = 16_384;
const groupsMax = 4_096;
/** Hints of an earlier configuration are ignored for this long. Not for ever, since a restored cluster counts anew. */
const versionMs = 2_000;

/** A group, as far as the client knows it. */
export interface Shard {
  /** Empty if its calls keep their own. */
  readonly lane: string;
  /** The names of its replicas. */
  replicas: readonly string[];
  /** The one that gets its calls; null if the client can use none. */
  node: Node | null;
  /** `Nodes.changes` when that was chosen. */
  chosenAt: number;
}

export interface RoutesOptions {
  readonly nodes: Nodes;
  readonly wantsUrls: boolean;
  /** Called with a hint that names replicas, of which the client can use none. */
  readonly onUnusable: (hint: Hint) => void;
}

export class Routes {
  readonly loop: WriteLoop;
  readonly #options: RoutesOptions;
  readonly #ranges: RangeCache<Shard>;
  /** Oldest first. */
  readonly #logs = new Map<string, Shard>();
  /** By group name, oldest first. */
  readonly #shards = new Map<string, Shard>();
  /** Of the group that last took part in a write for several, in order of preference. */
  readonly #followers: Shard = { lane: "", replicas: [], node: null, chosenAt: 0 };
  #version = 0;
  #versionUntil = 0;

  constructor(options: RoutesOptions) {
    this.#options = options;
    this.loop = new WriteLoop(options.nodes);
    this.#ranges = new RangeCache(rangesBytesMax, () => randomFraction(options.nodes.platform));
  }

  /** Undefined unless hints put all of the subject in one group. */
  shardOf({ key, log, others }: Subject): Shard | undefined {
    const shard = key !== undefined
      ? this.#ranges.get(key)
      : log !== undefined
      ? this.#logs.get(log)
      : undefined;
    if (shard === undefined || others === undefined) return shard;
    return others.every((other) => this.shardOf(other) === shard) ? shard : undefined;
  }

  /** Undefined unless hints put the subject in several groups, and name a follower that the client can use. */
  followersFor(subject: Subject): Shard | undefined {
    const { key, log, others = [] } = subject;
    if (this.loop.readsLocally || this.nodeOf(this.#followers) === this.#options.nodes.current) return;
    const first = this.shardOf({ key, log });
    return others.some((other) => this.shardOf(other) !== first) ? this.#followers : undefined;
  }

  nodeOf(shard: Shard | undefined): Node {
    const { nodes } = this.#options;
    if (shard !== undefined && shard.chosenAt !== nodes.changes) this.#choose(shard);
    return shard?.node ?? nodes.current;
  }

  /** Makes a request ask for hints. */
  addTo(headers: Record<string, string>): void {
    headers[hintsHeader] = this.loop.ask() ?? (this.#options.wantsUrls ? "urls" : "names");
  }

  learn(answer: Pick<Answer, "header">): void {
    const header = answer.header(hintsHeader);
    if (header === null) return;
    const now = this.#options.nodes.platform.clock.mono();
    for (const hint of parseHints(header)) {
      if (hint.version < this.#version && now < this.#versionUntil) continue;
      if (hint.version !== this.#version) {
        [this.#version, this.#versionUntil] = [hint.version, now + versionMs];
      }
      if (hint.coordinator !== undefined) this.loop.onHint(hint.coordinator, now);
      else if (hint.followers === undefined) this.#add(hint);
      else this.#choose(Object.assign(this.#followers, { replicas: hint.followers }));
    }
  }

  #add(hint: Hint): void {
    const shard = this.#shards.get(hint.group) ??
      { lane: laneOfGroup(hint.group), replicas: [], node: null, chosenAt: 0 };
    setBounded(this.#shards, hint.group, shard, groupsMax);
    shard.replicas = hint.nodes;
    this.#choose(shard);
    for (const range of hint.ranges) this.#ranges.set(range, shard);
    for (const log of hint.logs) setBounded(this.#logs, log, shard, logsMax);
    if (shard.node === null && hint.nodes.length > 0) this.#options.onUnusable(hint);
  }

  /** Keeps its choice while it can, so that batches stay large and connections few. */
  #choose(shard: Shard): void {
    const { nodes, nodes: { current } } = this.#options;
    const replicas = nodes.neighbours().filter(({ name }) => name !== null && shard.replicas.includes(name));
    shard.chosenAt = nodes.changes;
    if (shard === this.#followers) {
      const usable = replicas.filter((node) => node !== current && node.rank <= current.rank);
      shard.node = shard.replicas.flatMap((name) => usable.filter((node) => node.name === name))[0] ?? null;
    } else if (replicas.includes(current)) shard.node = current;
    else if (shard.node === null || !replicas.includes(shard.node)) shard.node = preferred(replicas) ?? null;
    if (shard.node !== null) shard.node.isChosen = true;
  }
}

function setBounded<T>(map: Map<string, T>, name: string, value: T, sizeMax: number): void {
  map.set(name, value);
  if (map.size > sizeMax) map.delete(map.keys().next().value!);
}
