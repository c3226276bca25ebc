/**
 * Lets retention pass the records of waiting jobs. `apply` cannot wait for the disk, so the trim carries those that it keeps aside.
 *
 * Keeping the record's whole run instead would let one job hold 64 KiB of deleted records.
 */
import type { Micros } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import { queueService } from "../machines/command.ts";
import { type Homed, plainName } from "../machines/log/command.ts";
import { runBytes, type StoredRecord } from "../machines/log/tail_run.ts";
import { encodeTrimKeeping } from "../machines/queue/command.ts";
import { oldestActive } from "../machines/queue/job_ops.ts";
import { encodeKept } from "../machines/queue/kept.ts";
import { encodeRows, rowHeadBytes, tableOf, type WholeRow } from "../machines/queue/tables.ts";
import { orderedKey } from "../memory/packed_map.ts";
import { awaitsConsumer, trimFinished } from "./consumers.ts";

/** Retention waits for a job that is due this soon, which is cheaper than writing it again. */
const soonMicros = 10_000_000;
/** With the repeats of a pass, this paces the copying, so that a backlog takes little from new jobs. */
export const keptPerTrim = 64;
const carriedBytesMax = 512 << 10;

export interface TrimStep {
  readonly to: number;
  /** The records before `to` that have to be kept aside. */
  readonly waiting: readonly number[];
}

/** How far the next command can trim on the way to `wanted`. */
export function nextTrim(
  context: Context,
  log: Homed,
  wanted: number,
  now: Micros,
): TrimStep {
  if (awaitsConsumer(context, log)) return { to: 0, waiting: [] };
  const [{ replicas }, { name, home }] = [context, log];
  const queues = replicas.queue(home).machine;
  if (!queues.rows.hasJobs(name)) {
    return { to: Math.min(wanted, queues.needed(name)), waiting: [] };
  }
  const [jobs, { first }] = [queues.jobs(name), replicas.log(home).machine.extent(name)];
  const end = jobs.trimStep(first, Math.min(wanted, oldestActive(queues.current, name, first)), keptPerTrim);
  const all = jobs.waitingBefore(end);
  const to = all.find(([, due]) => due < now + soonMicros)?.[0] ?? end;
  return { to, waiting: all.map(([offset]) => offset).filter((offset) => offset < to) };
}

export async function orderTrim(
  context: Context,
  log: Homed,
  { to, waiting }: TrimStep,
  options: CallOptions,
): Promise<void> {
  // What needs no copy comes first, in case a record is damaged or the disk is full.
  if (waiting[0] !== context.replicas.log(log.home).machine.extent(log.name).first) {
    await trimFinished(context, log, to, options);
  }
  if (waiting.length === 0) return;
  MARK: mark?.("retention: waiting records are kept aside", true, log.home);
  await order(context, {
    service: queueService,
    group: log.home,
    bytes: encodeTrimKeeping(log.name, to, encodeRows(await keptRows(context, log, waiting))),
    what: () => `trim log "${plainName(log.name)}"`,
    options,
  });
}

/** As many as fit into a command. The trim ends at the first one that it lacks. */
async function keptRows(
  { replicas }: Context,
  { name, home }: Homed,
  offsets: readonly number[],
): Promise<readonly WholeRow[]> {
  const { machine } = replicas.log(home);
  const rows: WholeRow[] = [];
  let [page, bytes]: [readonly StoredRecord[], number] = [[], 0];
  for (const offset of offsets) {
    const { first, next } = machine.extent(name);
    if (offset < first || offset >= next) continue;
    if (offset > (page.at(-1)?.offset ?? -1)) {
      page = await machine.read(name, offset, Math.min(256, offsets.at(-1)! + 1 - offset), runBytes);
    }
    if (page.length === 0) break;
    const body = encodeKept(page[offset - page[0]!.offset]!);
    const row = { ...tableOf(name, "kept"), key: orderedKey(offset), numbers: [], text: "", body };
    if ((bytes += rowHeadBytes(row, row) + body.byteLength) > carriedBytesMax && rows.length > 0) break;
    rows.push(row);
  }
  return rows;
}
