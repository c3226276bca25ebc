/** What a node tells the balancer of its own region. It has keys, so it goes to no other region, and to no disk. */
import type { GroupId, Millis } from "../../../../core/ids.ts";
import { ownerOf } from "../../../../core/key_ranges.ts";
import type { Context } from "../../../../services/call/context.ts";
import { namedKey } from "../../../../services/memory/text.ts";
import { type Point, thinned } from "./pieces.ts";

export interface UsageRequest {
  readonly shards: readonly GroupId[];
  /** `new`: the calls since the last such request. `recent`: those of the last ten minutes. */
  readonly calls?: "new" | "recent";
  readonly withKeys?: boolean;
}

export interface NodeUsage {
  /** These two only grow, until the node restarts. */
  readonly upMs: Millis;
  readonly cpuSeconds: number;
  readonly index: Used;
  readonly disk: Used;
  /** Its replicas of the shards. */
  readonly replicas: readonly ReplicaUsage[];
  /** The calls of this node's clients, by key, and by the name of a log. */
  readonly calls: readonly Point[];
  readonly appends: readonly Point[];
  /** The sum of the squared weights of the samples behind both. */
  readonly squares: number;
}

export interface Used {
  readonly bytes: number;
  readonly bytesMax: number;
}

export interface ReplicaUsage {
  readonly group: GroupId;
  readonly keys: number;
  readonly logs: number;
  readonly indexBytes: number;
  readonly dataBytes: number;
  /** Evenly spaced keys, if they were requested. */
  readonly spread: readonly string[];
}

export interface SampledCall {
  /** A binary string, or the name of a log. */
  readonly key: string;
  readonly kind: string;
  readonly count: number;
}

export interface UsageSources {
  readonly upMs: () => Millis;
  readonly cpuSeconds: () => number;
  readonly index: () => Used;
  /** Null if the node has no disk, or cannot measure it. */
  readonly freeDiskBytes: () => Promise<number | null>;
  readonly calls: (which: "new" | "recent") => readonly SampledCall[];
}

const pointsMax = 512;
/** As in the sample of calls. */
const keyBytesMax = 128;
/** One replica serves a read, and all three apply a write. */
const costs: Readonly<Record<string, number>> = { read: 1, write: 3, delete: 3, append: 3 };

export async function usageOf(
  { orderer, replicas, peers }: Context,
  sources: UsageSources,
  request: UsageRequest,
): Promise<NodeUsage> {
  const freeBytes = await sources.freeDiskBytes();
  const shards = orderer.topology.groups.filter(({ id }) => request.shards.includes(id));
  const sampled = request.calls === undefined ? [] : sources.calls(request.calls);
  const pointsOf = (isAppend: boolean): Point[] =>
    sampled.filter(({ kind }) => kind in costs && (kind === "append") === isAppend)
      .map(({ key, kind, count }) => ({ key: textOf(key), weight: costs[kind]! * count }));
  const calls = pointsOf(false).filter(({ key }) => ownerOf(shards, key));
  const appends = pointsOf(true);
  const stored = [...replicas.kvs.values(), ...replicas.logs.values()].map(({ machine }) => machine.stats());
  const total = (field: "bytes" | "heldBytes"): number => stored.reduce((sum, one) => sum + one[field], 0);
  // Moving keys frees neither other programs' files nor the history, so only current data counts as used.
  const bytes = freeBytes === null ? 0 : total("bytes");
  return {
    upMs: sources.upMs(),
    cpuSeconds: sources.cpuSeconds(),
    index: sources.index(),
    disk: {
      bytes,
      bytesMax: freeBytes === null
        ? Number.MAX_SAFE_INTEGER
        : Math.max(1, bytes, total("heldBytes")) + freeBytes,
    },
    replicas: shards.flatMap(({ id }) => {
      const hosted = replicas.kvs.get(id);
      if (hosted?.replica.trust !== "valid" || !peers.serves(id)) return [];
      const { machine } = hosted;
      const { entries, bytes } = machine.stats();
      return {
        group: id,
        keys: entries,
        logs: replicas.logs.get(id)?.machine.stats().logs ?? 0,
        indexBytes: machine.keyBytes,
        dataBytes: bytes,
        spread: request.withKeys ? machine.spread(pointsMax).map(textOf) : [],
      };
    }),
    calls: thinned(calls, pointsMax),
    appends: thinned(appends, pointsMax),
    squares: [...calls, ...appends].reduce((sum, { weight }) => sum + weight ** 2, 0),
  };
}

/** Boundaries are text, so the key ends before its first byte that is not UTF-8. */
function textOf(binary: string): string {
  for (let length = Math.min(binary.length, keyBytesMax);; length--) {
    const named = namedKey(binary.slice(0, length));
    if ("key" in named) return named.key;
  }
}
