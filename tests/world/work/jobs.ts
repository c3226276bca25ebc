/**
 * Real workers that acknowledge their jobs in transactions, and are killed, or paused beyond their leases. Each job has its
 * effect once, or a dead letter instead, and a schedule makes at most one job for each slot, and continues after healing.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import type * as api from "../../../services/api.ts";
import { Activities } from "../../../services/call/activities.ts";
import { scheduleTimeMs } from "../../../services/queue/schedule/slots.ts";
import { work, type WorkerCalls } from "../../../services/queue/worker.ts";
import { Mortal } from "../../harness/mortal.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Expected } from "../check/errors.ts";
import { sightingIn, sightingOf } from "../check/job_keys.ts";
import type { Client } from "../client.ts";
import { homesOf } from "../features/feature.ts";
import type { Api } from "../fronts.ts";
import { outsideClock } from "../runtime.ts";
import type { Kit, Users } from "./kit.ts";
import { refusalsOfLetters } from "./queue_calls.ts";
import { Reminders } from "./reminders.ts";

/** Moves select the two logs separately. */
const [log, failures, consumer] = ["jobs", "failed-jobs", "workers"];
/** More would only cost time. */
const jobsMax = 40;
/** Any replica proposes a slot that is 10 s overdue. */
const slotWithinMs = 15_000;

type Call<T> = (carillon: api.Jobs & Api, options: api.CallOptions) => Promise<T>;

export class Jobs implements Users {
  readonly finishesFirst = true;
  readonly #kit: Kit;
  readonly #group: string;
  /** Then every job must have its effect in the end. */
  readonly #replays: boolean;
  readonly #reminders: Reminders;
  #made = 0;
  /** A declaration without a response may be applied at any time. */
  #isDeclaring = false;
  #slotSeen: Promise<void> | null = null;
  #finished: Promise<void> | null = null;

  constructor(kit: Kit) {
    const prng = kit.prng.split("jobs");
    this.#kit = kit;
    this.#reminders = new Reminders(kit);
    this.#group = prng.pick(homesOf(kit.world.plan.topology));
    this.#replays = prng.chance(0.4);
  }

  begin(count: number): Promise<void>[] {
    const producer = this.#kit.client("producer of jobs");
    const created = this.#create(producer);
    return [
      created.then(() => this.#produce(producer)),
      created.then(() => this.#reminders.run(this.#kit.client("setter of reminders"), this.#group)),
      ...Array.from(
        { length: count },
        (_, at) => created.then(() => this.#supervise(this.#kit.client(`job worker ${at + 1}`))),
      ),
    ];
  }

  finish(client: Client): Promise<void> {
    return this.#finished ??= this.#audit(client);
  }

  check(): void {}

  async #create(client: Client): Promise<void> {
    const isWanted = (): boolean => !client.closing || client.pinned;
    for (const name of [failures, log]) {
      const settings = { group: this.#group, consumers: name === log ? [consumer] : [] };
      while (
        isWanted() &&
        !(await ask(client, (one, options) => one.log(name).create({ ...options, ...settings }))).ok
      ) {
        await client.pause(20);
      }
    }
  }

  async #produce(client: Client): Promise<void> {
    const { prng } = client;
    for (; !client.closing; await client.pause(Math.max(50, this.#kit.thinkMs))) {
      if (this.#replays && prng.chance(0.2)) await this.#replay(client);
      if (this.#made >= jobsMax) continue;
      if (prng.chance(0.4)) {
        // Only a plain append wakes a waiting take before it is applied.
        this.#made++;
        await ask(client, (one, options) => one.log(log).append("plain", options));
        continue;
      }
      this.#made += 2;
      await ask(
        client,
        (one, options) =>
          one.txn().sum(prng.pick(["a-orders", "z-orders"])).append(log, "now")
            .append(log, "later", { delayMs: prng.between(1, 300) }).commit(options),
      );
    }
  }

  async #replay(client: Client): Promise<void> {
    const reply = await ask(client, (one, options) => one.log(log).replay(consumer, options));
    if (reply.ok && reply.value.count > 0) this.#count("replays");
  }

  async #supervise(client: Client): Promise<void> {
    const { prng } = client;
    const { loop } = this.#kit.world;
    while (!client.closing) {
      const declared = await ask(
        client,
        (one, options) => one.log(log).schedule("tick", { everyMs: 1_000 }, "slot", options),
      );
      this.#isDeclaring ||= !declared.ok;
      const leaseMs = prng.pick([150, 400, 1_200]);
      const process = new Process(this.#kit, client);
      const { platform } = process.life;
      const queue: WorkerCalls = {
        jobs: () => Promise.reject(new Error("these jobs have no ids")),
        // The two requests of `takeRemotely`, with waits that fit into the client's patience.
        take: async ({ signal: _, ...wanted } = {}) => {
          const waitMs = Math.ceil(Math.min(150, client.timeoutMs / 4));
          const take = (waitOnly: boolean): Promise<api.Taken> =>
            process.call((one, options) =>
              one.log(log).consumer(consumer).take({ ...wanted, ...options, waitMs, waitOnly })
            );
          const taken = await take(false);
          if (taken.jobs.length > 0) return taken;
          await client.pause(10);
          demand((await take(true)).jobs.length === 0, "jobs", () => "a take with waitOnly has leased a job");
          this.#count("waits without a lease");
          return taken;
        },
        // A real stack depends on the runtime and the checkout's path, and its length would change the run.
        settle: ({ stack, ...settlement }) =>
          process.call((one, options) =>
            one.log(log).consumer(consumer).settle({
              ...settlement,
              ...stack && { stack: "at a handler" },
              ...options,
            }), settlement.fail ? refusalsOfLetters(this.#kit.world) : []),
      };
      const handle = async (job: api.RunningJob): Promise<void> => {
        try {
          this.#kit.jobKeys.saw("jobs", "a handler", sightingOf(job));
        } catch (error) {
          // The worker would take a violation for a failed attempt.
          loop.fail(error);
        }
        if (prng.chance(0.2)) throw new Error("the receiver is down");
        if (prng.chance(0.15)) process.pause(leaseMs * prng.range(0.8, 2.5));
        if (prng.chance(0.25)) {
          // It ignores a failed check, which the worker must not take for success.
          return void await process.call((one, options) =>
            one.txn<api.JobTxn>().sum(keyOf(job)).done(job).commit(options)
          );
        }
        // A program may also repeat its transaction, or give up on it.
        const commits = Promise.all(
          Array.from(
            { length: prng.pick([1, 1, 2]) },
            () => process.call(this.#effect([job]), ["check-failed"]),
          ),
        );
        if (prng.chance(0.1)) await Promise.all([commits, job.fail("it takes too long")]);
        else await commits;
      };
      work(queue, log, handle, {
        concurrency: prng.between(1, 3),
        leaseMs,
        maxTries: prng.between(2, 3),
        failures,
        backoff: { firstMs: 30 },
        onError: ({ message }) => this.#kit.world.say(() => `${client.name} reports: ${message}`),
      }, { platform, mono: platform.clock.mono, activities: new Activities(), isClosed: false });
      while (process.life.isAlive && !client.closing) await loop.sleep(50);
      this.#count("workers killed");
      await process.kill();
    }
    await this.#unschedule(client);
  }

  /** Also after a loss, which skips `finish`: replicas cannot converge while a schedule runs. */
  async #unschedule(client: Client): Promise<void> {
    const { world } = this.#kit;
    const remove = async (): Promise<boolean> => {
      const reply = await ask(client, async (one, options) => {
        const isDeclared = (await one.log(log).schedules(options)).length > 0;
        return isDeclared && await one.log(log).unschedule("tick", options);
      }, ["not-found"]);
      return reply.ok || reply.code === "not-found";
    };
    await (this.#slotSeen ??= this.#awaitSlot(client));
    while (!await remove()) await client.pause(50);
    if (!this.#isDeclaring) return;
    this.#isDeclaring = false;
    (async () => {
      while (await world.loop.sleep(3_000), !world.work.finished) await remove();
    })().catch((error) => world.loop.fail(error));
  }

  /** No worker declares the schedule any more, so only the nodes can keep it running. */
  async #awaitSlot(client: Client): Promise<void> {
    const { world } = this.#kit;
    while (!world.isHealed) await client.pause(100);
    let first: { readonly lastAtMs: number | undefined; readonly at: Millis } | undefined;
    for (;; await client.pause(100)) {
      const reply = await ask(client, (one, options) => one.log(log).schedules(options), ["not-found"]);
      if (!reply.ok && reply.code !== "not-found") continue;
      const [schedule] = reply.ok ? reply.value : [];
      if (schedule === undefined) return;
      first ??= { lastAtMs: schedule.lastAtMs, at: client.now };
      if (schedule.lastAtMs !== first.lastAtMs) return this.#count("slots after healing");
      const context = client.incarnation()?.services?.context;
      const aheadMs = context ? schedule.nextAtMs - scheduleTimeMs(context) : 0;
      if (aheadMs > 5_000 && context!.times().shift > 0 && excused("slot-after-set-back")) return;
      demand(
        client.now - first.at < slotWithinMs,
        "jobs",
        () => `the schedule has made no job since healing: ${JSON.stringify(schedule)}`,
      );
    }
  }

  #effect(jobs: readonly api.Job[]): Call<void> {
    return (one, options) =>
      one.transact((tx) => {
        for (const job of jobs) {
          tx.increment(keyOf(job));
          tx.done(job);
        }
      }, options).catch((error) => {
        if (error.code === "check-failed") this.#count("refused acknowledgements");
        throw error;
      });
  }

  async #audit(client: Client): Promise<void> {
    await this.#create(client);
    await this.#reminders.audit(client);
    const records = await readAll(client, log);
    for (;; await client.pause(100)) {
      if (this.#replays) await this.#replay(client);
      const { jobs } = await insist(
        client,
        (one, options) =>
          one.log(log).consumer(consumer).take({ ...options, limit: 100, leaseMs: 5_000, maxTries: 0 }),
      );
      for (const job of jobs) this.#kit.jobKeys.saw("jobs", "a take", sightingOf(job));
      if (jobs.length > 0) await ask(client, this.#effect(jobs), ["check-failed"]);
      const info = await insist(client, (one, options) => one.log(log).consumer(consumer).info(options));
      if (info.needed >= records.length && !(this.#replays && info.deadLetters! > 0)) break;
    }
    const letters = (await readAll(client, failures)).map((letter) => sightingIn(letter));
    for (const letter of letters) this.#kit.jobKeys.saw("jobs", "a dead letter", letter);
    const entries = await insist(client, (one, options) => one.kv.getMany(records.map(keyOf), options));
    const slots = new Set<number | undefined>();
    for (const record of records) {
      const { offset, appendedAtMs } = record;
      const effects = entries[offset]?.json<number>() ?? 0;
      const dead = this.#replays ? 0 : letters.filter((one) => one.offset === offset).length;
      demand(
        effects + dead === 1,
        "jobs",
        () => `job ${offset} has ${effects} effects and ${dead} dead letters`,
      );
      this.#count(effects === 1 ? "effects" : "dead letters");
      if (record.text() !== "slot") continue;
      demand(
        !slots.has(appendedAtMs),
        "jobs",
        () => `job ${offset} is the second of the slot ${appendedAtMs}`,
      );
      slots.add(appendedAtMs);
      this.#count("slots");
    }
  }

  #count(event: string): void {
    this.#kit.world.coverage.add(`jobs: ${event}`);
  }
}

/** A worker's process. While it is paused, its timers, requests and responses wait. */
class Process {
  readonly life: Mortal;
  readonly #kit: Kit;
  readonly #client: Client;
  readonly #calls = new Set<Promise<unknown>>();
  #resumed: Promise<void> = Promise.resolve();

  constructor(kit: Kit, client: Client) {
    const clock = outsideClock(kit.world.loop);
    const after = (ms: Millis, callback: () => void): () => void => {
      let isCancelled = false;
      clock.after(ms, () => void this.#resumed.then(() => isCancelled || callback()));
      return () => isCancelled = true;
    };
    this.life = new Mortal(
      { clock: { ...clock, after }, entropy: () => client.prng.next() },
      client.prng.between(10, 80),
    );
    this.#kit = kit;
    this.#client = client;
  }

  pause(ms: Millis): void {
    this.#kit.world.coverage.add("jobs: workers paused");
    this.#resumed = this.#kit.world.loop.sleep(ms);
  }

  /** Resolves when its requests have ended. */
  async kill(): Promise<void> {
    this.life.kill();
    await Promise.all(this.#calls);
  }

  async call<T>(call: Call<T>, expects?: Expected): Promise<T> {
    await this.#step();
    const asked = ask(this.#client, call, expects);
    // The worker would take a violation for a failed request.
    this.#calls.add(asked.catch((error) => this.#kit.world.loop.fail(error)));
    const reply = await asked;
    await this.#step();
    if (reply.ok) return reply.value;
    throw reply.error ??
      new CarillonError("unreachable", "no response", { retryable: true, outcome: reply.outcome });
  }

  async #step(): Promise<void> {
    await this.#resumed;
    if (!this.life.step()) await new Promise(() => {});
  }
}

/** Half of the effects are in another group than the queue, if there are several. */
function keyOf({ offset }: api.LogRecord): string {
  return `${offset % 4 < 2 ? "a" : "z"}-job-${offset}`;
}

function ask<T>(client: Client, call: Call<T>, expects?: Expected) {
  return client.ask((one) => call(one as api.Jobs & Api, { timeoutMs: client.timeoutMs }), expects);
}

async function insist<T>(client: Client, call: Call<T>): Promise<T> {
  for (;; await client.pause(20)) {
    const reply = await ask(client, call);
    if (reply.ok) return reply.value;
  }
}

async function readAll(client: Client, name: string): Promise<api.LogRecord[]> {
  for (const all: api.LogRecord[] = [];;) {
    const { records } = await insist(
      client,
      (one, options) => one.log(name).read({ ...options, from: all.length }),
    );
    if (records.length === 0) return all;
    all.push(...records);
  }
}
