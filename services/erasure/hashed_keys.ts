/** The keys under which the configuration group records facts about erases. They are hashes, so no region learns a tenant's name. */
import { Hash } from "../memory/hash.ts";

/** Erasures that have been reported as complete. */
export const receiptsPrefix = "erased/";
/** The logs of commands that `erase` has deleted, and its prefixes that had some (docs/design/services.md#erasing-a-prefix). */
export const erasedPartitionsPrefix = "erased-partitions/";
export const commandsSuffix = "/commands";

export function hashedKey(prefix: string, name: string): string {
  return prefix + new Hash().text(name).digest() + new Hash().text(prefix).text(name).digest();
}
