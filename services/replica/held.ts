/** Sums the memory of the replicated state by kind. The work depends on the number of groups, and not on their data. */
import type { GroupId } from "../../core/ids.ts";
import type { KeyRange } from "../../core/key_ranges.ts";
import { metaId, type Topology } from "../../core/topology.ts";
import type { StateBytes } from "../api/status.ts";
import { heldBytesOf } from "../machines/parking/parked.ts";
import type { Hosted, Replicas } from "./replicas.ts";

/** A range is in the configuration, its stored form and the routing table, and each change copies the lists. */
const rangeBytes = 400;
const boundCopies = 4;
const samplesMax = 16;

/** Without a disk, `values` are the live items of the data files. */
export function heldBytes(replicas: Replicas, topology: Topology, hasDisk: boolean): StateBytes {
  const { kvs, logs, retentions, logMoves, catalogs, queues, txns, all } = replicas;
  const deadlines = sum(kvs.values(), ({ machine }) => machine.deadlines.heldBytes);
  return {
    keys: sum(kvs.values(), ({ machine }) => machine.keyBytes) - deadlines,
    deadlines,
    logs: heldIn(logs) + heldIn(retentions) + heldIn(logMoves),
    catalog: heldIn(catalogs),
    queues: heldIn(queues),
    ranges: sum(topology.groups, ({ keys }) => bytesOfRanges(keys)) +
      sum(kvs.values(), ({ machine }) => machine.moves.heldBytes + machine.history.arrivals.heldBytes),
    idempotency: sum(all, ({ idempotency }) => idempotency.heldBytes) +
      sum(kvs.values(), ({ machine }) => machine.adopted.heldBytes) +
      sum(txns.values(), ({ machine }) => machine.refused.heldBytes) +
      sum(replicas.multicasts, ({ machine }) => machine.repeats.heldBytes),
    counters: sum(txns.values(), ({ machine }) => machine.counters.heldBytes),
    parked: sum(all, ({ parking }) => parking.heldBytes),
    values: hasDisk ? 0 : sum(
      all.filter(({ home }) => home !== metaId),
      ({ files }) => files.newest.liveBytes + sum(files.full, ({ liveBytes }) => liveBytes),
    ),
  };
}

/** The part of `parked` that waits for groups that do not respond. This visits every parked command. */
export function blockedBytes({ all }: Replicas): number {
  return sum(
    all,
    ({ parking }) => sum(parking.all, (parked) => parked.blockedBy === null ? 0 : heldBytesOf(parked)),
  );
}

/** What another replica of the group would need for its logs and queues. */
export function logBytesOf({ logs, retentions, logMoves, queues }: Replicas, group: GroupId): number {
  return sum([logs, retentions, logMoves, queues], (hosts) => hosts.get(group)?.machine.heldBytes ?? 0);
}

function heldIn(hosts: ReadonlyMap<GroupId, Hosted<{ readonly heldBytes: number }>>): number {
  return sum(hosts.values(), ({ machine }) => machine.heldBytes);
}

function bytesOfRanges(ranges: readonly KeyRange[]): number {
  const count = Math.min(ranges.length, samplesMax);
  const samples = Array.from({ length: count }, (_, at) => ranges[Math.floor(at * ranges.length / count)]!);
  const characters = sum(samples, ({ from, to }) => from.length + (to?.length ?? 0)) / Math.max(count, 1);
  return ranges.length * (rangeBytes + boundCopies * characters);
}

function sum<T>(items: Iterable<T>, bytesOf: (item: T) => number): number {
  let bytes = 0;
  for (const item of items) bytes += bytesOf(item);
  return Math.ceil(bytes);
}
