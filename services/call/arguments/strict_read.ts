/** A strict read is linearizable, whatever its session or its other options would allow. */
import type { KvReadOptions } from "../../api.ts";

/** A read `at` a position is not of the current state. */
export function isStrictRead(options: KvReadOptions | undefined): boolean {
  return options?.strict === true && options.at === undefined;
}

/**
 * Removes from a strict read what would let a replica serve it alone. A position to wait for stays, since it also detects
 * lost history. `ready` then asks a quorum as well.
 */
export function tightened<Options extends KvReadOptions | undefined>(options: Options): Options {
  if (!isStrictRead(options)) return options;
  const { maxStalenessMs: _bound, session: _token, ...rest }: KvReadOptions = options!;
  const isWeak = rest.consistency === "local" || rest.consistency === "session" && rest.after === undefined;
  return (isWeak ? { ...rest, consistency: "linearizable" } : rest) as Options;
}
