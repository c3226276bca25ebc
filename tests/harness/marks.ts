/** Observes the product's marks (core/mark.ts). */
import type { GroupId } from "../../core/ids.ts";
import { setMarkListener } from "../../core/mark.ts";

type Listener = (name: string, group?: GroupId) => void;

const listeners = new Set<Listener>();

function dispatch(name: string, condition = true, group?: GroupId): void {
  if (condition) { for (const listener of listeners) listener(name, group); }
}

/** Calls `listener` inside the product's code at every mark, until the returned function is called. */
export function onMark(listener: Listener): () => void {
  listeners.add(listener);
  setMarkListener(dispatch);
  return () => {
    listeners.delete(listener);
    if (listeners.size === 0) setMarkListener(null);
  };
}

/** A test's body that fails unless it reaches these marks. Write them as literals, because a search reads them. */
export function reaching(names: readonly string[], body: () => unknown): () => Promise<void> {
  return async () => {
    const missing = new Set(names);
    const stop = onMark((name) => missing.delete(name));
    try {
      await body();
    } finally {
      stop();
    }
    if (missing.size > 0) throw new Error(`The scenario did not reach "${[...missing].join('", "')}"`);
  };
}
