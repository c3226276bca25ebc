/** Finds the consumers with overdue jobs, stuck jobs or dead letters, and the overdue schedules, among this node's replicas. It reads only memory, in bounded passes. */
import type { GroupId, Millis } from "../../../core/ids.ts";
import { groupById } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { ConsumerInfo } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { plainName } from "../../../services/machines/log/command.ts";
import { progressOf } from "../../../services/machines/queue/schedules.ts";
import { logOfKey } from "../../../services/machines/queue/state.ts";
import { infoOf } from "../../../services/queue/info.ts";
import { DueSchedules } from "../../../services/queue/schedule/holders.ts";
import { scheduleTimeMs } from "../../../services/queue/schedule/slots.ts";
import type { UnmetReason } from "../../cluster/document/unmet.ts";
import {
  backlogGoal,
  backlogMs,
  overdueMs,
  queueGoals,
  scheduleGoal,
  stuckGoal,
  stuckMs,
} from "../../health/queue_goals.ts";
import { currentGroups } from "./partitions.ts";

interface Address {
  readonly home: GroupId;
  /** See `consumerKey`. */
  readonly key: string;
}

interface Examined extends Address {
  readonly info: ConsumerInfo;
}

export interface QueueWatchLimits {
  readonly consumersPerPass: number;
  /** Of each kind, the worst are kept. */
  readonly goalsMax: number;
}

/** A group is behind while this many of its schedules are late by at least `backlogLateMs`. */
const backlogSchedules = 1_000;
const backlogLateMs = 500;

const start: Address = { home: 0, key: "" };

export class QueueWatch {
  readonly #context: Context;
  readonly #limits: QueueWatchLimits;
  /** Examined in every pass, so that a goal ends when its cause does. */
  #troubled: readonly Address[] = [];
  /** Where the walk over all consumers continues. */
  #cursor: Address = start;
  #behindSince = new Map<GroupId, Millis>();

  constructor(context: Context, limits: QueueWatchLimits = { consumersPerPass: 2_000, goalsMax: 100 }) {
    this.#context = context;
    this.#limits = limits;
  }

  /** Returns the goals that this pass and earlier ones have found, and that are still unmet. */
  pass(view: NodeView): UnmetReason[] {
    const current = currentGroups(this.#context, view);
    const examined = new Map<string, Examined>();
    for (const { home, key } of [...this.#troubled, ...this.#walk(current)]) {
      const info = current.has(home) ? this.#infoAt({ home, key }) : null;
      if (info !== null) examined.set(key, { home, key, info });
    }
    const worst = (measure: (info: ConsumerInfo) => number | undefined, min: number): Examined[] =>
      [...examined.values()].filter(({ info }) => (measure(info) ?? 0) >= min)
        .sort((a, b) => measure(b.info)! - measure(a.info)!).slice(0, this.#limits.goalsMax);
    const overdue = worst(({ oldestDueMs }) => oldestDueMs, overdueMs);
    const stuck = worst(({ longestRunning }) => longestRunning?.ms, stuckMs);
    const failed = worst(({ deadLetters }) => deadLetters, 1);
    this.#troubled = [...new Set([...overdue, ...stuck, ...failed])];
    return [
      ...overdue.flatMap(({ info }) => queueGoals({ ...info, deadLetters: 0 })),
      ...stuck.map(({ info }) => stuckGoal(info)),
      ...failed.flatMap(({ info }) => queueGoals({ ...info, oldestDueMs: 0 })),
      ...this.#overdueSchedules(current),
      ...this.#backlogs(current),
    ];
  }

  #backlogs(current: ReadonlySet<GroupId>): UnmetReason[] {
    const [{ replicas, quotas, orderer, mono }, nowMs] = [this.#context, scheduleTimeMs(this.#context)];
    const before = this.#behindSince;
    this.#behindSince = new Map();
    return [...current].flatMap((home) => {
      const due = new DueSchedules(quotas.rules);
      for (const [log, row] of replicas.queues.get(home)?.machine.rows.schedules() ?? []) {
        if (progressOf(row).nextMs > nowMs - backlogLateMs || due.total === backlogSchedules) break;
        due.add(log);
      }
      if (due.total < backlogSchedules) return [];
      const since = before.get(home) ?? mono();
      this.#behindSince.set(home, since);
      if (mono() - since < backlogMs) return [];
      return backlogGoal(groupById(orderer.topology, home).name, due.largest, due.total, mono() - since);
    });
  }

  #overdueSchedules(current: ReadonlySet<GroupId>): UnmetReason[] {
    const [{ replicas }, nowMs] = [this.#context, scheduleTimeMs(this.#context)];
    const goals: UnmetReason[] = [];
    for (const home of current) {
      let left = this.#limits.goalsMax;
      for (const [log, row] of replicas.queues.get(home)?.machine.rows.schedules() ?? []) {
        const dueMs = nowMs - progressOf(row).nextMs;
        if (dueMs < overdueMs || left-- === 0) break;
        if (replicas.logs.get(home)?.machine.refusal(log) === null) {
          goals.push(scheduleGoal(plainName(log), row.key, dueMs));
        }
      }
    }
    return goals.sort((a, b) => b.ageMs! - a.ageMs!).slice(0, this.#limits.goalsMax);
  }

  *#walk(current: ReadonlySet<GroupId>): Generator<Address, void> {
    const [{ replicas }, from] = [this.#context, this.#cursor];
    let left = this.#limits.consumersPerPass;
    for (
      const home of [...current].filter((id) => id >= from.home && replicas.logs.has(id)).sort((a, b) =>
        a - b
      )
    ) {
      for (
        const key of replicas.queues.get(home)!.machine.current.consumers.keys(
          home === from.home ? from.key : "",
        )
      ) {
        this.#cursor = { home, key };
        if (left-- === 0) return;
        yield this.#cursor;
      }
    }
    this.#cursor = start;
  }

  /** Null if the consumer is gone, or another group serves its log. */
  #infoAt({ home, key }: Address): ConsumerInfo | null {
    const { replicas } = this.#context;
    const [hosted, name] = [replicas.logs.get(home), logOfKey(key)];
    const state = replicas.queues.get(home)?.machine.current.consumers.get(key);
    if (state === undefined || hosted?.machine.refusal(name) !== null) return null;
    return infoOf(
      this.#context,
      { name, home, ...hosted },
      plainName(name),
      key.slice(name.length + 1),
      state,
    );
  }
}
