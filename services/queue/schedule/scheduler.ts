/**
 * Appends the jobs of due schedules (docs/design/services.md#schedules), in the groups that this node coordinates. It has no timer
 * while no replica has a schedule.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import { groupById, hasGroup } from "../../../core/topology.ts";
import type { Context } from "../../call/context.ts";
import { order } from "../../call/order.ts";
import { nextTick } from "../../call/pacing/stepwise.ts";
import { queueService } from "../../machines/command.ts";
import { plainName } from "../../machines/log/command.ts";
import type { QueueMachine } from "../../machines/queue/machine.ts";
import type { StoredRow } from "../../machines/queue/rows.ts";
import { countMarks } from "../../machines/queue/schedule_marks.ts";
import {
  encodeSlot,
  type Progress,
  progressOf,
  type Recorded,
  type Run,
  runsOf,
  schedulesMax,
} from "../../machines/queue/schedules.ts";
import { consumersOf } from "../../machines/queue/state.ts";
import { tableOf } from "../../machines/queue/tables.ts";
import { DueSchedules } from "./holders.ts";
import { hasRun, withSlot } from "./runs.ts";
import { scheduleTimeMs, type Slots, slotsOf } from "./slots.ts";

/** The interval while a slot is overdue, and otherwise at most, since the time may be adjusted. */
const pollMsMin = 250;
const pollMsMax = 1_000;
/** How long a slot waits after it was refused, as by a quota. */
const retryMs = 3_000;
/** The coordinator's replica may lag or be withheld, so after this time any replica proposes the slot. */
const neglectedMs = 10_000;
const concurrentSlots = 256;
/** The work of one tick, in rows that are only read. Evaluating a cron expression costs as much as `slotWork` of them. */
const workPerTick = 1_000;
const slotWork = 50;
/** A backlog is interrupted for the other holders after this many slots, or after a tenth of it if that is more. */
const slotsPerTurn = 1_000;
/** How many slots each holder gets in such an interruption. */
const slotsPerHolder = 64;
/** If the clocks were set back by more than this, schedules do not wait until their time returns. */
const setBackMs = 86_400_000;
const setBackPollMs = 60_000;
const yearMs = 365 * 86_400_000;
/** How many unfinished jobs of a log show their schedule, at about 100 bytes each. Without consumers, `schedulesMax` do. */
const marksMax = 100_000;

/** What this node is doing for one replica. */
interface Work {
  isPassing: boolean;
  /** The work since the last pause. */
  spent: number;
  inFlight: number;
  onRoom: () => void;
  /** The schedules that are in flight or were refused, by log and name. */
  readonly busy: Set<string>;
  /** The first overdue schedule, and since when it has been that. */
  first: { readonly id: string; readonly since: Millis } | null;
  searchedAt: Millis;
}

export class Scheduler {
  readonly #context: Context;
  #onFailure: (error: unknown) => void = () => {};
  readonly #work = new WeakMap<QueueMachine, Work>();
  /** Oldest first. */
  readonly #refused: Set<{ readonly work: Work; readonly id: string; readonly until: Millis }> = new Set();
  #timer: { readonly at: Millis; readonly cancel: () => void } | null = null;
  #isClosed = false;

  /** `context`: that of applications, since quotas apply to slots. */
  constructor(context: Context) {
    this.#context = context;
  }

  start(onFailure: (error: unknown) => void): void {
    this.#onFailure = onFailure;
    const adopt = (): void => {
      for (const { machine } of this.#context.replicas.queues.values()) {
        (machine.onSchedule = () => this.#plan(machine, 0))();
      }
    };
    this.#context.remaps.add(adopt);
    adopt();
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
  }

  /** `overdueMs`: the wait if a slot is due already. */
  #plan(machine: QueueMachine, overdueMs: number): void {
    const [first] = machine.rows.schedules();
    if (first === undefined || this.#isClosed) return;
    const leftMs = progressOf(first[1]).nextMs - scheduleTimeMs(this.#context);
    const waitMs = leftMs > 0 ? Math.min(leftMs, pollMsMax) : overdueMs;
    const at = this.#context.mono() + waitMs;
    if (at >= (this.#timer?.at ?? Infinity)) return;
    this.#timer?.cancel();
    this.#timer = { at, cancel: this.#context.after(waitMs, () => this.#poll()) };
  }

  #poll(): void {
    this.#timer = null;
    for (const refused of this.#refused) {
      if (refused.until > this.#context.mono()) break;
      refused.work.busy.delete(refused.id);
      this.#refused.delete(refused);
    }
    for (const [group, { machine }] of this.#context.replicas.queues) {
      this.#plan(machine, pollMsMin);
      const work: Work = this.#work.get(machine) ??
        {
          isPassing: false,
          spent: 0,
          inFlight: 0,
          onRoom() {},
          busy: new Set(),
          first: null,
          searchedAt: -Infinity,
        };
      this.#work.set(machine, work);
      if (work.isPassing || !this.#isResponsible(group, machine, work)) continue;
      work.isPassing = true;
      this.#pass(group, machine, work).catch(this.#onFailure).finally(() => work.isPassing = false);
    }
  }

  #isResponsible(group: GroupId, machine: QueueMachine, work: Work): boolean {
    const { orderer, mono } = this.#context;
    const [first] = machine.rows.schedules();
    if (first === undefined || !this.#mayAppend(group, machine)) return false;
    const coordinator = orderer.coordinatorOf(group);
    if (coordinator === orderer.self || !groupById(orderer.topology, group).learners.includes(coordinator)) {
      return true;
    }
    const { nextMs } = progressOf(first[1]);
    if (nextMs > scheduleTimeMs(this.#context)) return false;
    const id = `${first[0]} ${first[1].key} ${nextMs}`;
    if (work.first?.id !== id) work.first = { id, since: mono() };
    if (mono() - work.first.since < neglectedMs) return false;
    work.first = null;
    return true;
  }

  #mayAppend(group: GroupId, machine: QueueMachine): boolean {
    const { orderer, orderer: { topology }, replicas, restoreGate, times } = this.#context;
    const hosted = replicas.queues.get(group);
    return !this.#isClosed && hosted?.machine === machine && hosted.replica.trust !== "invalid" &&
      hasGroup(topology, group) && orderer.coordinatorOf(group) !== 0 && topology.order.merge === "ts" &&
      times().trust !== "unknown" && restoreGate.refusal(group, () => "run schedules") === null;
  }

  /** Serves the schedules that are due now, earliest first. It waits only for room, so a log that is blocked delays no other. */
  async #pass(group: GroupId, machine: QueueMachine, work: Work): Promise<void> {
    const [context, { rows }] = [this.#context, machine];
    const [nowMs, { trust, shift }] = [scheduleTimeMs(context), context.times()];
    const searches = trust === "confirmed" && shift > 1_000 * setBackMs &&
      context.mono() >= work.searchedAt + setBackPollMs;
    if (searches) work.searchedAt = context.mono();
    let turn = slotsPerTurn;
    work.spent = 0;
    for (const [log, row] of rows.schedules()) {
      const { nextMs, passedMs } = progressOf(row);
      if (nextMs > nowMs && !searches) return;
      const isWanted = nextMs <= nowMs || passedMs > nowMs + setBackMs;
      if (isWanted && this.#begin(group, machine, work, log, row, nowMs)) turn--;
      if (++work.spent >= workPerTick) await this.#pause(work);
      else if (turn > 0) continue;
      if (turn === 0) {
        turn = Math.max(slotsPerTurn, Math.ceil(await this.#serveEach(group, machine, work) / 10));
      }
      if (machine.rows !== rows || !this.#mayAppend(group, machine)) return;
    }
  }

  /** Serves the first few due schedules of every holder, and returns how many are due in all. */
  async #serveEach(group: GroupId, machine: QueueMachine, work: Work): Promise<number> {
    const [{ rows }, nowMs] = [machine, scheduleTimeMs(this.#context)];
    const due = new DueSchedules(this.#context.quotas.rules);
    if (!this.#mayAppend(group, machine)) return 0;
    for (const [log, row] of rows.schedules()) {
      if (progressOf(row).nextMs > nowMs) break;
      if (due.add(log) <= slotsPerHolder) this.#begin(group, machine, work, log, row, nowMs);
      if (++work.spent < workPerTick) continue;
      await this.#pause(work);
      if (machine.rows !== rows || !this.#mayAppend(group, machine)) break;
    }
    return due.total;
  }

  async #pause(work: Work): Promise<void> {
    work.spent = 0;
    await nextTick(this.#context);
    while (work.inFlight >= concurrentSlots) await new Promise<void>((resolve) => work.onRoom = resolve);
  }

  /** Returns false if the schedule is in flight, or has to wait. */
  #begin(
    group: GroupId,
    machine: QueueMachine,
    work: Work,
    log: string,
    row: StoredRow,
    nowMs: number,
  ): boolean {
    const [context, id] = [this.#context, `${log} ${row.key}`];
    if (work.busy.has(id) || context.replicas.logs.get(group)!.machine.refusal(log) !== null) return false;
    work.spent += slotWork;
    work.busy.add(id);
    work.inFlight++;
    this.#advance(group, machine, log, row, nowMs).then(() => work.busy.delete(id), (error: unknown) => {
      this.#refused.add({ work, id, until: context.mono() + retryMs });
      this.#onFailure(error);
    }).finally(() => {
      work.inFlight--;
      work.onRoom();
    });
    return true;
  }

  async #advance(
    group: GroupId,
    machine: QueueMachine,
    log: string,
    row: StoredRow,
    nowMs: number,
  ): Promise<void> {
    const [body, slots] = await Promise.all([machine.rows.body(row), slotsOf(row.text)]);
    const [from, runs] = [progressOf(row), runsOf(row)];
    const to = advanced(from, runs, slots, nowMs);
    const propose = (recorded?: Recorded): Promise<unknown> =>
      order(this.#context, {
        service: queueService,
        group,
        bytes: encodeSlot(log, row.key, from, to, body, recorded),
        what: () => `append the job of schedule "${row.key}" to log "${plainName(log)}"`,
        options: undefined,
      });
    if (to.lastMs === from.lastMs) return void await propose();
    const newRuns = withSlot(runs, to.lastMs, slots);
    const hasConsumers = !consumersOf(machine.current, log).next().done;
    try {
      await propose({ runs: newRuns, marksMax: hasConsumers ? marksMax : schedulesMax });
    } catch (error) {
      if (!(error instanceof CarillonError) || error.facts["quota"] !== "keyMemory") throw error;
      // The new job takes the mark of the oldest, since marks alone must not stop a schedule.
      const { rows } = machine;
      await propose({
        runs: newRuns,
        marksMax: Math.max(countMarks(rows, log), rows.size(tableOf(log, "schedules"))),
      });
    }
  }
}

/** Of several slots that are due, only the latest makes a job. */
function advanced(from: Progress, runs: readonly Run[], slots: Slots, nowMs: number): Progress {
  // A rule may have no slot within the horizon of its search. `nextMs` is then only the time to search again.
  const to = { ...from, nextMs: slots.after(nowMs) ?? nowMs + yearMs, passedMs: nowMs };
  if (from.nextMs > nowMs) return { ...to, earlyMs: from.lastMs };
  const slotMs = slots.upTo(nowMs) ?? 0;
  const isNew = slotMs > from.passedMs && slotMs !== from.earlyMs && !hasRun(runs, slotMs);
  return isNew ? { ...to, lastMs: slotMs } : to;
}
