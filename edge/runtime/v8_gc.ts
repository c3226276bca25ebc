/** Forces a garbage collection on Node and Deno. */
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

let collect: (() => void) | undefined;

/** V8 gives `gc` only to contexts that are created after the flag is set, so the program's globals do not change. */
export function collectInV8(): void {
  if (collect === undefined) {
    setFlagsFromString("--expose-gc");
    collect = runInNewContext("globalThis.gc ?? (() => {})") as () => void;
  }
  collect();
}

export function arrayBytesInV8(): number {
  return getHeapStatistics().external_memory;
}
