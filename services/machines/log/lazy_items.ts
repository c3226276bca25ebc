/** A checkpoint section whose items are serialized only when they are asked for. */
import type { Items } from "../snapshot.ts";

/** `source` must read a view of the state that has been taken already. */
export function lazyItems(source: Generator<Uint8Array, void>): Items {
  let item: Uint8Array | undefined;
  return {
    next: () => (item ??= source.next().value ?? undefined)?.byteLength ?? 0,
    write(writer) {
      writer.bytes(item!);
      item = undefined;
    },
    close: () => void source.return(),
  };
}
