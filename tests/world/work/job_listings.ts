/**
 * Workers of two consumers settle jobs in every way, while operators list them, look them up, and run, replay or cancel single ones.
 * All responses must fit the model of each job. In the end, the listing must also agree with the consumers' counts.
 */
import type {
  Job,
  JobChanged,
  JobInfo,
  JobsOptions,
  JobsPage,
  JobState,
  Settlement,
} from "../../../services/api.ts";
import { parseJobId } from "../../../services/queue/job.ts";
import { jobStates } from "../../../services/queue/listing/list.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { JobHistory, type Subject } from "../check/job_history.ts";
import { sightingIn, sightingOf } from "../check/job_keys.ts";
import * as model from "../check/job_model.ts";
import type { Client, Reply } from "../client.ts";
import { homesOf } from "../features/feature.ts";
import type { Kit, Users } from "./kit.ts";
import { askQueue, insistOn, refusalsOfLetters } from "./queue_calls.ts";

/** Moves select the two logs together and separately. */
const [log, failures] = ["first-listed", "failed-listed"];
/** The second lags, so operators meet jobs that it has not reached. */
const consumers = ["busy", "lazy"];
const oracle = "job-listing";
const jobsMax = 30;
/** Each one without a response multiplies the work of the check. */
const replaysMax = 3;
const shortMsMax = 300;
/** Longer than any run. */
const longMs = 3_600_000;
const fates: readonly model.Fate[] = [
  "done",
  "retry",
  "retry",
  "postpone",
  "release",
  "extend",
  "fail",
  "fail",
];
const methods = { run: "runJob", replay: "replayJob", cancel: "cancelJob" } as const;

export class JobListings implements Users {
  readonly finishesFirst = true;
  readonly #kit: Kit;
  readonly #group: string;
  readonly #trims: boolean;
  readonly #leasesMs: ReadonlyMap<string, number>;
  readonly #history: JobHistory;
  /** By the text of each job, its id. That is null if it has none, and undefined once a cancellation may have taken it. */
  readonly #ids = new Map<string, string | null | undefined>();
  /** The latest sighting of each job in a listing, by key. */
  readonly #known = new Map<string, JobInfo>();
  #replays = 0;
  #finished: Promise<void> | null = null;

  constructor(kit: Kit) {
    const prng = kit.prng.split("job listings");
    this.#kit = kit;
    this.#group = prng.pick(homesOf(kit.world.plan.topology));
    this.#trims = prng.chance(0.7);
    this.#leasesMs = new Map(consumers.map((name) => [name, prng.pick([60, shortMsMax, longMs])]));
    this.#history = new JobHistory(kit.world, log, this.#leasesMs);
  }

  begin(count: number): Promise<void>[] {
    const created = this.#create(this.#kit.client("creator of listed jobs"));
    const repeat = async (
      name: string,
      meanMs: number,
      act: (client: Client) => Promise<unknown>,
    ): Promise<void> => {
      const client = this.#kit.client(name);
      await created;
      for (; !client.closing; await client.pause(meanMs)) await act(client);
    };
    // The jobs last for most of the time with faults.
    const paceMs = Math.max(this.#kit.thinkMs, this.#kit.world.plan.safetyMs / jobsMax);
    return [
      repeat("producer of listed jobs", paceMs / 2, (client) => this.#produce(client)),
      ...Array.from({ length: count }, (_, at) => [
        repeat(`worker of listed jobs ${at + 1}`, paceMs, (client) => this.#work(client)),
        repeat(`operator of jobs ${at + 1}`, paceMs / 2, (client) => this.#operate(client)),
      ]).flat(),
    ];
  }

  async finish(client: Client): Promise<void> {
    await (this.#finished ??= this.#drain(client));
    for (const consumer of consumers) await this.#compareCounts(client, consumer);
  }

  checkSoFar(): void {
    this.check();
  }

  check(): void {
    this.#history.check();
  }

  async #create(client: Client): Promise<void> {
    const isWanted = (): boolean => !client.closing || client.pinned;
    for (const name of [failures, log]) {
      const settings = {
        group: this.#group,
        ...name === log && { consumers, ...this.#trims && { retention: { records: 1 } } },
      };
      while (
        isWanted() &&
        !(await askQueue(client, name, (queue, options) => queue.create({ ...options, ...settings }))).ok
      ) await client.pause(20);
    }
  }

  async #produce(client: Client): Promise<void> {
    const { prng } = client;
    await this.#trim(client);
    if (this.#ids.size === jobsMax) return;
    const text = `job ${this.#ids.size}`;
    const id = prng.chance(0.5) ? `id of ${text}` : null;
    const delayMs = prng.chance(0.5) ? 0 : durationOf(client);
    this.#ids.set(text, id);
    const reply = await this.#history.write(
      forAll(text),
      `an append with a delay of ${delayMs} ms`,
      () =>
        askQueue(
          client,
          log,
          (queue, options) => queue.append(text, { ...options, delayMs, ...id && { id } }),
        ),
      (at, value) => model.appended(value ? [at[1], at[1]] : at, delayMs),
    );
    if (!reply.ok) return;
    this.#history.placed(text, reply.value.next - 1);
    this.#history.ordered(reply.value.position);
  }

  /** Far more often than nodes do. */
  async #trim(client: Client): Promise<void> {
    if (!this.#trims || client.prng.chance(0.7)) return;
    const { node } = client;
    await client.askEmbedded(({ components: { services } }) =>
      services.applyRetention(services.context.now(), () => node)
    );
  }

  async #work(client: Client): Promise<void> {
    const { prng } = client;
    const consumer = consumers[prng.chance(0.7) ? 0 : 1]!;
    for (const job of await this.#take(client, consumer, prng.between(1, 3))) {
      if (prng.chance(0.3)) await client.pause(30);
      await this.#settle(client, consumer, job, prng.pick(fates));
    }
  }

  async #take(client: Client, consumer: string, limit: number): Promise<readonly Taken[]> {
    const wanted = { limit, leaseMs: this.#leasesMs.get(consumer)!, maxTries: 0 };
    const reply = await askQueue(
      client,
      log,
      (queue, options) => queue.consumer(consumer).take({ ...options, ...wanted }),
    );
    return (reply.ok ? reply.value.jobs : []).map((job) => {
      this.#saw("a take", job);
      this.#history.received(consumer, parseJobId(job.id));
      return { id: job.id, text: job.text() };
    });
  }

  async #settle(client: Client, consumer: string, { id, text }: Taken, fate: model.Fate): Promise<void> {
    const ms = ["retry", "postpone", "extend"].includes(fate) ? durationOf(client) : 0;
    const reason = `error of ${id}`;
    const settlement: Settlement = {
      [fate]: [id],
      reason,
      failures,
      ...fate === "extend" ? { leaseMs: ms } : { afterMs: ms },
    };
    const settling = { fate, lease: parseJobId(id).lease, ms, reason };
    const reply = await this.#history.write(
      [[consumer, text]],
      `${fate} of ${id} with ${ms} ms`,
      () =>
        askQueue(
          client,
          log,
          (queue, options) => queue.consumer(consumer).settle({ ...settlement, ...options }),
          fate === "fail" ? refusalsOfLetters(this.#kit.world) : [],
        ),
      (at, value) => model.settled(settling, at, value?.lost.includes(id)),
    );
    if (!reply.ok) return;
    this.#history.ordered(reply.value.position);
    if (reply.value.lost.length === 0) this.#count(`settled with ${fate}`);
  }

  async #operate(client: Client): Promise<unknown> {
    const { prng } = client;
    const chance = prng.unit();
    if (chance < 0.4 || this.#known.size === 0) {
      return await this.#list(client, {
        consumer: prng.pick([undefined, ...consumers]),
        state: prng.chance(0.5) ? undefined : prng.pick(jobStates),
        limit: prng.pick([2, 5, 100]),
      });
    }
    const change = prng.pick(["run", "run", "replay", "replay", "cancel"] as const);
    const all = [...this.#known.values()];
    const fitting = all.filter(({ state }) => model.allows(change, state));
    const job = prng.pick(fitting.length > 0 && prng.chance(0.7) ? fitting : all);
    if (chance < 0.6) return await this.#lookUp(client, job);
    if (chance < 0.64) return await this.#cancelById(client, job.text());
    if (chance < 0.66) return await this.#replayAll(client, job.consumer);
    await this.#change(client, job, change);
  }

  /** Returns null if a page has failed. */
  async #list(client: Client, wanted: JobsOptions): Promise<readonly JobInfo[] | null> {
    const endRead = this.#history.beginRead();
    const jobs: JobInfo[] = [];
    for (let cursor: string | undefined;;) {
      const page = await this.#page(client, { ...wanted, cursor });
      if (page === null) return null;
      jobs.push(...page.jobs);
      if ((cursor = page.cursor) !== undefined) continue;
      for (const consumer of wanted.consumer === undefined ? consumers : [wanted.consumer]) {
        const texts = new Set(jobs.filter((job) => job.consumer === consumer).map((job) => job.text()));
        this.#history.listedOnly(consumer, wanted.state, texts, endRead(page.position));
      }
      this.#count("whole listings");
      return jobs;
    }
  }

  async #lookUp(client: Client, job: JobInfo): Promise<void> {
    const [text, { key, consumer }] = [job.text(), job];
    const id = client.prng.chance(0.6) ? this.#ids.get(text) : null;
    const endRead = this.#history.beginRead();
    const page = await this.#page(client, id ? { id } : { key });
    if (page === null) return;
    const wrong = page.jobs.find((one) => id ? one.text() !== text : one.key !== key);
    demand(wrong === undefined, oracle, () => `a lookup of ${id ?? key} has found ${wrong!.key}`);
    this.#count(`lookups by ${id ? "id" : "key"}`);
    if (id && this.#ids.get(text) === undefined) return;
    const window = endRead(page.position);
    for (const name of id ? consumers : [consumer]) {
      if (page.jobs.some((one) => one.consumer === name)) continue;
      this.#history.read(
        [name, text],
        `an empty lookup of ${id ?? key}`,
        window,
        model.found(undefined, window.at),
      );
    }
  }

  async #page(client: Client, wanted: JobsOptions): Promise<JobsPage | null> {
    const endRead = this.#history.beginRead();
    const reply = await askQueue(client, log, (queue, options) => queue.jobs({ ...wanted, ...options }));
    if (!reply.ok) return null;
    const { jobs, position } = reply.value;
    const window = endRead(position);
    demand(jobs.length <= (wanted.limit ?? Infinity), oracle, () => `a page has ${jobs.length} jobs`);
    for (const job of jobs) {
      const { consumer, state, tries, dueAtMs, startedAtMs, failedAtMs, lastError } = job;
      const what = JSON.stringify({
        state,
        tries,
        dueAtMs,
        startedAtMs,
        failedAtMs,
        lastError,
        now: window.at,
      });
      demand(
        state === (wanted.state ?? state) && consumer === (wanted.consumer ?? consumer),
        oracle,
        () => `the listing ${JSON.stringify(wanted)} has ${what} of ${consumer}`,
      );
      this.#saw("a listing", job);
      this.#known.set(job.key, job);
      const step = model.listed(job, window.at, this.#history.shift);
      this.#history.read([consumer, job.text()], `the entry ${what}`, window, step);
      this.#count(`listed as ${state}`);
    }
    return reply.value;
  }

  async #change(client: Client, job: JobInfo, change: model.Change): Promise<void> {
    const subject: Subject = [job.consumer, job.text()];
    const endRead = this.#history.beginRead();
    const reply: Reply<JobChanged> = await this.#history.write(
      [subject],
      methods[change],
      () => askQueue(client, log, (queue, options) => queue[methods[change]](job.key, options)),
      (at, value) => value?.changed === false ? null : model.changed(change, at),
    );
    if (!reply.ok) return;
    const { changed, state, position } = reply.value;
    const [window, what] = [endRead(position), `${methods[change]} with ${JSON.stringify(reply.value)}`];
    demand(changed === model.allows(change, state), oracle, () => `${what} for ${job.key}`);
    this.#history.read(subject, what, window, model.found(state, window.at));
    if (changed) this.#history.ordered(position);
    this.#count(changed ? `${methods[change]} of a job that is ${state}` : "changes without effect");
  }

  async #cancelById(client: Client, text: string): Promise<void> {
    const id = this.#ids.get(text);
    if (!id) return;
    this.#ids.set(text, undefined);
    await this.#history.write(
      forAll(text),
      "a cancellation by id",
      () => askQueue(client, log, (queue, options) => queue.cancel(id, options)),
      (at, value) => model.dropped(at, value?.cancelled ?? true),
    );
  }

  async #replayAll(client: Client, consumer: string): Promise<void> {
    if (this.#replays++ >= replaysMax) return;
    await this.#history.write(
      [[consumer, null]],
      "a replay of all",
      () => askQueue(client, log, (queue, options) => queue.replay(consumer, options)),
      () => model.replayed,
    );
  }

  /** Every job that waits must be delivered. The others stay, so the last listings have all states. */
  async #drain(client: Client): Promise<void> {
    await this.#create(client);
    for (const consumer of consumers) {
      await this.#compareCounts(client, consumer);
      while ((await this.#list(client, { consumer, state: "waiting" }))?.length !== 0) {
        for (const job of await this.#take(client, consumer, jobsMax)) {
          await this.#settle(client, consumer, job, "done");
        }
        await client.pause(20);
      }
    }
    const { records } = await insistOn(
      client,
      failures,
      (queue, options) => queue.read({ ...options, limit: 1_000 }),
    );
    for (const letter of records) this.#kit.jobKeys.saw(oracle, "a dead letter", sightingIn(letter));
  }

  /** Two equal listings enclose the counts, since delays still end, and abandoned calls may still be applied. */
  async #compareCounts(client: Client, consumer: string): Promise<void> {
    const list = async (): Promise<readonly JobInfo[] | null> => await this.#list(client, { consumer });
    const statesIn = (jobs: readonly JobInfo[]): string =>
      jobs.map(({ key, state, tries }) => [key, state, tries]).join();
    for (;; await client.pause(50)) {
      const before = await list();
      const info = await insistOn(client, log, (queue, options) => queue.consumer(consumer).info(options));
      const jobs = await list();
      if (before === null || jobs === null || statesIn(before) !== statesIn(jobs)) continue;
      const count = (...states: JobState[]): number =>
        jobs.filter(({ state }) => states.includes(state)).length;
      const [listed, counted] = [
        [
          count("waiting", "delayed", "backing-off"),
          count("delayed", "backing-off"),
          count("running"),
          count("dead"),
        ],
        [info.waiting, info.delayed, info.leased, info.deadLetters],
      ];
      demand(
        listed.join() === counted.join() && new Set(jobs.map(({ key }) => key)).size === jobs.length,
        oracle,
        () =>
          `${consumer} lists ${listed} waiting, delayed, running and dead jobs, but counts ${counted}: ${
            statesIn(jobs)
          }`,
      );
      const { first } = await insistOn(client, log, (queue, options) => queue.info(options));
      if (jobs.some(({ offset, state }) => offset < first && state !== "dead")) {
        this.#count("listings of kept jobs");
      }
      return this.#count("comparisons with counts");
    }
  }

  #saw(where: string, job: Job | JobInfo): void {
    const [text, { offset, appendedId = null }] = [job.text(), job];
    const id = this.#ids.get(text);
    demand(
      this.#ids.has(text) && (id === undefined || id === appendedId),
      oracle,
      () => `job ${offset} has the text "${text}" and the id ${appendedId} in ${where}`,
    );
    this.#history.placed(text, offset);
    this.#kit.jobKeys.saw(oracle, where, sightingOf(job));
  }

  #count(event: string): void {
    this.#kit.world.coverage.add(`job listings: ${event}`);
  }
}

interface Taken {
  readonly id: string;
  readonly text: string;
}

function durationOf({ prng }: Client): number {
  return prng.chance(0.5) ? longMs : prng.between(1, shortMsMax);
}

function forAll(text: string): readonly Subject[] {
  return consumers.map((consumer) => [consumer, text]);
}
