/** What one host tells another about itself. Advisories may be lost, so their senders repeat them. The core ignores them. */
import { unreachable } from "./assert.ts";
import type { GroupId } from "./ids.ts";

export type Advisory =
  & { readonly kind: "advisory" }
  & (
    | DiskState & { readonly topic: "disk" }
    /** 0.5.0 sends this for a moment after its start, in place of `memory`. It is ignored. */
    | { readonly topic: "index"; readonly limitBytes: number }
    /** What the sender has no memory for. */
    | { readonly topic: "memory"; readonly shortfalls: readonly Shortfall[] }
    /** A full disk has left the sender behind in this group, of which it holds this much data. */
    | { readonly topic: "data"; readonly group: GroupId; readonly bytes: number }
    /** Values that the group ordered up to the position with this major are to be erased from the receiver's journal. */
    | { readonly topic: "erase"; readonly group: GroupId; readonly upTo: number }
    /** The sender has noted that on its disk. */
    | { readonly topic: "erasing"; readonly group: GroupId; readonly upTo: number }
    /** Asks for a `pong`, before a channel is opened. */
    | { readonly topic: "ping" }
    | { readonly topic: "pong" }
  );

export type AdvisoryOn<Topic extends Advisory["topic"]> = Advisory & { readonly topic: Topic };

export interface DiskState {
  /** `full`: within the allowance. `over`: beyond it, because a group needs the node. */
  readonly room: "room" | "full" | "over";
  /** The groups whose commands the node does not accept. */
  readonly stopped: readonly GroupId[];
}

/**
 * The ways in which commands use more memory. Advisories contain the indices of this list and the next, so only append.
 *
 * - `entries`: new keys, logs, consumers and delays.
 * - `extensions`: appends, and a TTL for a key that has none.
 * - `leases`: further unfinished jobs of a consumer.
 * - `catalog`, `ranges`: new logs and key ranges of any group, which every node lists.
 * - `parked`: writes that wait for other groups.
 * - `values`: more data, for a node without a disk.
 * - `records`: only 0.5.0 sends it, for a moment after its start. It is ignored.
 */
export const growths = [
  "entries",
  "extensions",
  "leases",
  "catalog",
  "ranges",
  "parked",
  "values",
  "records",
] as const;
export const stateKinds = [
  "keys",
  "deadlines",
  "logs",
  "catalog",
  "queues",
  "ranges",
  "parked",
  "values",
  "idempotency",
] as const;

export type Growth = typeof growths[number];
export type StateKind = typeof stateKinds[number];

export interface Shortfall {
  readonly growth: Growth;
  /** What takes most of the limit. */
  readonly kind: StateKind;
  readonly limitBytes: number;
}

export function describeAdvisory(advisory: Advisory): string {
  switch (advisory.topic) {
    case "disk":
      return `advisory disk ${advisory.room} stopped=[${advisory.stopped}]`;
    case "index":
      return `advisory index limit=${advisory.limitBytes}`;
    case "memory":
      return `advisory memory refuses=[${advisory.shortfalls.map(({ growth }) => growth)}]`;
    case "data":
      return `advisory data g${advisory.group} (${advisory.bytes} bytes)`;
    case "erase":
    case "erasing":
      return `advisory ${advisory.topic} g${advisory.group} up to ${advisory.upTo}`;
    case "ping":
    case "pong":
      return `advisory ${advisory.topic}`;
    default:
      return unreachable(advisory);
  }
}
