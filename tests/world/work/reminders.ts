/**
 * Jobs that wait for decades in a log that keeps one record, and are replaced and cancelled by id. None is delivered, and in the end
 * exactly the expected ones wait, with their records.
 */
import type * as api from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Client } from "../client.ts";
import type { Api } from "../fronts.ts";
import type { Kit } from "./kit.ts";

/** Moves select it by its first letter. */
const [name, consumer] = ["future-jobs", "reminder"];
const delayMs = 50 * 365 * 86_400_000;
const changesMax = 30;

export class Reminders {
  readonly #kit: Kit;
  /** By id: the offset of the waiting job, or null. An id is dropped after a call that may still be applied. */
  readonly #offsets = new Map<string, number | null>();
  readonly #texts = new Map<number, string>();

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  async run(client: Client, group: string): Promise<void> {
    const { prng } = client;
    const settings = { group, consumers: [consumer], retention: { records: 1 } };
    // Acknowledged changes may be lost there.
    if (this.#kit.world.plan.durability === "async") return;
    while (
      !client.closing && !(await ask(client, (log, options) => log.create({ ...options, ...settings }))).ok
    ) {
      await client.pause(100);
    }
    for (let n = 0; n < changesMax && !client.closing; n++, await client.pause(150)) {
      const id = this.#offsets.size > 0 && prng.chance(0.5)
        ? prng.pick([...this.#offsets.keys()])
        : `id ${n}`;
      this.#offsets.delete(id);
      if (prng.chance(0.25)) {
        if ((await ask(client, (log, options) => log.cancel(id, options))).ok) this.#offsets.set(id, null);
        continue;
      }
      const appended = await ask(
        client,
        (log, options) => log.append(`job ${n}`, { ...options, id, delayMs }),
      );
      if (appended.ok) {
        this.#offsets.set(id, appended.value.next - 1);
        this.#texts.set(appended.value.next - 1, `job ${n}`);
      }
      const taken = await ask(client, (log, options) => log.consumer(consumer).take(options));
      demand(
        !taken.ok || taken.value.jobs.length === 0,
        "jobs",
        () => "a delayed or cancelled job was delivered",
      );
    }
  }

  /** Like every audit, it is skipped after a loss. */
  async audit(client: Client): Promise<void> {
    const { coverage } = this.#kit.world;
    const unfinished = [...this.#offsets.values()].filter((offset) => offset !== null);
    if (unfinished.length === 0) return;
    // A seek makes the kept ones among these due, for a consumer of its own.
    const read = await ask(client, async (log, options) => {
      const { first } = await log.info(options);
      await log.consumer("auditor").seek("tail-0", { ...options, unfinished, insist: true });
      const { jobs } = await log.consumer("auditor").take({ ...options, limit: changesMax });
      await log.consumer("auditor").forget(options);
      return { first, texts: new Map(jobs.map((job) => [job.offset, job.text()])) };
    });
    if (!read.ok) return;
    for (const offset of unfinished.filter((offset) => offset < read.value.first)) {
      const text = read.value.texts.get(offset);
      demand(text === this.#texts.get(offset), "jobs", () => `the kept record ${offset} is ${text}`);
      coverage.add("jobs: kept records");
    }
    for (const [id, offset] of this.#offsets) {
      const reply = await ask(client, (log, options) => log.cancel(id, options));
      demand(
        !reply.ok || reply.value.cancelled === (offset !== null),
        "jobs",
        () => `the job with the ${id} ${offset === null ? "waits although it was cancelled" : "is lost"}`,
      );
    }
  }
}

function ask<T>(client: Client, call: (log: api.JobLog, options: api.CallOptions) => Promise<T>) {
  return client.ask((one) => call((one as api.Jobs & Api).log(name), { timeoutMs: client.timeoutMs }));
}
