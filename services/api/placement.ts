/** Choosing and finding the home region of a prefix, such as a tenant's. */

/** The methods of the handle that `open` returns, besides those of `Carillon`. */
export interface Placement {
  /**
   * Moves the keys and logs that begin with `prefix` to a region, or to the group of that name, and resolves when they are
   * served there. They stay in use meanwhile. Global data stays global. It is safe to repeat, and waits for earlier moves of
   * the same keys. After a `timeout` with the outcome `unknown`, the move continues.
   */
  place(prefix: string, region: string, options?: PlaceOptions): Promise<Placed>;
  /** Tells where the keys and logs that begin with `prefix` are served. */
  locate(prefix: string, options?: LocateOptions): Promise<Located>;
}

export interface PlaceOptions {
  readonly signal?: AbortSignal | undefined;
  /** How long to wait for the move. Default 30 000. */
  readonly timeoutMs?: number | undefined;
  /** Returns the result without moving anything. */
  readonly dryRun?: boolean | undefined;
  /** Throws `bad-request` instead of starting a move that would end the history of keys. */
  readonly keepHistory?: boolean | undefined;
  /** Accepts a prefix that ends inside a name, such as `tenant/4`, although it also covers `tenant/42/`. */
  readonly insist?: boolean | undefined;
  /**
   * The `facts.job` of an earlier call's `timeout`. The call then only waits for that move, so it cannot undo a later one.
   * With 0, it waits for any unfinished move of the prefix to this region, and starts one only if there is none.
   */
  readonly job?: number | undefined;
  /**
   * With `dryRun`, any number asks for `Placed.lastJob`. Pass that to the real call, which then throws `exists-differently`
   * instead of starting a move if the prefix may have been placed since. The client does this by itself.
   */
  readonly lastJob?: number | undefined;
}

export interface LocateOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 10 000. */
  readonly timeoutMs?: number | undefined;
  /** Returns what the node knows, which needs no quorum and may be stale. */
  readonly local?: boolean | undefined;
}

/** A group, and the region whose policy it has, or else that of its preferred coordinator. */
export interface Home {
  readonly region: string;
  readonly group: string;
}

/** The result of `place`. */
export interface Placed extends Home {
  readonly prefix: string;
  /** Where its keys and logs were. Empty if nothing had to move. */
  readonly from: readonly Home[];
  /** Keys leave a region, which erases them. Reads with `at` and reverts then cannot reach before the move. */
  readonly endsHistory: boolean;
  /** The id for `carillon.erasure`. Absent after a dry run. */
  readonly erasure?: string;
  /** Only after a dry run with the option `lastJob`. */
  readonly lastJob?: number;
}

/** The result of `locate`. */
export interface Located {
  readonly prefix: string;
  /** Null unless all of its `homes` are in one region. */
  readonly region: string | null;
  /** The groups that have its keys or logs, except that for global data. */
  readonly homes: readonly Home[];
  /** Whether some or all of it is global. */
  readonly hasGlobalData: boolean;
  /** The region to which the latest unfinished move takes some of it. */
  readonly movingTo: string | null;
}
