/**
 * Keeps leases and delays from ending early when timestamps leap ahead (docs/design/ordering.md). Each replica keeps a view of
 * the due times at the leap, and takes no records until the extension is in the log. The coordinator orders it, or else any other
 * replica. The command names the due times that it replaces, so only the first has an effect.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId, Micros, NodeId, Stamp } from "../../core/ids.ts";
import { start } from "../../core/position.ts";
import { type Leap, nearMicros } from "../../core/timekeeper.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import { toleranceMicros } from "../../core/witnesses.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import { polled } from "../call/pacing/polled.ts";
import { peerCall } from "../call/peers/operations.ts";
import { lastBefore } from "../call/time.ts";
import { queueService } from "../machines/command.ts";
import { type Homed, plainName } from "../machines/log/command.ts";
import type { LogMachine } from "../machines/log/machine.ts";
import { type Due, encodePostpone, opPostponeJobs } from "../machines/queue/command.ts";
import type { QueueMachine, Running } from "../machines/queue/machine.ts";
import type { Hosted } from "../replica/replicas.ts";
import { logsPerStep } from "../call/pacing/stepwise.ts";
import { queueNames, type QueuesView } from "../machines/queue/state.ts";
import { pause } from "../call/ordering/move_steps.ts";
import type { RowsView } from "../machines/queue/rows.ts";
import { offsetOf } from "../machines/queue/tables.ts";

const concurrentLogs = 256;
const duesMax = 2_000;
/** A replica orders the extension itself if no coordinator has confirmed it by then. */
const confirmWithinMs = 5_000;
const askEveryMs = 100;
const waiting = (): string => "take records after a leap of the clock";

/** What one leap has shortened in one log: those of `running` that began between `since` and `until`. */
interface Owed {
  readonly leap: Leap;
  readonly until: Stamp;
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

const extendedCall = peerCall(
  "queue.extended",
  (context, { group, from, to }: { group: GroupId; from: Stamp; to: Stamp }, options): Promise<boolean> =>
    QueuePostponement.of(context, context.replicas.queue(group)).confirm(from, to, options),
);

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
  /** The leaps at which this replica has seen its state. */
  readonly #reached = new WeakSet<Leap>();
  /** The replica has missed no leap as long as this is its last checkpoint; -1 if it may have missed one. */
  #sureSince: Stamp = -1;
  /** The node had seen no leap when this was created, and reports all later ones to it. */
  readonly #getsAllLeaps: boolean;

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
    this.#getsAllLeaps = context.times().leaps.length === 0;
  }

  /** The last timestamp at which a take that is proposed now may apply. A later one may follow an unknown leap. */
  takeBy({ name, home }: Homed): Stamp {
    if (this.#awaited > 0 || this.#owed.has(name) || this.#witnesses().length > 0) return 0;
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
      this.#reached.add(leap);
      const view = this.#hosted.machine.view();
      if (this.#coordinator === null) return this.extend(leap, until, view);
      void this.#isConfirmed(leap).then((is) => is ? this.#awaited-- : this.extend(leap, until, view));
    }, () => this.#awaited--);
  }

  /** `view`: the state at the leap. */
  extend(leap: Leap, until: Stamp, view: QueuesView): void {
    const steps = this.#note(leap, until, view);
    const step = (): void => void (steps.next().done ? this.#awaited-- : this.#context.after(0, step));
    step();
  }

  /** Resolves when this replica owes nothing up to `to`, with whether it has seen all leaps since `from`. */
  async confirm(from: Stamp, to: Stamp, options: CallOptions): Promise<boolean> {
    const { now, times } = this.#context;
    await polled(this.#context, waiting, options, () => this.#awaited === 0 && now() + nearMicros >= to);
    const { knownSince, leaps } = times();
    const hasSeen = knownSince < from && leaps.every((leap) => leap.to <= from || this.#reached.has(leap));
    for (const logs = [...this.#owed.keys()]; logs.length > 0;) {
      await Promise.all(logs.splice(0, concurrentLogs).map((log) => this.#send(log, options)));
    }
    return hasSeen;
  }

  /** Call after a late take. */
  async send(log: string, options?: CallOptions): Promise<void> {
    const [{ replica }, witnesses] = [this.#hosted, this.#witnesses()];
    const [{ major }, now] = [replica.restoredAt, this.#context.now()];
    await Promise.all(
      witnesses.map((node) =>
        this.#ask(node, now, now, options?.timeoutMs).catch((error: unknown) => {
          // Any other failure means that the node cannot order an extension either.
          if (!(error instanceof CarillonError) || ["timeout", "overloaded"].includes(error.code)) {
            throw error;
          }
        })
      ),
    );
    this.#sureSince = major;
    await this.#send(log, options);
  }

  /** The other replica that coordinates the group; 0 during an election. Null if this one has to order extensions. */
  get #coordinator(): NodeId | null {
    const { orderer } = this.#context;
    const { home } = this.#hosted.replica;
    const node = orderer.coordinatorOf(home);
    const isOther = node !== orderer.self && groupById(orderer.topology, home).learners.includes(node);
    return isOther || node === 0 ? node : null;
  }

  /** The replicas that may still owe the extension for a leap that this one has missed, as before its start. */
  #witnesses(): readonly NodeId[] {
    const { home, restoredAt, firstStamp } = this.#hosted.replica;
    if (this.#sureSince === restoredAt.major) return [];
    const { orderer: { topology, self }, times } = this.#context;
    // An empty node may have replayed commands from before its start.
    const hasSeenAll = this.#getsAllLeaps && restoredAt.major === 0 &&
      firstStamp + toleranceMicros > times().knownSince;
    if (hasSeenAll || topology.order.merge !== "ts") return [];
    const { learners, acceptors } = groupById(topology, home);
    const voters = learners.filter((node) => acceptors.includes(node));
    return (voters.length > 0 ? voters : learners).filter((node) => node !== self);
  }

  /** A follower's leap may be its own, as after a suspension, while the group's timestamps have run normally. */
  async #isConfirmed({ from, to }: Leap): Promise<boolean> {
    const { mono, after, orderer, requests } = this.#context;
    const end = mono() + confirmWithinMs;
    // The group may have been removed meanwhile.
    while (!requests.closed && hasGroup(orderer.topology, this.#hosted.replica.home)) {
      const node = this.#coordinator;
      if (node === null || mono() >= end) return false;
      const hasSeen = node === 0 ? null : await this.#ask(node, from, to, confirmWithinMs).catch(() => null);
      if (hasSeen !== null) return hasSeen;
      await new Promise<void>((resolve) => after(askEveryMs, resolve));
    }
    return true;
  }

  #ask(node: NodeId, from: Stamp, to: Stamp, timeoutMs: number | undefined): Promise<boolean> {
    const [group, options] = [this.#hosted.replica.home, timeoutMs === undefined ? {} : { timeoutMs }];
    return this.#context.peers.call(extendedCall, [group], { group, from, to }, {
      what: waiting,
      options,
      node,
    });
  }

  /** Yields between short steps. Takes wait until it has ended. */
  *#note(leap: Leap, until: Stamp, view: QueuesView): Generator<void, void> {
    const [{ machine }, { since, from }] = [this.#hosted, leap];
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
      owed.push({ leap, until, running, pages });
      this.#owed.set(log, owed);
      owing.push(log);
    }
    // The replica may be about to apply a command. After a failure, the next take tries again and reports the error.
    Promise.resolve().then(async () => {
      while (owing.length > 0) {
        await Promise.allSettled(owing.splice(0, concurrentLogs).map((log) => this.#send(log)));
      }
    });
  }

  async #send(log: string, options?: CallOptions): Promise<void> {
    const group = this.#hosted.replica.home;
    if (this.#awaited > 0) await polled(this.#context, waiting, options, () => this.#awaited === 0);
    const all = this.#owed.get(log) ?? [];
    const what = (): string =>
      `extend the leases and delays of log "${plainName(log)}" after a leap of the clock`;
    const postpone = async (
      { from, to }: Leap,
      consumer: string,
      dues: readonly Due[],
      op?: number,
    ): Promise<void> => {
      const bytes = encodePostpone(log, consumer, to - from, dues, op);
      await order(this.#context, { service: queueService, group, bytes, what, options });
      // The view at a later leap may lack these due times, since they had not been extended yet.
      const next = this.#context.times().leaps.find((leap) => leap.from > from && leap.since === 0);
      if (next === undefined) return;
      const extended = dues.map((
        [offset, due],
      ): Due => [offset, Math.min(due + (to - from), Number.MAX_SAFE_INTEGER)])
        .filter(([, due]) => due > next.from);
      if (extended.length > 0) await postpone(next, consumer, extended, op);
    };
    for (let owed = all[0]; owed !== undefined; owed = all[0]) {
      const isShortened = await shortenedIn(this.#context.replicas.log(group).machine, log, owed);
      for (const [consumer, running] of owed.running) {
        const dues = running.filter(isShortened).map(({ offset, due }) => [offset, due] as const);
        while (dues.length > 0 && all[0] === owed) {
          await postpone(owed.leap, consumer, dues.splice(0, duesMax));
        }
      }
      for (let page; (page = owed.page ??= owed.pages.next().value) !== undefined;) {
        if (page.dues.length === 0) await pause(this.#context);
        else await postpone(owed.leap, page.consumer, page.dues, opPostponeJobs);
        if (owed.page === page) owed.page = undefined;
      }
      if (all[0] === owed) all.shift();
    }
    if (this.#owed.get(log) === all) this.#owed.delete(log);
  }
}

/** Those of the consumers come first. A page may be empty. */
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
  { leap: { since }, until }: Owed,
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
