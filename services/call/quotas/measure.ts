/** What a prefix uses in one group, by this node's replica. Quotas and reports of usage share these definitions. */
import type { GroupId } from "../../../core/ids.ts";
import { groupById, type Topology } from "../../../core/topology.ts";
import { type KeyRange, prefixEnd } from "../../machines/keys.ts";
import type { Footprint } from "../../machines/kv/footprint.ts";
import { recordHeaderBytes } from "../../machines/log/tail_run.ts";
import type { Replicas } from "../../replica/replicas.ts";
import type { Context } from "../context.ts";
import { partitionsOf } from "../partitions.ts";
import { logsPerStep, nextTick } from "../pacing/stepwise.ts";

export interface Amounts extends Footprint {
  logs: number;
}

/** About a millisecond of work. */
export const keysPerStep = 8_192;

/**
 * Counts in bounded steps, and a small prefix within this tick. Copies that a move has brought or left do not count.
 * `prefix` is a binary string. Throws as `Replicas.kv` does.
 */
export async function measureUsage(
  context: Context,
  group: GroupId,
  prefix: string,
  withLogs = true,
  pause: () => Promise<void> = () => nextTick(context),
): Promise<Amounts> {
  const { replicas, orderer } = context;
  const sum: Amounts = { keys: 0, bytes: 0, keyMemory: 0, logs: 0 };
  let [ranges, pausedAt] = [0, 0];
  for (const range of ownedRanges(orderer.topology, group, prefix)) {
    for (let from: string | null = range.from; from !== null;) {
      from = replicas.kv(group).machine.footprints.sum({ from, to: range.to }, keysPerStep, sum);
      if (sum.keys - pausedAt < keysPerStep && ++ranges % logsPerStep !== 0) continue;
      pausedAt = sum.keys;
      await pause();
    }
  }
  if (!withLogs) return sum;
  let visited = 0;
  for (const log of replicas.catalog().machine.under(prefix)) {
    if (log.home === group) {
      // A run that is partly trimmed counts in full until it has been read.
      const reading = replicas.logs.get(group)?.machine.bytes(log.name);
      if (reading instanceof Promise) await Promise.allSettled([reading]);
      const { bytes, keyMemory } = footprintOfLog(replicas, group, log.name);
      sum.logs++;
      sum.bytes += bytes;
      sum.keyMemory += keyMemory;
    }
    if (++visited % logsPerStep === 0) await pause();
  }
  return sum;
}

export function ownedRanges(topology: Topology, group: GroupId, prefix: string): KeyRange[] {
  return partitionsOf(topology).within(prefix, prefixEnd(prefix), false).filter((one) => one.group === group);
}

/** With its queue. Headers count, or empty records would be free. `name` is a stored name. */
export function footprintOfLog({ logs, queues }: Replicas, group: GroupId, name: string): Footprint {
  const log = logs.get(group)?.machine;
  if (log === undefined || log.refusal(name) !== null) return { keys: 0, bytes: 0, keyMemory: 0 };
  const queue = queues.get(group)!.machine;
  const { first, next } = log.extent(name);
  return {
    keys: 0,
    bytes: log.roughBytes(name) + log.longTypeBytes(name) + recordHeaderBytes * (next - first) +
      queue.bytesOf(name),
    keyMemory: (next === 0 ? 0 : log.heldBytesOf(name)) + queue.heldBytesOf(name),
  };
}

/** A topology with the policies of its regions, as far as they matter here. */
interface Regional extends Topology {
  readonly regions?: readonly {
    readonly name: string;
    readonly group: GroupId;
    readonly moreGroups?: readonly GroupId[];
  }[];
}

/** The region in which a group's usage counts: that of its policy, or else that of its preferred coordinator. */
export function regionOfUsage(topology: Regional, id: GroupId): string {
  const policy = topology.regions?.find(({ group, moreGroups }) => group === id || moreGroups?.includes(id));
  const [first] = groupById(topology, id).acceptors;
  return policy?.name ?? topology.nodes.find((node) => node.id === first)?.region ?? "local";
}
