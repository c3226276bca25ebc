/** What callers are told about consumers that have been forgotten. */
import { CarillonError } from "../../core/errors.ts";
import type { Micros } from "../../core/ids.ts";
import type { Revived, TakeOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { unixMs } from "../call/time.ts";
import { findToRead, type Found, knownLog, withoutConsistency } from "../log/find.ts";
import type { ConsumerRef } from "./settle.ts";

/** Also writes the warning to the node's log, since clients before 0.5.0 ignore it. */
export function reportRevival(context: Context, log: string, consumer: string, forgottenAt: Micros): Revived {
  const forgottenAtMs = unixMs(forgottenAt, context.times());
  const text =
    `Consumer "${consumer}" of log "${log}" was forgotten at ${new Date(forgottenAtMs).toISOString()}, ` +
    "and has been created again, so the finished jobs that the log still has run again. If that is a mistake, " +
    `remove the name from your programs, and run: carillon queue forget ${operands(log, consumer)}`;
  context.report(text);
  return { consumer, forgottenAtMs, text };
}

/** The error of a take with `mustExist`. */
export function noConsumer({ log, consumer }: ConsumerRef): CarillonError {
  return new CarillonError(
    "not-found",
    `Cannot take records of log "${log}": consumer "${consumer}" was forgotten, or has never existed. ` +
      "Stop this worker, or give it the name of a current consumer. " +
      `To list those, run: carillon queue ls ${operands(log)}`,
    { facts: { log, consumer } },
  );
}

/** Whether this node's replica has the consumer. It may be behind. */
export function isKnownHere({ logs: { context }, log, consumer }: ConsumerRef): boolean {
  const known = knownLog(context, log);
  return known !== undefined &&
    context.replicas.queues.get(known.home)?.machine.consumer(known.name, consumer) !== undefined;
}

/** Throws `noConsumer`, by a linearizable read. */
export async function findWithConsumer(
  ref: ConsumerRef,
  options: TakeOptions,
  what: () => string,
): Promise<Found> {
  const { context } = ref.logs;
  const log = await findToRead(context, ref.log, {
    ...withoutConsistency(options),
    generation: options.generation,
  }, what);
  if (context.replicas.queue(log.home).machine.consumer(log.name, ref.consumer) === undefined) {
    throw noConsumer(ref);
  }
  return log;
}

/** Valid names need no quotes, but may look like flags. */
function operands(...names: readonly string[]): string {
  return (names.some((name) => name.startsWith("-")) ? "-- " : "") + names.join(" ");
}
