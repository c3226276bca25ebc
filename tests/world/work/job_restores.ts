/**
 * An operator backs up a queue with jobs in every state, appends more, deletes it or finishes its jobs, and restores it. They must return with their
 * keys. After a deletion, new ones get the same offsets and texts as those that were lost, and must get other keys.
 */
import { readBackup } from "../../../edge/backups/file/content.ts";
import { Restore } from "../../../edge/backups/restore/restore.ts";
import type { Job, JobInfo } from "../../../services/api.ts";
import type { Services } from "../../../services/services.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { sightingOf } from "../check/job_keys.ts";
import { Client, type Reply } from "../client.ts";
import { homesOf } from "../features/feature.ts";
import type { Kit, Users } from "./kit.ts";
import { askQueue, insistOn, type QueueCall, refusalsOfLetters } from "./queue_calls.ts";
import { type BackupFile, chunksOf, save } from "./saved.ts";

const oracle = "job-restore";
const consumers = ["busy", "idle"] as const;
/** Longer than any run, whatever the clocks show. */
const delayMs = 50 * 365 * 86_400_000;
/** A restore has many calls, each with its own timeout. */
const patienceMs = 600_000;
const timeoutMs = 2_000;
/** A round that has met a fault. Its last call may still be applied, so the next round has other logs. */
class Abandoned extends Error {}

export class JobRestores implements Users {
  readonly finishesFirst = true;
  readonly #kit: Kit;
  #rounds = 0;
  #hasCompleted = false;
  #finished: Promise<void> | null = null;

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(): Promise<void>[] {
    const { world, prng } = this.#kit;
    const client = new Client(world, "restorer of jobs", prng.split("restorer of jobs"), patienceMs);
    return [this.#repeat(client, () => !client.closing)];
  }

  finish(client: Client): Promise<void> {
    return this.#finished ??= this.#repeat(client, () => !this.#hasCompleted);
  }

  check(): void {}

  async #repeat(client: Client, isWanted: () => boolean): Promise<void> {
    const { coverage } = this.#kit.world;
    for (; isWanted(); await client.pause(200)) {
      const round = new Round(this.#kit, client, `first-restored-${++this.#rounds}`);
      try {
        await round.run();
        this.#hasCompleted = true;
        coverage.add("job restores: completed");
      } catch (error) {
        if (!(error instanceof Abandoned)) throw error;
        coverage.add("job restores: abandoned");
      }
      await round.end();
    }
  }
}

class Round {
  readonly #kit: Kit;
  readonly #client: Client;
  readonly #log: string;
  readonly #twin: string;
  readonly #failures: string;
  /** The first offset that the backup lacks, once it has been restored. */
  #reusedFrom = Infinity;
  #maySchedule = false;

  constructor(kit: Kit, client: Client, log: string) {
    this.#kit = kit;
    this.#client = client;
    this.#log = log;
    this.#twin = `${log}-twin`;
    this.#failures = `${log}-failed`;
  }

  async run(): Promise<void> {
    const { prng } = this.#client;
    await this.#fill();
    const before = await this.#list("a listing before the backup");
    const { next } = await this.#ask((queue, options) => queue.info(options));
    const file = await this.#embedded((services) => save(services, { timeoutMs }));
    await this.#appendAgain("a listing after the backup");
    const logs = prng.chance(0.5) ? [this.#log] : [this.#log, this.#failures];
    const replaces = prng.chance(0.4);
    if (replaces) await this.#finishJobs(before);
    else {for (const name of logs) {
        await this.#ask((queue, options) => queue.delete({ ...options, insist: true }), name);
      }}
    await this.#embedded((services) => this.#restore(services, file, logs, !replaces && prng.chance(0.5)));
    if (!replaces) this.#reusedFrom = next;
    const after = (await this.#list("a listing after the restore")).filter(({ offset }) =>
      !replaces || offset < next
    );
    const [expected, found] = [linesOf(before), linesOf(after)];
    const odd = [...expected, ...found].filter((line) => expected.includes(line) !== found.includes(line));
    demand(
      odd.length === 0,
      oracle,
      () => `${this.#log} has only before or only after its restore: ${odd.join("; ")}`,
    );
    await this.#appendAgain("a listing of new jobs");
    await this.#ask((queue, options) => queue.replay("busy", options));
    const taken = (await this.#take(100, "a take after the restore")).map(({ key }) => key);
    const dead = before.find(({ state, key }) => state === "dead" && !taken.includes(key));
    demand(dead === undefined, oracle, () => `the replay after the restore has not delivered ${dead!.key}`);
  }

  /** Replicas cannot converge while a schedule runs, and a deletion also ends one whose declaration is still in flight. */
  async end(): Promise<void> {
    if (this.#maySchedule) {
      await insistOn(this.#client, this.#log, (queue) => queue.delete({ timeoutMs, insist: true }));
    }
  }

  async #fill(): Promise<void> {
    const [client, { world }] = [this.#client, this.#kit];
    const { prng } = client;
    const group = prng.pick(homesOf(world.plan.topology));
    const retention = prng.chance(0.6) ? { retention: { records: 1 } } : {};
    await this.#ask((queue, options) => queue.create({ ...options, group }), this.#failures);
    for (const name of [this.#log, this.#twin]) {
      await this.#ask((queue, options) => queue.create({ ...options, group, consumers, ...retention }), name);
    }
    // These records differ only in their logs.
    valueOf(
      await client.ask((api) =>
        api.txn().append(this.#log, "job").append(this.#twin, "job").commit({ timeoutMs })
      ),
    );
    await this.#list("a listing", this.#twin);
    await this.#ask((queue, options) => queue.appendAll(["job", "job", "job"], options));
    for (const id of ["a", "b", "c"]) {
      await this.#ask((queue, options) => queue.append("job", { ...options, id, delayMs }));
    }
    if (prng.chance(0.3)) await this.#awaitSlot();
    const [failed, retried, done] = (await this.#take(4, "a take")).map(({ id }) => [id]);
    const settlement = {
      fail: failed ?? [],
      retry: retried ?? [],
      done: done ?? [],
      afterMs: delayMs,
      reason: "it has failed",
    };
    const settle: QueueCall<unknown> = (queue) => queue.consumer("busy").settle({ timeoutMs, ...settlement });
    valueOf(await askQueue(client, this.#log, settle, refusalsOfLetters(world)));
    if (prng.chance(0.5)) {
      await this.#ask((queue, options) => queue.consumer("idle").seek(4, { ...options, insist: true }));
    }
    for (const { key } of prng.sample(await this.#list("a listing"), 3)) {
      await this.#ask((queue, options) => queue[prng.chance(0.5) ? "runJob" : "cancelJob"](key, options));
    }
    await this.#trim();
  }

  async #awaitSlot(): Promise<void> {
    this.#maySchedule = true;
    await this.#ask((queue, options) => queue.schedule("tick", { everyMs: 1_000 }, "job", options));
    await this.#kit.world.loop.sleep(1_100);
    await this.#ask((queue, options) => queue.unschedule("tick", options));
    this.#maySchedule = false;
  }

  /** What a restore in place has to undo. */
  async #finishJobs(jobs: readonly JobInfo[]): Promise<void> {
    const { prng } = this.#client;
    for (const { key } of prng.sample(jobs, 5)) {
      const change = prng.pick(["runJob", "replayJob", "cancelJob"] as const);
      await this.#ask((queue, options) => queue[change](key, options));
    }
    const done = (await this.#take(100, "a take after the backup")).map(({ id }) => id);
    if (done.length > 0) {
      await this.#ask((queue, options) => queue.consumer("busy").settle({ ...options, done }));
    }
    await this.#trim();
    this.#kit.world.coverage.add("job restores: in place");
  }

  async #trim(): Promise<void> {
    const { node } = this.#client;
    await this.#embedded((services) => services.applyRetention(services.context.now(), () => node));
  }

  async #appendAgain(where: string): Promise<void> {
    await this.#ask((queue, options) => queue.appendAll(["job", "job"], options));
    await this.#list(where);
  }

  async #restore(
    services: Services,
    file: BackupFile,
    logs: readonly string[],
    keep: boolean,
  ): Promise<void> {
    const restore = new Restore(services, {
      keep,
      timeoutMs,
      groups: homesOf(this.#kit.world.plan.topology),
      only: { hasKey: () => false, hasLog: ({ name }) => logs.includes(name) },
      writeEntries: () => Promise.resolve({ written: 0, existing: 0 }),
      withRetries: (work) => work(),
    });
    await restore.run(readBackup(chunksOf(file), "the backup"));
    demand(restore.problems.size === 0, oracle, () => [...restore.problems.values()].join("; "));
  }

  async #take(limit: number, where: string): Promise<readonly Job[]> {
    const wanted = { limit, leaseMs: 3_600_000, maxTries: 0 };
    return this.#saw(
      where,
      await this.#ask((queue, options) => queue.consumer("busy").take({ ...options, ...wanted })),
    );
  }

  async #list(where: string, log: string = this.#log): Promise<readonly JobInfo[]> {
    return this.#saw(where, await this.#ask((queue, options) => queue.jobs(options), log));
  }

  #saw<T extends Job | JobInfo>(where: string, { jobs }: { readonly jobs: readonly T[] }): readonly T[] {
    for (const job of jobs) {
      const isNew = job.offset >= this.#reusedFrom;
      this.#kit.jobKeys.saw(oracle, where, sightingOf(job, isNew ? "new" : undefined));
      if (isNew) this.#kit.world.coverage.add("job restores: reused offsets");
      else if (this.#reusedFrom < Infinity && job.schedule) {
        this.#kit.world.coverage.add("job restores: scheduled jobs");
      }
    }
    return jobs;
  }

  async #ask<T>(call: QueueCall<T>, log: string = this.#log): Promise<T> {
    return valueOf(await askQueue(this.#client, log, (queue) => call(queue, { timeoutMs })));
  }

  async #embedded<T>(call: (services: Services) => Promise<T>): Promise<T> {
    return valueOf(await this.#client.askEmbedded(({ components }) => call(components.services)));
  }
}

function valueOf<T>(reply: Reply<T>): T {
  if (reply.ok) return reply.value;
  throw new Abandoned();
}

/** A restore ends leases, and attempts start anew. */
function linesOf(jobs: readonly JobInfo[]): readonly string[] {
  return jobs.map(({ consumer, key, state, appendedId, schedule }) => {
    const restored = state === "running" ? "waiting" : state === "backing-off" ? "delayed" : state;
    return `${key} of ${consumer}, ${restored}, named ${appendedId ?? schedule}`;
  });
}
