/**
 * Clients that create, append to, read and delete one shared log, in any group. Records of a deleted log must never be
 * read again.
 */
import { demand } from "../../sim/oracle/violation.ts";
import type { Client } from "../client.ts";
import { type Kit, newValue, type Users } from "./kit.ts";

const log = "fleeting";

export class LogDeletions implements Users {
  readonly counts = { deletions: 0 };
  readonly #kit: Kit;
  readonly #groups: readonly string[];
  /** Acknowledged values that no deletion has removed yet. */
  readonly #written = new Set<string>();
  /** Values in logs that are known to be deleted. */
  readonly #deleted = new Set<string>();

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#groups = kit.world.plan.topology.groups.filter(({ spans }) => spans.length === 0)
      .map(({ name }) => name);
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => this.#use(this.#kit.client(`fleeting ${index + 1}`)));
  }

  /** Every node must be able to create, read and delete the log. */
  async finish(client: Client): Promise<void> {
    for (const act of [() => this.#create(client), () => this.#read(client), () => this.#delete(client)]) {
      while (!await act()) await client.pause(20);
    }
  }

  check(): void {}

  async #use(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      const chance = client.prng.unit();
      if (chance < 0.2) await this.#create(client);
      else if (chance < 0.6) await this.#append(client);
      else if (chance < 0.9) await this.#read(client);
      else await this.#delete(client);
    }
  }

  async #create(client: Client): Promise<boolean> {
    const group = client.prng.pick(this.#groups);
    const reply = await client.ask((api) => api.log(log).create({ group, timeoutMs: client.timeoutMs }), [
      "exists-differently",
    ]);
    return reply.ok || reply.code === "exists-differently";
  }

  async #append(client: Client): Promise<void> {
    const value = newValue(this.#kit.world, { logs: [log], groups: this.#groups });
    const reply = await client.ask((api) => api.log(log).append(value, { timeoutMs: client.timeoutMs }), [
      "not-found",
    ]);
    if (reply.ok) this.#written.add(value);
  }

  /** Also true if there is no such log at the moment. */
  async #read(client: Client): Promise<boolean> {
    const gone = new Set(this.#deleted);
    const reply = await client.ask((api) => api.log(log).read({ timeoutMs: client.timeoutMs }), [
      "not-found",
    ]);
    if (!reply.ok) return reply.code === "not-found";
    reply.value.records.forEach((record, index) => {
      demand(record.offset === index, "log-deletion", () => `offset ${record.offset} is at index ${index}`);
      demand(
        !gone.has(record.text()),
        "log-deletion",
        () => `"${record.text()}" was deleted and is there again`,
      );
    });
    return true;
  }

  async #delete(client: Client): Promise<boolean> {
    const before = [...this.#written];
    const reply = await client.ask((api) => api.log(log).delete({ timeoutMs: client.timeoutMs }));
    if (!reply.ok) return false;
    if (reply.value.existed) this.counts.deletions++;
    for (const value of before) {
      this.#written.delete(value);
      this.#deleted.add(value);
    }
    return true;
  }
}
