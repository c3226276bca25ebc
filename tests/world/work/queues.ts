/**
 * Workers that consume one log under one consumer name, and often crash before they acknowledge a job. A finished job
 * is never redelivered, and every other job is.
 */
import type { Consumer, Job } from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { sightingOf } from "../check/job_keys.ts";
import type { Client } from "../client.ts";
import type { Api } from "../fronts.ts";
import { type Kit, newValue, type Users } from "./kit.ts";

const log = "queue";
const consumer = "workers";

export class Queues implements Users {
  readonly counts = { worked: 0, workedAgain: 0 };
  #moved = 0;
  readonly #kit: Kit;
  readonly #group: string;
  /** By offset, a position at which the record was finished. */
  readonly #done = new Map<number, string>();
  /** Offsets that a worker has reported as done, possibly without a response. */
  readonly #called = new Set<number>();
  /** Offsets of records whose append was acknowledged. */
  readonly #appended = new Set<number>();

  constructor(kit: Kit) {
    this.#kit = kit;
    const homes = kit.world.plan.topology.groups.filter(({ spans }) => spans.length === 0);
    this.#group = homes.at(-1)!.name;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => this.#use(this.#kit.client(`worker ${index + 1}`)));
  }

  /** Every node must be able to drain the queue and report it as empty. */
  async finish(client: Client): Promise<void> {
    await this.#create(client);
    for (;;) {
      await this.#work(client, true);
      const info = await client.ask((api) =>
        api.log(log).consumer(consumer).info({ timeoutMs: client.timeoutMs })
      );
      if (info.ok && info.value.waiting + info.value.leased === 0) return;
      await client.pause(20);
    }
  }

  check(): void {
    for (const offset of this.#appended) {
      demand(this.#called.has(offset), "queue", () => `record ${offset} of the queue was never finished`);
    }
  }

  async #use(client: Client): Promise<void> {
    await this.#create(client);
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      if (client.prng.chance(0.05)) await this.#seek(client);
      else if (client.prng.chance(0.4)) await this.#append(client);
      else await this.#work(client, false);
    }
  }

  async #create(client: Client): Promise<void> {
    for (;;) {
      const reply = await client.ask((api) =>
        api.log(log).create({ group: this.#group, timeoutMs: client.timeoutMs })
      );
      if (reply.ok || client.closing && !client.pinned) return;
      await client.pause(20);
    }
  }

  async #append(client: Client): Promise<void> {
    const values = Array.from(
      { length: client.prng.between(1, 5) },
      () => newValue(this.#kit.world, { logs: [log], groups: [this.#group] }),
    );
    const reply = await client.ask((api) => api.log(log).appendAll(values, { timeoutMs: client.timeoutMs }));
    if (!reply.ok || !reply.value.ok) return;
    for (let offset = reply.value.first; offset < reply.value.next; offset++) this.#appended.add(offset);
  }

  /** A consumer that is used only once, because an earlier command for it might still be ordered. */
  async #seek(client: Client): Promise<void> {
    const options = { timeoutMs: client.timeoutMs };
    const name = `moved-${this.#moved++}`;
    const own = (api: Api): Consumer => api.log(log).consumer(name);
    const last = client.prng.between(0, 5);
    const sought = await client.ask((api) => own(api).seek(`tail-${last}`, options));
    if (!sought.ok) return;
    const taken = await client.ask((api) => own(api).take({ ...options, leaseMs: 50 }));
    if (!taken.ok || taken.value.jobs.length === 0) return;
    const { offset } = taken.value.jobs[0]!;
    this.#kit.jobKeys.saw("queue", "a take", sightingOf(taken.value.jobs[0]!));
    demand(
      offset === sought.value.next,
      "queue",
      () => `a consumer that was moved to ${sought.value.next} got record ${offset}`,
    );
  }

  async #work(client: Client, isLast: boolean): Promise<void> {
    const { prng } = client;
    const options = {
      limit: isLast ? 100 : prng.between(1, 4),
      leaseMs: prng.pick([50, 400]),
      maxTries: 0,
      waitMs: prng.pick([0, 30]),
      timeoutMs: client.timeoutMs,
    };
    const taken = await client.ask((api) => api.log(log).consumer(consumer).take(options));
    if (!taken.ok) return;
    for (const job of taken.value.jobs) this.#handedOut(job, taken.value.position);
    if (!isLast && prng.chance(0.3)) return;
    const ids = taken.value.jobs.map(({ id }) => id);
    if (ids.length === 0) return;
    const isDone = isLast || prng.chance(0.7);
    if (isDone) { for (const { offset } of taken.value.jobs) this.#called.add(offset); }
    const fate = isDone ? { done: ids } : prng.chance(0.5) ? { retry: ids, afterMs: 20 } : { release: ids };
    const settled = await client.ask((api) =>
      api.log(log).consumer(consumer).settle({ ...fate, timeoutMs: client.timeoutMs })
    );
    if (!settled.ok || !isDone) return;
    const { lost, position } = settled.value;
    for (const { id, offset } of taken.value.jobs) {
      if (lost.includes(id) || this.#done.has(offset)) continue;
      this.#done.set(offset, position);
      this.counts.worked++;
    }
  }

  #handedOut(job: Job, position: string): void {
    const { offset, tries } = job;
    this.#kit.jobKeys.saw("queue", "a take", sightingOf(job));
    if (tries > 1) this.counts.workedAgain++;
    const done = this.#done.get(offset);
    demand(
      done === undefined || position < done,
      "queue",
      () => `record ${offset} was finished at ${done} and handed out again at ${position}`,
    );
  }
}
