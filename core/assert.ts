/** Thrown when an invariant is violated. It stops the node and must not be caught to continue. */
export class AssertionError extends Error {
  override readonly name = "AssertionError";
}

export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

/** For hot paths, where building the message of an assertion that holds would cost more than the work. */
export function fail(message: string): never {
  throw new AssertionError(message);
}

export function unreachable(value: never): never {
  throw new AssertionError(`Cannot handle ${JSON.stringify(value)}: no such kind`);
}
