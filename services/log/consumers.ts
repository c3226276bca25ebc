/**
 * Keeps retention from deleting jobs: consumers are created before a policy applies, and no trim passes one.
 */
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { generationOf, type Homed, plainName } from "../machines/log/command.ts";
import { orderAnywhere } from "./find.ts";
import { order } from "../call/order.ts";
import { queueService } from "../machines/command.ts";
import { encodeCreateConsumer, encodeTrimFinished } from "../machines/queue/command.ts";
import type { QueueResult } from "../machines/queue/machine.ts";
import { checkTimed } from "../call/time.ts";
import { parseConsumers } from "./names.ts";

/** Call before the log is created, so that a rejection leaves nothing behind. */
export function checkConsumers(context: Context, names: readonly string[]): void {
  if (parseConsumers(names).length > 0) checkTimed(context, "create consumers");
}

/** Existing consumers keep their progress. */
export async function createConsumers(
  context: Context,
  log: Homed,
  names: readonly string[],
  options: CallOptions | undefined,
  isNewLog = false,
): Promise<void> {
  for (const name of names) {
    const command = {
      service: queueService,
      isAdmitted: isNewLog,
      encode: () => encodeCreateConsumer(log.name, name),
      what: () => `create consumer "${name}" of log "${plainName(log.name)}"`,
      options: { ...options, generation: generationOf(log.name) },
    };
    while (
      (await orderAnywhere<QueueResult>(context, plainName(log.name), command)).result.kind === "partial"
    );
  }
}

/** Deletes the records below `offset` that no consumer needs when the command is applied. Needs command level 2. */
export async function trimFinished(
  context: Context,
  log: Homed,
  offset: number,
  options: CallOptions,
): Promise<void> {
  await order<QueueResult>(context, {
    service: queueService,
    group: log.home,
    bytes: encodeTrimFinished(log.name, offset),
    what: () => `trim log "${plainName(log.name)}"`,
    options,
  });
}
