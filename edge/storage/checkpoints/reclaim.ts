/**
 * Finds space that only a replica's checkpoints still use: data files that the replica has released, and deleted
 * values inside the checkpoints. Two newer checkpoints reclaim it, even if nothing is ordered.
 */
import type { Millis } from "../../../core/ids.ts";
import { comparePositions } from "../../../core/position.ts";
import type { DataFile } from "../../../services/machines/store/data_file.ts";
import type { DataStore } from "../data/store.ts";
import { holdsBack, type TrackedReplica } from "./tracked.ts";
import type { CheckpointLimits } from "./limits.ts";
import type { CheckpointStore, Stored } from "./store.ts";

export class Reclaim {
  readonly #checkpoints: CheckpointStore;
  readonly #data: DataStore;
  readonly #limits: CheckpointLimits;
  /** Caches `#releasedBytes`, so that an idle node does not scan its files at every poll. */
  readonly #known = new WeakMap<Stored, { readonly full: readonly DataFile[]; readonly bytes: number }>();
  #reserved = 0;

  constructor(checkpoints: CheckpointStore, data: DataStore, limits: CheckpointLimits) {
    this.#checkpoints = checkpoints;
    this.#data = data;
    this.#limits = limits;
  }

  /** Whether a checkpoint is due in order to reclaim space. One that costs more than it frees waits longer. */
  isDue(tracked: TrackedReplica, now: Millis, isQuiet: boolean): boolean {
    const { reclaimMs, restMs, everyBytes } = this.#limits;
    const restedMs = now - tracked.madeAt;
    if (restedMs < reclaimMs) return false;
    const bytes = this.fileBytes(tracked);
    if (bytes > 0 && (isQuiet || restedMs >= restMs || bytes >= tracked.fileBytes)) return true;
    return isQuiet && this.valueBytes(tracked) > everyBytes / 16;
  }

  /**
   * Like `isDue` for a full disk, where journal space matters too. `journalBytes`: written since the process
   * started.
   */
  isUrgent(tracked: TrackedReplica, journalBytes: number): boolean {
    const worth = this.#limits.everyBytes / 16;
    return this.fileBytes(tracked) > 0 || this.valueBytes(tracked) > worth ||
      journalBytes - tracked.bytesBefore > 4 * worth || holdsBack(tracked) && tracked.spanBytes > 4 * worth;
  }

  /**
   * Returns the reserve that the store needs to reclaim space on a full disk: enough for the values that are only
   * in memory, a checkpoint, and one compacted file. It shrinks only while the node is idle, and never exceeds the
   * size of the store.
   */
  reserveBytes(all: readonly TrackedReplica[], isQuiet: boolean): number {
    const { unwrittenBytes, bytes } = this.#data;
    let [file, open, other] = [0, 0, 0];
    for (const { replica: { files }, otherBytes } of all) {
      file = Math.max(file, files.fileBytes);
      open += files.newest.liveBytes;
      other = Math.max(other, otherBytes);
    }
    const needed = Math.max(file, unwrittenBytes) + Math.max(file, open + other) + file;
    const most = bytes + unwrittenBytes + open + other;
    return this.#reserved = Math.min(most, Math.max(needed, isQuiet ? 0 : this.#reserved));
  }

  /** Size of the data files that only checkpoints need. */
  fileBytes(tracked: TrackedReplica): number {
    const { full } = tracked.replica.files;
    return Math.max(0, ...this.#own(tracked).map((stored) => this.#releasedBytes(stored, full)));
  }

  /** Estimates by how much the larger checkpoint exceeds one written now. */
  valueBytes(tracked: TrackedReplica): number {
    const expected = tracked.otherBytes + tracked.replica.files.newest.liveBytes;
    return Math.max(0, ...this.#own(tracked).map(({ bytes }) => bytes - expected));
  }

  /** Returns none while a peer's checkpoint is ahead of the replica, because new checkpoints would not replace it. */
  #own({ replica, head }: TrackedReplica): readonly Stored[] {
    const all = this.#checkpoints.of(replica.name);
    return head === null || all.some(({ position }) => comparePositions(position, head.position) > 0)
      ? []
      : all;
  }

  #releasedBytes(stored: Stored, full: readonly DataFile[]): number {
    const known = this.#known.get(stored);
    if (known?.full === full) return known.bytes;
    const needed = new Set(full.map((file) => file.stored?.id));
    const bytes = stored.files.reduce((sum, id) => needed.has(id) ? sum : sum + this.#data.sizeOf(id), 0);
    // A file that is not written yet may get the name of an existing one.
    if (!needed.has(undefined)) this.#known.set(stored, { full, bytes });
    return bytes;
  }
}
