/** Finding out whether moved or purged data has left the disks. */

/** A method of the handle that `open` returns, besides those of `Carillon`. */
export interface Erasing {
  /**
   * Asks every node whether it still stores values that one erasure must remove. `id` is the field `erasure` of the result of
   * `erase`, `kv.purge`, `place` or a move, and does not expire. It needs any right on the keys.
   */
  erasure(id: string, options?: ErasureOptions): Promise<ErasureStatus>;
}

export interface ErasureOptions {
  readonly signal?: AbortSignal | undefined;
  /** How long a node has to respond before it counts as unreachable. Default 3 000. Over HTTP, more than 60 000 counts as that. */
  readonly timeoutMs?: number | undefined;
  /** Waits up to this long for the erasure to complete, and then returns its status either way. It may be `Infinity`. Default 0. */
  readonly waitMs?: number | undefined;
}

export interface ErasureStatus {
  /** No member of the cluster has the values in its data directory. */
  readonly complete: boolean;
  /** Why it is not complete. Empty if it is. */
  readonly remaining: readonly ErasureRemainder[];
  /** Copies that the cluster cannot erase, and which may have the values. They do not affect `complete`. */
  readonly elsewhere: readonly {
    readonly kind: "backups" | "removed-nodes" | "copy";
    readonly text: string;
  }[];
}

export interface ErasureRemainder {
  /**
   * - `erasing`: the node is working on it.
   * - `behind`: the node has yet to learn of it.
   * - `unreachable`: the node does not respond.
   * - `copy`: the node has files that were set aside, which only an operator deletes.
   * - `move`: the move is unfinished.
   * - `superseded`: it was cancelled, or followed by another.
   * - `lost`: a recovery has lost the purge, which must be repeated.
   */
  readonly kind: "erasing" | "behind" | "unreachable" | "copy" | "move" | "superseded" | "lost";
  readonly node?: string;
  readonly text: string;
}
