/** The operations of a log and of its consumers. */
import type * as api from "../api.ts";
import type { Consumer, Queue as Log } from "../api.ts";
import {
  type ArgsOf,
  type Invoker,
  type Operations,
  operationsOf,
  type ResultOf,
  type Signature,
} from "./operation.ts";
import { call, defined, flag, idempotent, isIdempotent, type Known, read, signal } from "./options.ts";

const generation = defined(
  "generation: undefined, so it would change any log of this name; pass a generation, or leave the option out",
);
const append: Known<api.AppendOptions> = {
  ...idempotent,
  appendedAtMs: true,
  generation,
  delayMs: true,
  dueAt: true,
  id: true,
  expect: defined(
    "expect: undefined, so the append is unconditional; pass an offset, or leave the option out",
  ),
};
const leasing = { leaseMs: true, maxTries: true, failures: true } as const;

const reads = { scope: "log", right: "read", effect: "read" } as const;
const describes = { ...reads, leavesStrict: true, parameters: [] as [], options: read };
const appends = { scope: "log", right: "append", effect: "write" } as const;
const manages = { scope: "log", right: "manage", effect: "write" } as const;
const consumes = { scope: "log", right: "consume" } as const;

/** A worker runs in its program, and a node serves only its takes and settlements. */
export type ServedLog = Omit<Log, "work">;

/** `consumer` only returns a handle. */
type LogCalls = Omit<ServedLog, "consumer">;

export const workSignature: Signature = {
  label: "log.work",
  method: "work",
  parameters: ["other", "other"],
  options: {
    ...leasing,
    concurrency: true,
    backoff: true,
    limit: true,
    timeLimitMs: true,
    abortOnOutage: true,
    onError: true,
    signal,
  } satisfies Known<api.WorkOptions>,
};

const changesJob = {
  ...consumes,
  leavesStrict: true,
  effect: "write",
  deletes: true,
  parameters: ["other"] as ["other"],
  options: call,
  refusesKey: ["change a job", "after an error, read its state instead"],
} as const;

export const logOperations: Operations<LogCalls> = operationsOf<LogCalls>("log.", {
  // A retention rejects unknown names itself.
  create: {
    ...manages,
    parameters: [],
    options: { ...call, group: true, retention: true, consumers: true, first: true },
    refusesKey: ["create a log", "creating a log is already idempotent"],
  },
  retain: {
    ...manages,
    deletes: true,
    parameters: ["other"],
    options: call,
    refusesKey: ["change the retention of a log", isIdempotent],
  },
  delete: {
    ...manages,
    leavesStrict: true,
    deletes: true,
    parameters: [],
    options: { ...idempotent, insist: flag },
  },
  info: describes,
  append: { ...appends, verb: "append", parameters: ["value"], options: append },
  appendAll: { ...appends, verb: "appendAll", parameters: ["values"], options: append },
  read: {
    ...reads,
    parameters: [],
    options: {
      ...read,
      from: true,
      limit: true,
      bytes: true,
      generation: true,
      clamp: true,
      rawTimes: true,
      waitMs: true,
    },
  },
  schedule: {
    ...manages,
    effect: "repeatable",
    leavesStrict: true,
    parameters: ["other", "other", "value"],
    options: call,
    refusesKey: ["set a schedule", isIdempotent],
  },
  schedules: describes,
  unschedule: {
    ...manages,
    deletes: true,
    parameters: ["other"],
    options: call,
    refusesKey: ["delete a schedule", isIdempotent],
  },
  tail: { ...reads, isStream: true, parameters: [], options: { from: true, generation: true, signal } },
  trim: {
    ...manages,
    deletes: true,
    parameters: ["other"],
    options: { ...idempotent, generation, insist: flag },
  },
  // An append with the same id would drop the job too.
  cancel: { ...appends, parameters: ["other"], options: idempotent },
  restoreJobs: {
    ...manages,
    isStepwise: true,
    leavesStrict: true,
    parameters: ["other"],
    options: call,
    refusesKey: ["restore jobs", isIdempotent],
  },
  delay: {
    ...manages,
    leavesStrict: true,
    parameters: ["other"],
    options: call,
    refusesKey: ["delay records", isIdempotent],
  },
  replay: {
    ...consumes,
    isStepwise: true,
    leavesStrict: true,
    effect: "write",
    deletes: true,
    parameters: ["other"],
    options: { ...call, limit: true, discard: flag, failures: true },
    refusesKey: ["replay dead letters", "each is replayed only once"],
  },
  jobs: {
    ...describes,
    options: { ...read, consumer: true, state: true, key: true, id: true, limit: true, cursor: true },
  },
  runJob: changesJob,
  replayJob: changesJob,
  cancelJob: changesJob,
  consume: {
    ...consumes,
    effect: "ongoing",
    isStream: true,
    parameters: ["other"],
    options: { ...leasing, batch: true, onError: true, signal },
  },
  consumers: describes,
});

export const consumerOperations: Operations<Consumer> = operationsOf<Consumer>("consumer.", {
  take: {
    ...consumes,
    verb: "take",
    leavesStrict: true,
    effect: "repeatable",
    parameters: [],
    options: {
      ...call,
      ...leasing,
      limit: true,
      waitMs: true,
      waitOnly: true,
      mustExist: true,
      countCrashes: true,
      generation: true,
    },
    refusesKey: ["take records", "records are redelivered if the response is lost"],
  },
  settle: {
    ...consumes,
    verb: "settle",
    leavesStrict: true,
    isRenewal: true,
    effect: "repeatable",
    parameters: [],
    options: {
      ...call,
      done: true,
      retry: true,
      postpone: true,
      afterMs: true,
      release: true,
      extend: true,
      start: true,
      leaseMs: true,
      fail: true,
      reason: true,
      stack: true,
      failures: true,
    },
    refusesKey: ["settle records", isIdempotent],
  },
  info: describes,
  seek: {
    ...consumes,
    leavesStrict: true,
    effect: "write",
    deletes: true,
    parameters: ["other"],
    options: { ...call, unfinished: true, delays: true, insist: flag },
    refusesKey: ["move a consumer", `with an offset, ${isIdempotent}`],
  },
  forget: {
    ...consumes,
    effect: "write",
    deletes: true,
    parameters: [],
    options: { ...call, insist: flag },
    refusesKey: ["forget a consumer", isIdempotent],
  },
});

/** A `Log` whose calls go to an invoker. */
export abstract class InvokedLog implements ServedLog {
  readonly name: string;
  readonly #invoker: Invoker;

  constructor(name: string, invoker: Invoker) {
    this.name = name;
    this.#invoker = invoker;
  }

  abstract consumer(name: string): Consumer;

  create(...args: ArgsOf<Log, "create">): ResultOf<Log, "create"> {
    return this.#invoker.invoke(logOperations.create, args);
  }

  retain(...args: ArgsOf<Log, "retain">): ResultOf<Log, "retain"> {
    return this.#invoker.invoke(logOperations.retain, args);
  }

  delete(...args: ArgsOf<Log, "delete">): ResultOf<Log, "delete"> {
    return this.#invoker.invoke(logOperations.delete, args);
  }

  info(...args: ArgsOf<Log, "info">): ResultOf<Log, "info"> {
    return this.#invoker.invoke(logOperations.info, args);
  }

  append(...args: ArgsOf<Log, "append">): ResultOf<Log, "append"> {
    return this.#invoker.invoke(logOperations.append, args);
  }

  appendAll(...args: ArgsOf<Log, "appendAll">): ResultOf<Log, "appendAll"> {
    return this.#invoker.invoke(logOperations.appendAll, args);
  }

  read(...args: ArgsOf<Log, "read">): ResultOf<Log, "read"> {
    return this.#invoker.invoke(logOperations.read, args);
  }

  schedule(...args: ArgsOf<Log, "schedule">): ResultOf<Log, "schedule"> {
    return this.#invoker.invoke(logOperations.schedule, args);
  }

  schedules(...args: ArgsOf<Log, "schedules">): ResultOf<Log, "schedules"> {
    return this.#invoker.invoke(logOperations.schedules, args);
  }

  unschedule(...args: ArgsOf<Log, "unschedule">): ResultOf<Log, "unschedule"> {
    return this.#invoker.invoke(logOperations.unschedule, args);
  }

  tail(...args: ArgsOf<Log, "tail">): ResultOf<Log, "tail"> {
    return this.#invoker.invoke(logOperations.tail, args);
  }

  trim(...args: ArgsOf<Log, "trim">): ResultOf<Log, "trim"> {
    return this.#invoker.invoke(logOperations.trim, args);
  }

  cancel(...args: ArgsOf<Log, "cancel">): ResultOf<Log, "cancel"> {
    return this.#invoker.invoke(logOperations.cancel, args);
  }

  restoreJobs(...args: ArgsOf<Log, "restoreJobs">): ResultOf<Log, "restoreJobs"> {
    return this.#invoker.invoke(logOperations.restoreJobs, args);
  }

  delay(...args: ArgsOf<Log, "delay">): ResultOf<Log, "delay"> {
    return this.#invoker.invoke(logOperations.delay, args);
  }

  replay(...args: ArgsOf<Log, "replay">): ResultOf<Log, "replay"> {
    return this.#invoker.invoke(logOperations.replay, args);
  }

  jobs(...args: ArgsOf<Log, "jobs">): ResultOf<Log, "jobs"> {
    return this.#invoker.invoke(logOperations.jobs, args);
  }

  runJob(...args: ArgsOf<Log, "runJob">): ResultOf<Log, "runJob"> {
    return this.#invoker.invoke(logOperations.runJob, args);
  }

  replayJob(...args: ArgsOf<Log, "replayJob">): ResultOf<Log, "replayJob"> {
    return this.#invoker.invoke(logOperations.replayJob, args);
  }

  cancelJob(...args: ArgsOf<Log, "cancelJob">): ResultOf<Log, "cancelJob"> {
    return this.#invoker.invoke(logOperations.cancelJob, args);
  }

  consume(...args: ArgsOf<Log, "consume">): ResultOf<Log, "consume"> {
    return this.#invoker.invoke(logOperations.consume, args);
  }

  consumers(...args: ArgsOf<Log, "consumers">): ResultOf<Log, "consumers"> {
    return this.#invoker.invoke(logOperations.consumers, args);
  }
}

/** A `Consumer` whose calls go to an invoker. */
export class InvokedConsumer implements Consumer {
  readonly name: string;
  readonly #invoker: Invoker;

  constructor(name: string, invoker: Invoker) {
    this.name = name;
    this.#invoker = invoker;
  }

  take(...args: ArgsOf<Consumer, "take">): ResultOf<Consumer, "take"> {
    return this.#invoker.invoke(consumerOperations.take, args);
  }

  settle(...args: ArgsOf<Consumer, "settle">): ResultOf<Consumer, "settle"> {
    return this.#invoker.invoke(consumerOperations.settle, args);
  }

  info(...args: ArgsOf<Consumer, "info">): ResultOf<Consumer, "info"> {
    return this.#invoker.invoke(consumerOperations.info, args);
  }

  seek(...args: ArgsOf<Consumer, "seek">): ResultOf<Consumer, "seek"> {
    return this.#invoker.invoke(consumerOperations.seek, args);
  }

  forget(...args: ArgsOf<Consumer, "forget">): ResultOf<Consumer, "forget"> {
    return this.#invoker.invoke(consumerOperations.forget, args);
  }
}
