/**
 * Clients that keep many puts and gets in flight, each on a key of its own, as a busy server does. Their calls fill
 * batches and windows. Every response must pass the checks in check/versions.ts.
 */
import type { Client } from "../client.ts";
import { groupOfKey, type Kit, type Users } from "./kit.ts";

const width = 16;

export class Pipelines implements Users {
  readonly #kit: Kit;
  readonly #keys: string[] = [];

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, async (_, index) => {
      const client = this.#kit.client(`pipeline ${index + 1}`);
      const { prng } = client;
      const keys = Array.from({ length: width }, (_, at) => `${"azn"[index % 3]}-piped-${index}-${at}`);
      this.#keys.push(...keys);
      this.#kit.versions.writtenAlone(keys);
      while (!client.closing) {
        await client.pause(Math.max(20, this.#kit.thinkMs));
        if (prng.chance(0.2)) client.moveOn();
        await Promise.all(
          keys.map((key) => prng.chance(0.3) ? this.#put(client, key) : this.#get(client, key)),
        );
      }
    });
  }

  async finish(client: Client): Promise<void> {
    await Promise.all(this.#keys.map(async (key) => {
      while (!await this.#get(client, key)) await client.pause(20);
    }));
  }

  check(): void {}

  async #put(client: Client, key: string): Promise<void> {
    const { world, versions } = this.#kit;
    const value = world.acknowledged.newMark();
    world.residency.destine(value, { keys: [key] });
    const reply = await client.ask(async ({ kv }) => {
      const result = await kv.put(key, value, { timeoutMs: client.timeoutMs });
      world.acknowledged.acknowledge(value, groupOfKey(world, key), client);
      return result.ok ? result.version : "";
    });
    const { calledAt, answeredAt, node } = reply;
    if (reply.ok) {
      const [version, who] = [reply.value, `${client.name} at n${node}`];
      versions.tell({
        key,
        value,
        version,
        position: version,
        calledAt,
        answeredAt,
        linearizable: true,
        who,
      });
    } else if (reply.outcome === "none") versions.refused(value, `${reply.code} at n${node}`);
  }

  async #get(client: Client, key: string): Promise<boolean> {
    const reply = await client.ask(({ kv }) => kv.read(key, { timeoutMs: client.timeoutMs }));
    if (!reply.ok) return false;
    const { value: { entry, position }, calledAt, answeredAt, node } = reply;
    const [value, version, who] = [entry?.text() ?? null, entry?.version ?? "", `${client.name} at n${node}`];
    this.#kit.versions.tell({ key, value, version, position, calledAt, answeredAt, linearizable: true, who });
    return true;
  }
}
