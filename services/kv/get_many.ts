/** `Kv.getMany`, for an embedded node, the service boundary and the client. */
import { CarillonError } from "../../core/errors.ts";
import { reworded } from "../../core/reasons.ts";
import type { Entry, Key, Kv, KvReadOptions, LiveReadOptions } from "../api.ts";
import { isPosition } from "../call/arguments/moment.ts";
import { type Pausing, RatePacer } from "../call/pacing/rate_pacer.ts";
import { isLive } from "./live.ts";

const getManyKeysMax = 1_000;
/** Old versions may be evicted between the two rounds, which rarely happens repeatedly. */
const triesMax = 3;

/**
 * Reads the keys at one position. An entry is the key's state from its version to the position of its read, so only the
 * keys that were read before another's version are read again. Concurrent gets share one quorum round, and in the client
 * their requests. `pausing`: for a caller that may have a rate.
 */
export async function getTogether(
  kv: Pick<Kv, "get" | "read">,
  keys: readonly Key[],
  given: LiveReadOptions | undefined,
  pausing?: Pausing,
): Promise<(Entry | null)[]> {
  const { live: _, ...rest } = given ?? {};
  const options = given && rest;
  if (isLive(given) || given?.at !== undefined) return await getMany(kv, keys, options, pausing);
  checkKeys(keys);
  // The caller may reuse its arrays before the second round.
  const own = Array.from(keys, (key) => key instanceof Uint8Array ? new Uint8Array(key) : key);
  const pacer = pausing && new RatePacer(pausing);
  const read = (key: Key, options: KvReadOptions | undefined): ReturnType<Kv["read"]> =>
    pacer === undefined ? kv.read(key, options) : pacer.run(options, (options) => kv.read(key, options));
  for (let tries = 1;; tries++) {
    const reads = await Promise.all(own.map((key) => read(key, options)));
    let newest = "";
    for (const { entry, position } of reads) {
      // A missing key may have been deleted just before its read.
      const since = entry?.version ?? position;
      if (since > newest) newest = since;
    }
    if (reads.every(({ position }) => position >= newest)) return reads.map(({ entry }) => entry);
    const [at = newest] = reads.map(({ position }) => position).filter((one) => one >= newest).sort();
    const { consistency: _c, after: _a, session: _s, maxStalenessMs: _m, strict: _t, ...limits } = rest;
    try {
      const all = reads.map((one, index) => one.position >= at ? one : read(own[index]!, { ...limits, at }));
      return (await Promise.all(all)).map(({ entry }) => entry);
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "compacted") throw error;
      if (tries < triesMax) continue;
      throw reworded(error, {
        remark: "; try again, or pass { live: true } to read each key at its own moment",
      });
    }
  }
}

/** Reads each key as `get` does. */
export async function getMany(
  kv: Pick<Kv, "get" | "read">,
  keys: readonly Key[],
  options: KvReadOptions | undefined,
  pausing?: Pausing,
): Promise<(Entry | null)[]> {
  checkKeys(keys);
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

function checkKeys(keys: readonly Key[]): void {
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
}
