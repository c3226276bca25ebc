/**
 * Decides whether a node has room for a move, and keeps that room from other moves. Nothing here is stored or replicated: a
 * driver repeats its reservation while it copies (docs/design/placement.md).
 *
 * Reserving in the configuration would add changes to every move, and only a node knows what its clients have used since.
 *
 * The driver leaves out a replica that does not respond, because a minority must not stop a move.
 */
import type { Millis } from "../../../core/ids.ts";

/** The bytes that a node can still use. */
export interface FreeBytes {
  readonly index: number;
  readonly memory: number;
  /** Null for a node without a disk, which holds the values in memory. */
  readonly disk: number | null;
}

/** What a replica needs for some data. */
export interface Need {
  readonly indexBytes: number;
  readonly dataBytes: number;
}

export const nothing: Need = { indexBytes: 0, dataBytes: 0 };

export function plus(a: Need, b: Need, sign: 1 | -1 = 1): Need {
  return {
    indexBytes: Math.max(0, a.indexBytes + sign * b.indexBytes),
    dataBytes: Math.max(0, a.dataBytes + sign * b.dataBytes),
  };
}

export interface Shortage {
  readonly of: keyof FreeBytes;
  readonly neededBytes: number;
  readonly freeBytes: number;
  /** The part of the free bytes that other moves will use. */
  readonly reservedBytes: number;
}

interface Reservation extends Need {
  readonly until: Millis;
  readonly isOver: () => boolean;
}

const reservationMs: Millis = 10_000;
/** Copies are also in the journal until it is trimmed. This is about its bound. */
const journalBytes = 256 << 20;

export class Room {
  readonly #free: (() => Promise<FreeBytes>) | undefined;
  readonly #mono: () => Millis;
  /** By move. */
  readonly #reserved = new Map<string, Reservation>();

  /** Without `free`, everything fits. */
  constructor(free: (() => Promise<FreeBytes>) | undefined, mono: () => Millis) {
    this.#free = free;
    this.#mono = mono;
  }

  /** For the nodes that share this one's disk. */
  get reservedDiskBytes(): number {
    const live = [...this.#reserved.values()].filter((one) => one.until >= this.#mono() && !one.isOver());
    return diskBytesOf(live.reduce((sum, { dataBytes }) => sum + dataBytes, 0));
  }

  /** Replaces the move's reservation with one for what it has yet to bring. If that does not fit, it has none. */
  async reserve(move: string, need: Need, isOver: () => boolean): Promise<Shortage | null> {
    if (this.#free === undefined) return null;
    const free = await this.#free();
    const now = this.#mono();
    let others = nothing;
    for (const [id, one] of this.#reserved) {
      if (id === move || one.until < now || one.isOver()) this.#reserved.delete(id);
      else others = plus(others, one);
    }
    const [needed, reserved] = [bytesOf(need, free), bytesOf(others, free)];
    for (const resource of ["index", "memory", "disk"] as const) {
      const freeBytes = free[resource] ?? Infinity;
      if (needed[resource] + reserved[resource] < freeBytes) continue;
      return {
        of: resource,
        neededBytes: needed[resource],
        freeBytes: Math.max(0, freeBytes),
        reservedBytes: reserved[resource],
      };
    }
    this.#reserved.set(move, { ...need, until: now + reservationMs, isOver });
    return null;
  }
}

function bytesOf({ indexBytes, dataBytes }: Need, { disk }: FreeBytes): Record<keyof FreeBytes, number> {
  return {
    index: indexBytes,
    memory: indexBytes + (disk === null ? dataBytes : 0),
    disk: diskBytesOf(dataBytes),
  };
}

function diskBytesOf(dataBytes: number): number {
  return dataBytes + Math.min(dataBytes, journalBytes);
}

/** Completes "Cannot move …: ". */
export function shortageText(node: string, shortage: Shortage): string {
  return `${lackText(node, shortage)}, delete data there, or move less`;
}

/** What the node lacks, and how to add it. */
export function lackText(node: string, { of, neededBytes, freeBytes, reservedBytes }: Shortage): string {
  const resource = { index: "memory for its key index", memory: "memory", disk: "disk space" }[of];
  const remedy = of === "disk"
    ? "Give that node a larger disk"
    : "Give that node more memory (node.memoryMb)";
  return `node ${node} needs ${sizeText(neededBytes)} more of ${resource}, and has ${
    sizeText(freeBytes)
  } free${reservedBytes === 0 ? "" : `, of which other moves need ${sizeText(reservedBytes)}`}. ${remedy}`;
}

function sizeText(bytes: number): string {
  return bytes < 100 << 10 ? `${Math.ceil(bytes / 2 ** 10)} KiB` : `${(bytes / 2 ** 20).toFixed(1)} MiB`;
}
