/**
 * Keeps retention from deleting jobs: consumers are created before a policy applies, and no trim passes one.
 */
import { errorFrom } from "../../core/reasons.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { generationOf, type Homed, plainName } from "../machines/log/command.ts";
import { orderAnywhere } from "./find.ts";
import { order } from "../call/order.ts";
import { queueService } from "../machines/command.ts";
import { encodeCreateConsumer, encodeTrimFinished } from "../machines/queue/command.ts";
import type { QueueResult } from "../machines/queue/machine.ts";
import { consumersOf } from "../machines/queue/state.ts";
import { tableOf } from "../machines/queue/tables.ts";
import { checkTimed } from "../call/time.ts";
import { parseConsumers } from "./names.ts";

/**
 * Whether the log has jobs with a delay, an id or a schedule, but no consumer. All its records are jobs then, because the row of a
 * delay that has ended is dropped, and nothing else tells that job from a plain record.
 */
export function awaitsConsumer({ replicas }: Context, { name, home }: Homed): boolean {
  const queues = replicas.queue(home).machine;
  return consumersOf(queues.current, name).next().done === true &&
    (queues.rows.size(tableOf(name, "delays")) + queues.rows.size(tableOf(name, "ids")) > 0 ||
      queues.delayed(name, 0).length > 0);
}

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
    for (let isPartial = true; isPartial;) {
      const { result } = await orderAnywhere<QueueResult>(context, plainName(log.name), command);
      isPartial = result.kind === "partial";
    }
  }
}

/** A forgotten consumer would run the finished jobs again. The replica must have caught up. */
export function refuseForgotten({ replicas }: Context, log: Homed, names: readonly string[]): void {
  const { rows } = replicas.queue(log.home).machine;
  const consumer = names.find((name) => rows.get(tableOf(log.name, "forgotten"), name) !== undefined);
  if (consumer === undefined) return;
  const name = plainName(log.name);
  throw errorFrom("bad-request", {
    action: `create consumer "${consumer}" of log "${name}"`,
    text: "it was forgotten, and would run the finished jobs again",
    remark: ". Nothing was changed. Leave this name out, or choose where it starts with a seek",
    next: `carillon queue seek ${asOperands(name, consumer)} tail-0`,
    note: "only new jobs; 0 for all",
  }, { facts: { log: name, consumer } });
}

/** For a printed command. The names of logs and consumers need no quotes, but may look like flags. */
export function asOperands(...names: readonly string[]): string {
  return (names.some((name) => name.startsWith("-")) ? "-- " : "") + names.join(" ");
}

/** Deletes the records below `offset` that no consumer needs when the command is applied. */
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
