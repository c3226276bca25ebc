/** The calls on the jobs of one queue, as events for the model of each job. */
import type { Micros, Millis } from "../../../core/ids.ts";
import { parsePosition } from "../../../core/position.ts";
import type { JobState } from "../../../services/api.ts";
import { lastBefore } from "../../../services/call/time.ts";
import { timeOfMajor } from "../../../services/machines/log/time.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Reply } from "../client.ts";
import type { World } from "../world.ts";
import {
  delivered,
  findJobViolation,
  type JobEvent,
  leapt,
  missed,
  settled,
  type Span,
  type Step,
} from "./job_model.ts";
import { observeLeaps } from "./leaps.ts";
import { observeDeliveries } from "./takes.ts";

/** Null stands for every job of the consumer. A job's text is unique, and unlike its offset, known before its append. */
export type Subject = readonly [consumer: string, text: string | null];

/** When a call was in flight, in the simulator's time and in that of positions. */
export interface Window {
  readonly calledAt: Millis;
  readonly answeredAt: Millis;
  readonly at: Span;
}

interface Delivery {
  readonly consumer: string;
  readonly offset: number;
  readonly lease: Micros;
  readonly tries: number;
  readonly appliedAt: Millis;
  /** When a client got it, or else the response to a later write. */
  answeredAt: Millis;
  isReceived: boolean;
}

type Positioned = { readonly position: string };

export class JobHistory {
  readonly #world: World;
  readonly #leasesMs: ReadonlyMap<string, number>;
  readonly #events = new Set<
    { readonly subject: Subject; readonly eventFor: (text: string) => JobEvent | null }
  >();
  readonly #deliveries = new Map<string, Delivery>();
  readonly #offsets = new Map<string, number>();
  /** The latest time of a write that has had its response. */
  #writtenMs = 0;
  /** No node has had a later time. */
  #latestMs = 0;
  #shift: Span = [0, 0];

  /** `leasesMs`: by consumer, the lease of all its takes. */
  constructor(world: World, log: string, leasesMs: ReadonlyMap<string, number>) {
    this.#world = world;
    this.#leasesMs = leasesMs;
    observeDeliveries(log, (consumer, { offset, tries }, { major: lease }) => {
      const name = `${consumer} ${offset} ${lease} ${tries}`;
      if (this.#deliveries.has(name)) return;
      const times = { appliedAt: world.loop.queue.now, answeredAt: Number.MAX_VALUE };
      this.#deliveries.set(name, { consumer, offset, lease, tries, ...times, isReceived: false });
    });
    observeLeaps(log, (leap) => {
      const { now } = world.loop.queue;
      const what = `a leap of ${Math.ceil((leap.to - leap.from) / 1_000)} ms`;
      // The replica may take this long to reach the leap.
      const answeredAt = now + (lastBefore(leap) - leap.from) / 1_000;
      const event = { what, calledAt: now, answeredAt, step: leapt(leap) };
      return () => {
        for (const consumer of leasesMs.keys()) this.#add([consumer, null], event);
      };
    });
  }

  /** The least and the greatest correction that a node has made to timestamps, in milliseconds. */
  get shift(): Span {
    return this.#shift;
  }

  /** Call this before a read, and its result when the response arrives. */
  beginRead(): (position: string) => Window {
    const [calledAt, least] = [this.#world.loop.queue.now, this.#writtenMs];
    this.#sampleClocks();
    return (position) => {
      this.#sampleClocks();
      const most = Math.max(this.#latestMs, timeOf(position));
      return { calledAt, answeredAt: this.#world.loop.queue.now, at: [least, most] };
    };
  }

  read(subject: Subject, what: string, { calledAt, answeredAt }: Window, step: Step): void {
    this.#add(subject, { what, calledAt, answeredAt, step, isRead: true });
  }

  /** A whole listing of a consumer, or of one of its states, has shown only these texts. */
  listedOnly(
    consumer: string,
    state: JobState | undefined,
    texts: ReadonlySet<string>,
    window: Window,
  ): void {
    const { calledAt, answeredAt, at } = window;
    const what = `its absence from the listing of ${state ?? "all"} jobs since ${calledAt.toFixed(1)}`;
    const event = { what, calledAt: answeredAt, answeredAt, step: missed(state, calledAt, at), isRead: true };
    this.#events.add({ subject: [consumer, null], eventFor: (text) => texts.has(text) ? null : event });
  }

  /** `stepOf` gets no value for a call whose outcome is unknown, and returns null if the call has changed nothing. */
  async write<T extends Positioned>(
    subjects: readonly Subject[],
    what: string,
    ask: () => Promise<Reply<T>>,
    stepOf: (at: Span, value?: T) => Step | null,
  ): Promise<Reply<T>> {
    const [calledAt, least] = [this.#world.loop.queue.now, this.#writtenMs];
    const record = (answeredAt: Millis, most: number, value?: T): readonly (() => void)[] => {
      const step = stepOf([least, most], value);
      return step === null ? [] : subjects.map((one) => this.#add(one, { what, calledAt, answeredAt, step }));
    };
    // A check may run while the call is in flight.
    const removals = record(Infinity, Infinity);
    const reply = await ask();
    if (reply.ok || reply.outcome === "none") removals.forEach((remove) => remove());
    if (reply.ok) record(reply.answeredAt, Math.max(least, timeOf(reply.value.position)), reply.value);
    return reply;
  }

  /** A command on the queue was ordered at this position, so every later call follows it. */
  ordered(position: string): void {
    const { major } = parsePosition(position)!;
    this.#writtenMs = Math.max(this.#writtenMs, timeOfMajor(major));
    for (const one of this.#deliveries.values()) {
      if (one.lease < major) one.answeredAt = Math.min(one.answeredAt, this.#world.loop.queue.now);
    }
  }

  received(consumer: string, { offset, lease, tries }: Pick<Delivery, "offset" | "lease" | "tries">): void {
    const delivery = this.#deliveries.get(`${consumer} ${offset} ${lease} ${tries}`);
    demand(
      delivery !== undefined,
      "job-listing",
      () => `no replica has handed out job ${offset} at ${lease}`,
    );
    delivery.isReceived = true;
    delivery.answeredAt = Math.min(delivery.answeredAt, this.#world.loop.queue.now);
  }

  /** Records which job has this offset. */
  placed(text: string, offset: number): void {
    const known = this.#offsets.get(text) ?? offset;
    demand(known === offset, "job-listing", () => `"${text}" is at the offsets ${known} and ${offset}`);
    this.#offsets.set(text, offset);
  }

  /** Checks the jobs whose offsets are known. */
  check(): void {
    for (const [consumer, leaseMs] of this.#leasesMs) {
      const own = [...this.#events].filter(({ subject }) => subject[0] === consumer);
      const deliveries = [...this.#deliveries.values()].filter((one) => one.consumer === consumer);
      for (const [text, offset] of this.#offsets) {
        const violation = findJobViolation([
          ...own.flatMap(({ subject, eventFor }) =>
            (subject[1] ?? text) === text ? eventFor(text) ?? [] : []
          ),
          ...deliveries.filter((one) => one.offset === offset).flatMap((one) => eventsOf(one, leaseMs)),
        ]);
        demand(violation === null, "job-listing", () => `job ${offset} of ${consumer}: ${violation}`);
      }
    }
  }

  /** Returns a function that removes it. */
  #add(subject: Subject, event: JobEvent): () => void {
    const entry = { subject, eventFor: (): JobEvent => event };
    this.#events.add(entry);
    return () => void this.#events.delete(entry);
  }

  /** A read compares due times with its node's clock, which may be ahead of all positions. */
  #sampleClocks(): void {
    for (const { incarnation } of this.#world.machines.values()) {
      const context = incarnation?.services?.context;
      if (context === undefined) continue;
      const shiftMs = context.times().shift / 1_000;
      this.#latestMs = Math.max(this.#latestMs, timeOfMajor(context.now()));
      this.#shift = [
        Math.min(this.#shift[0], Math.floor(shiftMs)),
        Math.max(this.#shift[1], Math.ceil(shiftMs)),
      ];
    }
  }
}

/** A job that no worker has received may be released. */
function eventsOf(
  { lease, tries, appliedAt, answeredAt, isReceived }: Delivery,
  leaseMs: number,
): JobEvent[] {
  const what = `delivery ${tries} at ${timeOfMajor(lease)}`;
  const delivery = { what, calledAt: appliedAt, answeredAt, step: delivered(lease, tries, leaseMs) };
  const step = settled({ fate: "release", lease }, [0, Infinity]);
  return isReceived
    ? [delivery]
    : [delivery, { ...delivery, what: "its release", answeredAt: Infinity, step }];
}

function timeOf(position: string): number {
  return timeOfMajor(parsePosition(position)!.major);
}
