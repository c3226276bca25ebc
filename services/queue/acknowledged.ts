/** Tells a worker that a transaction has acknowledged one of its jobs. */

/** The key of a job's callback. It is registered, because a program may have several copies of this library. */
export const onAcknowledged: unique symbol = Symbol.for("carillon.onAcknowledged");

export function noteAcknowledged(job: object): void {
  (job as { [onAcknowledged]?: () => void })[onAcknowledged]?.();
}
