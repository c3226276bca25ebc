/** Opens the journal in a directory, or one in memory. */
import { assert } from "../../../core/assert.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Durability } from "../../../core/node.ts";
import type { Clock, Disk } from "../../runtime.ts";
import { DiskJournal } from "./disk_journal.ts";
import type { Crc32 } from "./frame.ts";
import type { Journal, JournalEvents } from "./journal.ts";
import { MemoryJournal } from "./memory_journal.ts";
import { segmentBytesDefault } from "./segments.ts";
import { usingReserve } from "./space.ts";
import { openSuperblock } from "./superblock.ts";

export interface JournalOptions
  extends Pick<JournalEvents, "onFailure">, Partial<Omit<JournalEvents, "onFailure">> {
  /** Null only with durability `memory`. */
  readonly disk: Disk | null;
  readonly clock: Clock;
  readonly crc32: Crc32;
  /** Returns 32 random bits, used for a new directory. */
  readonly entropy: () => number;
  readonly durability: Durability;
  readonly cluster: string;
  readonly node: NodeId;
  /**
   * Whether other nodes hold the same records (default false). If so, a node with a new directory rejoins, because
   * the directory may have been wiped, and unreadable old entries are dropped and reported instead of failing the
   * start.
   */
  readonly replicated?: boolean;
  /** A node with a new directory rejoins even if it is not `replicated`. */
  readonly distrustsEmpty?: boolean;
  /** Default 16 MiB. */
  readonly segmentBytes?: number;
  /** Space reserved for when the disk is full: at least one segment, or 0 for none. Default: two segments. */
  readonly reserveBytes?: number;
  /** Interval between scrubs, which read the whole journal to detect damage. Default: one day. */
  readonly scrubEveryMs?: Millis;
}

const scrubEveryMsDefault: Millis = 86_400_000;

/**
 * Throws CarillonError `config` if the directory is locked by another process, belongs to another cluster or node,
 * is a copy, or has an unknown format.
 */
export async function openJournal(options: JournalOptions): Promise<Journal> {
  const { disk, durability, crc32, clock, entropy, cluster, node, onFailure } = options;
  if (durability === "memory") return new MemoryJournal();
  assert(disk !== null, `Cannot open a journal: durability "${durability}" needs a directory`);
  const { segmentBytes = segmentBytesDefault, replicated = false } = options;
  const { reserveBytes = 2 * segmentBytes } = options;
  assert(
    reserveBytes === 0 || reserveBytes >= segmentBytes,
    `Cannot open a journal: a reserve of ${reserveBytes} bytes has no room for a segment of ${segmentBytes}`,
  );
  const release = await disk.lock();
  try {
    const wanted = { cluster, node, replicated: replicated || options.distrustsEmpty === true };
    const superblock = await usingReserve(
      disk,
      async () => openSuperblock({ disk, crc32, entropy }, wanted, await disk.list()),
    );
    return new DiskJournal({
      disk,
      clock,
      crc32,
      entropy,
      durability,
      superblock,
      replicated,
      segmentBytes,
      reserveBytes,
      scrubEveryMs: options.scrubEveryMs ?? scrubEveryMsDefault,
      release,
      onFailure,
      onDamage: options.onDamage ?? ((): void => {}),
      onSpace: options.onSpace ?? ((): void => {}),
    });
  } catch (error) {
    await release();
    throw error;
  }
}
