/**
 * Keeps leases and delays from ending early when timestamps leap ahead (see core/timekeeper.ts). The coordinator notes the due
 * times that it has at the leap, and orders later ones before it takes records of that log again. The command names the due
 * times that it replaces, so only the first has an effect.
 */
import type { Micros, Stamp } from "../../core/ids.ts";
import { start } from "../../core/position.ts";
import { type Leap, nearMicros } from "../../core/timekeeper.ts";
import { groupById } from "../../core/topology.ts";
import { toleranceMicros } from "../../core/witnesses.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import { polled } from "../call/pacing/polled.ts";
import { lastBefore } from "../call/time.ts";
import { queueService } from "../machines/command.ts";
import { type Homed, plainName } from "../machines/log/command.ts";
import type { LogMachine } from "../machines/log/machine.ts";
import { type Due, encodePostpone, opPostponeJobs } from "../machines/queue/command.ts";
import type { QueueMachine, Running } from "../machines/queue/machine.ts";
import type { Hosted } from "../replica/replicas.ts";
import { logsPerStep } from "../call/pacing/stepwise.ts";
import { queueNames } from "../machines/queue/state.ts";
import { pause } from "../call/ordering/move_steps.ts";
import type { RowsView } from "../machines/queue/rows.ts";
import { offsetOf } from "../machines/queue/tables.ts";

const concurrentLogs = 256;
const duesMax = 2_000;
/** How long other replicas hold their takes back, so that the coordinator's command comes first. */
const holdMs = 2_000;

/** What one leap has shortened in one log: those of `running` that began between `since` and `until`. */
interface Owed {
  readonly since: Stamp;
  readonly until: Stamp;
  readonly micros: Micros;
  readonly running: ReadonlyMap<string, readonly Running[]>;
  /** The same for the log's tables, which may be large. Concurrent senders share the pages, and the one that is being sent. */
  readonly pages: Iterator<Page, undefined>;
  page?: Page | undefined;
}

interface Page {
  readonly consumer: string;
  readonly dues: readonly Due[];
}

const postponements: WeakMap<QueueMachine, QueuePostponement> = new WeakMap();

export function postponeQueues(context: Context, leap: Leap): void {
  if (leap.isInherited || context.orderer.topology.order.merge !== "ts") return;
  for (const hosted of context.replicas.queues.values()) QueuePostponement.of(context, hosted).add(leap);
}

export class QueuePostponement {
  readonly #context: Context;
  readonly #hosted: Hosted<QueueMachine>;
  /** By log, oldest first. */
  readonly #owed = new Map<string, Owed[]>();
  /** Leaps that the replica has yet to reach, or leaves to the coordinator. */
  #awaited = 0;

  static of(context: Context, hosted: Hosted<QueueMachine>): QueuePostponement {
    let known = postponements.get(hosted.machine);
    if (known === undefined) {
      postponements.set(hosted.machine, known = new QueuePostponement(context, hosted));
    }
    return known;
  }

  constructor(context: Context, hosted: Hosted<QueueMachine>) {
    this.#context = context;
    this.#hosted = hosted;
  }

  /** The last timestamp at which a take that is proposed now may apply. A later one may follow an unknown leap. */
  takeBy({ name, home }: Homed): Stamp {
    if (this.#awaited > 0 || this.#owed.has(name)) return 0;
    const { leadMicros } = groupById(this.#context.orderer.topology, home);
    return Math.max(this.#context.now() + leadMicros, this.#hosted.replica.applied.major) + nearMicros;
  }

  add(leap: Leap): void {
    const { replica } = this.#hosted;
    const major = lastBefore(leap);
    if (replica.applied.major >= major) return;
    // If only this node was away, what its group has begun meanwhile has the right time.
    const until = replica.applied.major + toleranceMicros;
    this.#awaited++;
    replica.at({ ...start, major }, () => {
      if (this.#isFollower) return void this.#context.after(holdMs, () => this.#awaited--);
      const steps = this.#note(leap, until);
      const step = (): void => void (steps.next().done ? this.#awaited-- : this.#context.after(0, step));
      step();
    }, () => this.#awaited--);
  }

  /** A follower's leap may be its own, as after a suspension, while the group's timestamps have run normally. */
  get #isFollower(): boolean {
    const { orderer } = this.#context;
    const { home } = this.#hosted.replica;
    const coordinator = orderer.coordinatorOf(home);
    return coordinator !== orderer.self && groupById(orderer.topology, home).learners.includes(coordinator);
  }

  /** Yields between short steps. Takes wait until it has ended. */
  *#note({ since, from, to }: Leap, until: Stamp): Generator<void, void> {
    const { machine } = this.#hosted;
    const view = machine.view();
    const owing: string[] = [];
    let work = 0;
    for (const log of queueNames(view)) {
      if (++work > logsPerStep) {
        work = 0;
        yield;
      }
      const owed = this.#owed.get(log) ?? [];
      const running = machine.running(log, from, view);
      for (const { length } of running.values()) work += length / 10;
      if (running.size === 0 && !view.rows.has(log)) continue;
      // Another node's timestamps may be past `from` already. What they made due at once has no duration to extend.
      const pages = pagesOf(
        view.rows,
        log,
        (due, begun) => due > Math.max(from, begun) && (since === 0 || begun >= since && begun < until),
      );
      owed.push({ since, until, micros: to - from, running, pages });
      this.#owed.set(log, owed);
      owing.push(log);
    }
    // The replica may be about to apply a command. After a failure, the next take tries again and reports the error.
    Promise.resolve().then(async () => {
      while (owing.length > 0) {
        await Promise.allSettled(owing.splice(0, concurrentLogs).map((log) => this.send(log)));
      }
    });
  }

  async send(log: string, options?: CallOptions): Promise<void> {
    const group = this.#hosted.replica.home;
    if (this.#awaited > 0) {
      await polled(
        this.#context,
        () => "take records after a leap of the clock",
        options,
        () => this.#awaited === 0,
      );
    }
    const all = this.#owed.get(log) ?? [];
    const what = (): string =>
      `extend the leases and delays of log "${plainName(log)}" after a leap of the clock`;
    const postpone = (bytes: Uint8Array): Promise<unknown> =>
      order(this.#context, { service: queueService, group, bytes, what, options });
    for (let owed = all[0]; owed !== undefined; owed = all[0]) {
      const isShortened = await shortenedIn(this.#context.replicas.log(group).machine, log, owed);
      for (const [consumer, running] of owed.running) {
        const dues = running.filter(isShortened).map(({ offset, due }) => [offset, due] as const);
        while (dues.length > 0 && all[0] === owed) {
          await postpone(encodePostpone(log, consumer, owed.micros, dues.splice(0, duesMax)));
        }
      }
      for (let page; (page = owed.page ??= owed.pages.next().value) !== undefined;) {
        if (page.dues.length === 0) await pause(this.#context);
        else await postpone(encodePostpone(log, page.consumer, owed.micros, page.dues, opPostponeJobs));
        if (owed.page === page) owed.page = undefined;
      }
      if (all[0] === owed) all.shift();
    }
    if (this.#owed.get(log) === all) this.#owed.delete(log);
  }
}

/** Those of the consumers come first, since the takes of other replicas wait only briefly. A page may be empty. */
function* pagesOf(
  rows: RowsView,
  log: string,
  isShortened: (due: Micros, begun: Micros) => boolean,
): Generator<Page, undefined> {
  for (const table of [...rows.tables(log)].reverse()) {
    if (table.kind !== "delays" && table.kind !== "waiting") continue;
    const dues: Due[] = [];
    let visited = 0;
    for (const { key, numbers } of rows.entries(table)) {
      // A job with a fixed time follows the clock.
      if (numbers[1] !== 0 && isShortened(numbers[0]!, numbers[1]!)) dues.push([offsetOf(key), numbers[0]!]);
      if (++visited % duesMax === 0) yield { consumer: table.consumer, dues: dues.splice(0) };
    }
    if (dues.length > 0) yield { consumer: table.consumer, dues };
  }
}

/** A delay counts as begun when its record was appended. */
async function shortenedIn(
  logs: LogMachine,
  log: string,
  { since, until }: Owed,
): Promise<(one: Running) => boolean> {
  if (since === 0) return () => true;
  const [first, next] = [await offsetAt(logs, log, since), await offsetAt(logs, log, until)];
  return ({ offset, begun }) =>
    begun === 0 ? offset >= first && offset < next : begun >= since && begun < until;
}

/** The first record from this timestamp on. One that cannot be read counts as older, so that it blocks no take. */
async function offsetAt(logs: LogMachine, log: string, stamp: Stamp): Promise<number> {
  let { first, next } = logs.extent(log);
  while (first < next) {
    const middle = Math.floor((first + next) / 2);
    const [record] = await Promise.resolve().then(() => logs.read(log, middle, 1, Infinity)).catch(() => []);
    if (record !== undefined && record.position.major >= stamp) next = middle;
    else first = middle + 1;
  }
  return first;
}
