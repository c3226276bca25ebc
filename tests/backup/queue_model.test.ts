/** Random work on a queue before and after a backup. A restore must follow docs/reference/backups.md#queues. */
import { expect } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { Random } from "../fuzz/random.ts";
import type { JobInfo, Queue } from "../../services/api.ts";
import { fra, twoSites } from "../edge/cluster/two_sites.ts";
import type { Cluster } from "../harness/cluster.ts";
import { testSeed } from "../harness/seed.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { restoreWith, saved, yearMs } from "./queues.ts";

onVirtualTime();

const names = ["a", "b"];

/** Random calls. `trace` has them, for the message of a failure. */
class Work {
  readonly cluster: Cluster;
  readonly log: Queue;
  readonly random: Random;
  readonly trace: string[] = [];
  /** The consumers that were forgotten or deleted. */
  readonly lost = new Set<string>();
  #appended = 0;
  isRecreated = false;

  constructor(cluster: Cluster, log: Queue, random: Random) {
    this.cluster = cluster;
    this.log = log;
    this.random = random;
  }

  async run(steps: number, isAfterBackup: boolean): Promise<void> {
    const calls = Object.entries({ ...this.#appends(), ...this.#changes() });
    const rare = Object.entries(this.#accidents());
    while (steps-- > 0) {
      const [name, call] = this.random.pick(isAfterBackup && this.random.chance(0.12) ? rare : calls);
      const consumer = this.random.pick(names);
      // A log with other records is refused.
      if (this.isRecreated && name in this.#appends()) continue;
      this.trace.push(`${name} ${consumer} ${JSON.stringify(await call(consumer)) ?? ""}`);
    }
  }

  #appends(): Record<string, (consumer: string) => Promise<unknown>> {
    const { log, random } = this;
    const append = (options: object) =>
      log.append(`job ${this.#appended++}`, options).then(({ next }) => [next - 1, options]);
    const id = () => random.pick(["x", "y", "z"]);
    return {
      append: () => append({}),
      named: () => append({ id: id() }),
      delayed: () => append({ delayMs: yearMs }),
      reminder: () => append({ id: id(), dueAt: Date.now() + yearMs }),
      scheduled: async () => {
        await log.schedule("tick", { everyMs: 1_000 }, "slot");
        await this.cluster.sleep(1_100);
        await log.unschedule("tick");
      },
    };
  }

  #changes(): Record<string, (consumer: string) => Promise<unknown>> {
    const { log, random } = this;
    const take = (end: (ids: string[]) => object | null) => async (name: string) => {
      if (!(await log.consumers()).some((one) => one.name === name)) return;
      const { jobs } = await log.consumer(name).take({ limit: random.pick([1, 2, 5]), leaseMs: 3_600_000 });
      const settlement = jobs.length > 0 && end(jobs.map(({ id }) => id));
      if (settlement) await log.consumer(name).settle(settlement);
      return jobs.map(({ offset }) => offset);
    };
    const change = (call: "runJob" | "cancelJob" | "replayJob", states: string) => async (name: string) => {
      const jobs = (await listing(log)).filter((job) => job.consumer === name && states.includes(job.state));
      if (jobs.length === 0) return;
      const { key, offset } = random.pick(jobs);
      return [offset, (await log[call](key)).changed];
    };
    const id = async (name = random.pick(["x", "y", "z"])) => [name, (await log.cancel(name)).cancelled];
    return {
      finish: take((done) => ({ done })),
      finishToo: take((done) => ({ done })),
      hold: take((done) => random.chance(0.5) ? null : { done }),
      retry: take((retry) => ({ retry, afterMs: yearMs })),
      fail: take((fail) => ({ fail, reason: "no" })),
      runJob: change("runJob", "delayed backing-off"),
      cancelJob: change("cancelJob", "delayed backing-off waiting dead"),
      replayJob: change("replayJob", "dead"),
      cancel: () => id(),
      retention: () => this.cluster.sleep(2_500).then(() => log.info()).then(({ first }) => first),
    };
  }

  #accidents(): Record<string, (consumer: string) => Promise<unknown>> {
    const { log, cluster, lost } = this;
    const exists = async (name: string) => (await log.consumers()).some((one) => one.name === name);
    return {
      seek: async (name) =>
        await exists(name) && (await log.consumer(name).seek("tail-0", { insist: true })).next,
      replay: async (name) => await exists(name) && (await log.replay(name)).count,
      forget: async (name) =>
        void await log.consumer(name).forget({ insist: true }).then(() => lost.add(name)),
      move: async () => {
        const group = (await log.info()).group === "fra" ? "iad" : "fra";
        return (await cluster.carillon(fra, ["keys", "move", group, "--prefix", log.name])).code;
      },
      recreate: async () => {
        await log.delete({ insist: true });
        await log.create({ consumers: names, retention: { records: 1 } });
        for (const name of names) lost.add(name);
        this.isRecreated = true;
      },
    };
  }
}

async function listing(log: Queue): Promise<readonly JobInfo[]> {
  const { jobs } = await log.jobs({ limit: 1_000 });
  return jobs.toSorted((a, b) => a.consumer.localeCompare(b.consumer) || a.offset - b.offset);
}

/** `isRestored`: its attempts start anew. */
function lineOf(job: JobInfo, isRestored = false): string {
  const state = !isRestored
    ? job.state
    : { running: "waiting", "backing-off": "delayed" }[job.state as string];
  const due = ["delayed", "backing-off"].includes(job.state) ? Math.round(job.dueAtMs! / 60_000) : "";
  return [job.consumer, job.offset, job.text(), job.key, state ?? job.state, job.schedule, due].join(" ");
}

async function tryOnce(cluster: Cluster, seed: number): Promise<void> {
  const random = new Random(seed);
  const log = (await cluster.client(fra)).log(`jobs${seed}`);
  await log.create({
    group: "fra",
    consumers: names,
    ...random.chance(0.7) && { retention: { records: 1 } },
  });
  const work = new Work(cluster, log, random);
  await work.run(random.pick([8, 20, 40]), false);
  const [inBackup, { next: end }, file] = [await listing(log), await log.info(), await saved(cluster)];
  work.trace.push("backup");
  await work.run(random.pick([3, 10, 30]), true);
  const [before, keep] = [await listing(log), random.chance(0.4)];
  const interruptions = random.pick([0, 0, 1, 2]);
  for (let left = interruptions; left > 0; left--) {
    const last = random.pick([1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    const stop = (number: number, page: Uint8Array): Uint8Array => {
      if (number === last) throw new CarillonError("cancelled", "Cannot continue");
      return page;
    };
    // After one that has ended, `keep` would find progress.
    if (await restoreWith(cluster, file, keep, stop).then(() => true, () => false)) break;
  }
  const existing = keep ? "keep" : "replace";
  const ended = await cluster.carillon(fra, ["backup", "restore", file, "--existing", existing, "--json"]);
  const story = [`TEST_SEED=${seed}`, ...work.trace, `${existing} ${interruptions}`, ended.stderr].join("\n");
  expect(ended.code, story).toBe(0);
  const after = await listing(log);
  for (const name of names) {
    const of = (jobs: readonly JobInfo[]) => jobs.filter(({ consumer }) => consumer === name);
    // A consumer that was forgotten gets the later jobs again.
    const isKnown = ({ offset }: JobInfo) => offset < end || !work.lost.has(name);
    const found = of(after).filter(isKnown).map((job) => lineOf(job));
    const placed = [
      ...of(inBackup).map((job) => lineOf(job, true)),
      ...of(before).filter((job) => job.offset >= end && isKnown(job)).map((job) => lineOf(job)),
    ];
    // `keep` undoes nothing that has happened to a consumer's jobs, except that it may delay one again that was run now.
    const offsets = (lines: readonly string[]) => lines.map((line) => line.split(" ")[1]);
    if (keep && !work.lost.has(name)) {
      expect(offsets(found), story).toEqual(offsets(of(before).map((job) => lineOf(job))));
    } else if (keep && !work.isRecreated) expect(placed, story).toEqual(expect.arrayContaining(found));
    else expect(found, story).toEqual(placed);
    for (const { key, offset, appendedId, state } of keep && !work.isRecreated ? [] : of(inBackup)) {
      const isReused = after.some((job) => job.offset >= end && job.appendedId === appendedId);
      if (isReused && state !== "dead") continue;
      expect([offset, after.find((job) => job.key === key)!.appendedId], story).toEqual([offset, appendedId]);
    }
    const info = await log.consumer(name).info();
    expect(info.deadLetters, story).toBe(of(after).filter(({ state }) => state === "dead").length);
    const taken: string[] = [];
    for (const _ of [1, 2]) {
      const { jobs } = await log.consumer(name).take({ limit: 1_000, leaseMs: 3_600_000 });
      taken.push(...jobs.map(({ key }) => key!));
    }
    expect(taken.sort(), story).toEqual(
      of(after).filter(({ state }) => state === "waiting").map(({ key }) => key).sort(),
    );
  }
}

slow.test("a restore follows its rules after any work on a queue", async () => {
  await using cluster = await twoSites();
  for (let seed = testSeed; seed < testSeed + 8; seed++) {
    await tryOnce(cluster, seed);
    for (const { name } of await cluster.node(fra).logs()) {
      await cluster.node(fra).log(name).delete({ insist: true });
    }
  }
});
