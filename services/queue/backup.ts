/** The state of queues in a backup, in the form that `Log.delay` and `Consumer.seek` accept. */
import type { Micros } from "../../core/ids.ts";
import type { Delay } from "../api.ts";
import type { Consumer } from "../machines/queue/consumer.ts";
import { delayOf } from "./delays.ts";
import { consumersOf, delayedIn, type QueuesView } from "../machines/queue/state.ts";
import type { Times } from "../../core/timekeeper.ts";

/** The progress of a consumer. */
export interface BackedUpConsumer {
  readonly name: string;
  readonly next: number;
  readonly unfinished: readonly number[];
  /** The unfinished records that are delayed. Absent if there are none. */
  readonly delays?: readonly Delay[];
}

export interface BackedUpQueue {
  readonly consumers: readonly BackedUpConsumer[];
  /** The records that were appended with a delay and are not due yet. Absent if there are none. */
  readonly delays?: readonly Delay[];
}

/** `log`: the stored name. `first`: its first offset. */
export function queueOf(
  queue: QueuesView,
  log: string,
  first: number,
  now: Micros,
  times: Times,
): BackedUpQueue {
  const consumers = Array.from(
    consumersOf(queue, log),
    ([name, state]) => consumerOf(name, state, now, times),
  );
  return { consumers, ...ifAny(delayedIn(queue, log, first, now).map((due) => delayOf(due, times))) };
}

function consumerOf(name: string, { next, open }: Consumer, now: Micros, times: Times): BackedUpConsumer {
  const delays = [...open].filter(([, { isBack, due }]) => isBack && due > now)
    .map(([offset, { due }]) => delayOf([offset, due], times));
  return { name, next, unfinished: [...open.keys()], ...ifAny(delays) };
}

function ifAny(delays: readonly Delay[]): { readonly delays?: readonly Delay[] } {
  return delays.length === 0 ? {} : { delays };
}
