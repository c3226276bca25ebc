/** `Kv.getMany`, for an embedded node, the service boundary and the client. */
import { CarillonError } from "../../core/errors.ts";
import type { Entry, Key, Kv, KvReadOptions } from "../api.ts";
import { isPosition } from "../call/arguments/moment.ts";
import { type Pausing, RatePacer } from "../call/pacing/rate_pacer.ts";

const getManyKeysMax = 1_000;

/** Concurrent gets share one quorum round, and in the client their requests. `pausing`: for a caller that may have a rate. */
export async function getMany(
  kv: Pick<Kv, "get" | "read">,
  keys: readonly Key[],
  options: KvReadOptions | undefined,
  pausing?: Pausing,
): Promise<(Entry | null)[]> {
  if (!Array.isArray(keys)) {
    throw new CarillonError("bad-request", "Cannot get several entries: pass an array of keys");
  }
  if (keys.length > getManyKeysMax) {
    throw new CarillonError(
      "too-large",
      `Cannot get ${keys.length} entries in one call: at most ${getManyKeysMax} are allowed; use several calls, or a scan`,
      { facts: { limit: getManyKeysMax } },
    );
  }
  const pacer = pausing && new RatePacer(pausing);
  if (options?.at !== undefined && !isPosition(options.at) && keys.length > 1) {
    // Each get would turn "10m ago" into another position.
    const read = (options: KvReadOptions): ReturnType<Kv["read"]> => kv.read(keys[0]!, options);
    options = { ...options, at: (await (pacer?.run(options, read) ?? read(options))).position };
  }
  const get = (key: Key): Promise<Entry | null> =>
    pacer === undefined ? kv.get(key, options) : pacer.run(options, (options) => kv.get(key, options));
  return await Promise.all(Array.from(keys, get));
}
