/** Refuses a take whose consumer has been forgotten. */
import { CarillonError } from "../../core/errors.ts";
import type { TakeOptions } from "../api.ts";
import { findToRead, type Found, withoutConsistency } from "../log/find.ts";
import { asOperands } from "../log/consumers.ts";
import type { ConsumerRef } from "./settle.ts";

export function noConsumer({ log, consumer }: ConsumerRef): CarillonError {
  return new CarillonError(
    "not-found",
    `Cannot take records of log "${log}": consumer "${consumer}" was forgotten, or has never existed. ` +
      "Stop this worker, or give it the name of a current consumer. " +
      "To create this one, give it a start with a seek. " +
      `To list the consumers, run: carillon queue ls ${asOperands(log)}`,
    { facts: { log, consumer } },
  );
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
