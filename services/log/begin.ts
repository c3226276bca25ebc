/** Sets the first offset of a log, so that copied records keep their offsets. */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { encodeBegin, generationOf, type Homed, plainName } from "../machines/log/command.ts";
import { orderAnywhere } from "./find.ts";

/** Throws `exists-differently` if the log has records and ends before `offset`. */
export async function beginAt(
  context: Context,
  log: Homed,
  offset: number,
  options: CallOptions | undefined,
): Promise<void> {
  const name = plainName(log.name);
  const { result } = await orderAnywhere(context, name, {
    encode: (log) => encodeBegin(log, offset),
    what: () => `start log "${name}" at offset ${offset}`,
    options: { ...options, generation: generationOf(log.name) },
  });
  if (result.kind !== "unexpected" || result.next >= offset) return;
  throw new CarillonError(
    "exists-differently",
    `Cannot start log "${name}" at offset ${offset}: it has records, and its next offset is ${result.next}`,
    { facts: { log: name, next: result.next } },
  );
}
