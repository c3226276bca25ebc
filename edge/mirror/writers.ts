/**
 * Orders the mirrors of one sink. The clean-up of a component cannot await `close`, so a successor may start while its
 * predecessor's last call of the sink still runs.
 */

/** Other copies of this module read it too, as after a hot reload. It has no promise or signal, which Workers tie to a request. */
export interface Writer {
  readonly sink: object;
  state(): "running" | "closing" | "ended";
}

/** A method of the library's own sinks, which gets the stop signal of each mirror before its first call. */
export const onStart: unique symbol = Symbol.for("carillon.mirror.onStart");

/** Another such method. It throws like `apply` if the committed copy is no longer what its cursor stands for. */
export const checkCopy: unique symbol = Symbol.for("carillon.mirror.checkCopy");
const loadReason: unique symbol = Symbol.for("carillon.mirror.loadReason");

export interface Startable {
  [onStart]?(signal: AbortSignal): void;
  [checkCopy]?(): Promise<void>;
}

/** Marks an error of a sink that a new load may overcome. If the load throws it too, the mirror stops. */
export function needingLoad(error: Error, why: string): Error {
  return Object.defineProperty(error, loadReason, { value: why });
}

export function loadReasonOf(error: unknown): string | undefined {
  return (error as { readonly [loadReason]?: string } | null | undefined)?.[loadReason];
}

/** The writers that have not ended, for a sink or for a handle of Carillon. */
export function writersOf(owner: object): Set<Writer> {
  const shared = globalThis as { [name: symbol]: WeakMap<object, Set<Writer>> | undefined };
  const all = shared[Symbol.for("carillon.mirror.writers")] ??= new WeakMap();
  const writers: Set<Writer> = all.get(owner) ?? new Set();
  all.set(owner, writers);
  for (const writer of writers) if (writer.state() === "ended") writers.delete(writer);
  return writers;
}
