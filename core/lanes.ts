/**
 * Two multi-group batches whose timestamps overlap cannot both be kept, so time is divided into short **lanes** that the
 * nodes own in turn. This only avoids misses: safety does not depend on it, and nodes may disagree about the lanes while the
 * cluster changes.
 *
 * One lane for each node and tick would delay a lone command by 2.5 ms on average, which is more than its ordering takes in
 * a LAN.
 *
 * Timestamps that rose across all commands of a node would make those for nearby groups wait for the most distant one.
 */
import type { Micros, NodeId } from "./ids.ts";
import { tickMicros } from "./multi_group.ts";
import type { Topology } from "./topology.ts";

/** Wider lanes would hold larger batches, but a command would wait longer for its node's turn. */
const laneMicrosMax: Micros = 64;
const laneMicrosMin: Micros = 8;

/** A node's lanes begin `offset` after each multiple of `period`. */
export interface Lanes {
  /** Also the most multi-group commands in an entry. */
  readonly width: Micros;
  readonly offset: Micros;
  readonly period: Micros;
}

export function lanesOf({ nodes }: Topology, self: NodeId): Lanes {
  const width = Math.max(laneMicrosMin, Math.min(Math.floor(tickMicros / nodes.length), laneMicrosMax));
  return { width, offset: width * nodes.filter(({ id }) => id < self).length, period: width * nodes.length };
}
