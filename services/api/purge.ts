/** Erasing deleted and replaced values. It is apart from `Kv`, so that programs' own implementations of that stay valid. */
import type { CallOptions, Key, Version } from "./common.ts";
import type { DeletedRange, Kv } from "./kv.ts";

/** The store of the handle that `open` returns. */
export interface PurgingKv extends Kv {
  /**
   * Erases the deleted and replaced values of a key or a range, and the deleted and trimmed records of the logs with such
   * names, which cannot be undone. Current values stay. When it resolves, reads, watches and reverts that would need an erased
   * value throw `compacted`, except at nodes in `unconfirmed`. The values leave the files of all nodes within 30 minutes, but
   * **remain in backups**. It needs the right `purge`, and is safe to repeat.
   */
  purge(range: DeletedRange | { readonly key: Key }, options?: PurgeOptions): Promise<Purged>;
}

/** What the handle that `open` returns has besides `Carillon`. */
export interface Purging {
  readonly kv: PurgingKv;
}

export interface PurgeOptions extends CallOptions {
  /** Accepts a prefix that ends inside a name, such as `tenant/4`, although it also covers `tenant/42/`. */
  readonly insist?: boolean | undefined;
}

export interface Purged {
  /** No value that was replaced before this position can be read. With several groups, the latest of their positions. */
  readonly position: Version;
  /** The groups that have or had some of the keys or logs. */
  readonly groups: readonly string[];
  /** The nodes that have not confirmed the purge in time, if there are any. They may serve old values until they catch up. */
  readonly unconfirmed?: readonly string[];
  /** The id for `carillon.erasure`. */
  readonly erasure?: string;
}
