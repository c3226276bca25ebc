/**
 * A cluster whose etcd port has been used has a counter even when it is empty. A restore makes that jump past the
 * revisions of the backup, before it writes their keys. A cluster without one continues from the restored entry.
 */
import type { Carillon } from "../../../services/api.ts";
import { counterKey, encodeCounter, keysPrefix } from "../../../services/machines/kv/etcd_layout.ts";
import { binaryBytes, binaryString } from "../../../services/memory/bytes.ts";
import type { NewEntry } from "../../formats/entries.ts";
import type { Written } from "./write_entries.ts";

type Write = (entries: readonly NewEntry[], keep: boolean) => Promise<Written>;

/** Wraps `write`, which must then get the counter before the keys. Existing keys are kept. */
export function advancingCounter(
  { kv }: Pick<Carillon, "kv">,
  write: Write,
): (entries: readonly NewEntry[]) => Promise<Written> {
  let advanced: Promise<unknown> | undefined;
  // The revisions in a backup without a counter are timestamps.
  const pastTimestamps = async (): Promise<void> => {
    const { entry, position } = await kv.read(counterKey);
    const revision = parseInt(position.slice(0, 14), 16);
    const bytes = encodeCounter({ revision, writtenAt: 0, first: 0, origin: 0, beganAt: 0 });
    if (entry !== null) await write([{ key: binaryBytes(counterKey), type: "", bytes }], false);
  };
  return async (entries) => {
    const counter = entries.find(({ key }) => binaryString(key) === counterKey);
    if (counter !== undefined) advanced = write([counter], false);
    else if (entries.some(({ key }) => binaryString(key).startsWith(keysPrefix))) {
      advanced ??= pastTimestamps();
    }
    await advanced;
    if (counter === undefined) return await write(entries, true);
    const others = entries.filter((entry) => entry !== counter);
    const result = others.length === 0 ? { written: 0, existing: 0 } : await write(others, true);
    return { ...result, written: result.written + 1 };
  };
}
