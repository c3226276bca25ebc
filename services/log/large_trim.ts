/** Freeing the runs of a huge log in one command would block its replicas, so trims of bounded size precede that command. */
import { start } from "../../core/position.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { forLaterSteps } from "../call/deadline.ts";
import { parseScopedKey } from "../call/idempotency/idempotency.ts";
import { type Command, order } from "../call/order.ts";
import { ready } from "../call/ready.ts";
import { withSince } from "../call/idempotency/resent_since.ts";
import { checkStrict } from "../call/ordering/strict.ts";
import { headerBytes, logService, queueService, readKey, withKey } from "../machines/command.ts";
import { plainKey } from "../machines/idempotency/tenant.ts";
import { encodeTrim, type Homed } from "../machines/log/command.ts";
import type { LogResult } from "../machines/log/outcome.ts";
import { piecesPerTrim } from "../machines/log/retention.ts";
import { encodeDropKept } from "../machines/queue/command.ts";
import type { QueueResult } from "../machines/queue/result.ts";
import { Reader } from "../memory/bytes.ts";
import type { Replica } from "../replica/replica.ts";

/** A deletion frees the rows of a queue in bulk, up to this much of their memory. */
const clearedBytesMax = 64 << 20;

/** The offset below which a command deletes the records. */
export type TrimEnd = number | "all";

/** Where the first of several steps ends. Null if one command suffices, or will be refused. */
export function firstStep({ replicas }: Context, { name, home }: Homed, end: TrimEnd): number | null {
  const machine = replicas.logs.get(home)?.machine;
  if (machine === undefined) return null;
  const { first, next } = machine.extent(name);
  const offset = end === "all" ? next : end;
  if (offset > next || end !== "all" && offset <= first) return null;
  const kept = offset - first <= piecesPerTrim
    ? offset
    : machine.firstKept(name, { records: next - offset }, 0);
  let step = kept > first ? Math.min(kept, offset) : offset;
  const queues = replicas.queue(home).machine;
  if (end !== "all" || queues.rows.footprint(name).heldBytes > clearedBytesMax) {
    step = queues.jobs(name).trimStep(0, step);
  }
  return step < offset ? step : null;
}

/** Leaves the last step to `command`, which also reports a log that has moved or been deleted. */
export async function trimAhead(
  context: Context,
  log: Homed,
  end: TrimEnd,
  command: Command,
  options: CallOptions | undefined,
): Promise<void> {
  const { group, what } = command;
  const { replica, machine } = context.replicas.log(group);
  checkStrict(context, command.options);
  await ready(context, replica, options, what);
  if (isRepeated(replica, command)) return;
  await refuseLateResend(context, replica, command);
  for (let offset; (offset = firstStep(context, log, end)) !== null;) {
    const step = offset > machine.extent(log.name).first
      ? { service: logService, bytes: encodeTrim(log, offset) }
      : { service: queueService, bytes: encodeDropKept(log.name, offset) };
    const { result } = await order<LogResult | QueueResult>(context, { ...step, group, what, options });
    if (result.kind !== "trimmed" && result.kind !== "applied") return;
    options = forLaterSteps(options);
  }
}

/** A used idempotency key must delete nothing, even if its first request was refused or was for an earlier log. */
function isRepeated(
  { parking, idempotency }: Replica,
  { service, group, bytes, identity = bytes, options }: Command,
): boolean {
  if (options?.idempotencyKey === undefined) return false;
  const scoped = parseScopedKey(options.idempotencyKey);
  return [scoped, plainKey(scoped)].some((key) => {
    const keyed = readKey(new Reader().reset(withKey(bytes, service, key, identity), headerBytes))!;
    // A lookup at the start of time evicts no record.
    return parking.holderOf(key) !== undefined || idempotency.find(keyed, { ...start, group }).length > 0;
  });
}

/** The group would refuse it too, but only after the first steps. */
async function refuseLateResend(context: Context, replica: Replica, command: Command): Promise<void> {
  const { group, options } = command;
  if (options?.idempotencyKey === undefined) return;
  const key = parseScopedKey(options.idempotencyKey);
  const { idempotency, applied } = replica;
  await withSince(context, command, key, (since) => {
    const refusal = idempotency.refusal({ key, since }, { ...applied, group });
    if (refusal !== null) throw refusal;
  });
}
