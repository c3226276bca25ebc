/**
 * Keeps retention from deleting jobs: consumers are created before a policy applies, and no trim passes one.
 */
import type { Micros } from "../../core/ids.ts";
import type { CallOptions, Revived } from "../api.ts";
import type { Context } from "../call/context.ts";
import { generationOf, type Homed, plainName } from "../machines/log/command.ts";
import { orderAnywhere } from "./find.ts";
import { order } from "../call/order.ts";
import { queueService } from "../machines/command.ts";
import { encodeCreateConsumer, encodeTrimFinished } from "../machines/queue/command.ts";
import type { QueueResult } from "../machines/queue/machine.ts";
import { checkTimed, unixMs } from "../call/time.ts";
import { parseConsumers } from "./names.ts";

/** Call before the log is created, so that a rejection leaves nothing behind. */
export function checkConsumers(context: Context, names: readonly string[]): void {
  if (parseConsumers(names).length > 0) checkTimed(context, "create consumers");
}

/** Existing consumers keep their progress. Returns those whose names were forgotten. */
export async function createConsumers(
  context: Context,
  log: Homed,
  names: readonly string[],
  options: CallOptions | undefined,
  isNewLog = false,
): Promise<readonly Revived[]> {
  const revived: Revived[] = [];
  for (const name of names) {
    const command = {
      service: queueService,
      isAdmitted: isNewLog,
      encode: () => encodeCreateConsumer(log.name, name),
      what: () => `create consumer "${name}" of log "${plainName(log.name)}"`,
      options: { ...options, generation: generationOf(log.name) },
    };
    for (let isPartial = true; isPartial;) {
      const { result } = await orderAnywhere<QueueResult>(context, plainName(log.name), command);
      if ("forgottenAt" in result && result.forgottenAt !== undefined) {
        revived.push(reportRevival(context, plainName(log.name), name, result.forgottenAt));
      }
      isPartial = result.kind === "partial";
    }
  }
  return revived;
}

/** For a take or a creation. It also writes the warning to the node's log, since clients before 0.5.0 ignore it. */
export function reportRevival(context: Context, log: string, consumer: string, forgottenAt: Micros): Revived {
  const text = `Consumer "${consumer}" of log "${log}" was forgotten, and has been created again, ` +
    "so the finished jobs that the log still has run again. If that is a mistake, " +
    `remove the name from your programs, and run: carillon queue forget ${asOperands(log, consumer)}`;
  context.report(text);
  return { consumer, forgottenAtMs: unixMs(forgottenAt, context.times()), text };
}

/** For a printed command. The names of logs and consumers need no quotes, but may look like flags. */
export function asOperands(...names: readonly string[]): string {
  return (names.some((name) => name.startsWith("-")) ? "-- " : "") + names.join(" ");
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
