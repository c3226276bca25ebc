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

export interface Startable {
  [onStart]?(signal: AbortSignal): void;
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
