/**
 * Clients of entries with a TTL. Measured by the timestamps of the order, no entry expires early or reappears, whatever
 * the nodes' clocks do. After healing, all entries expire.
 */
import { parsePosition } from "../../../core/position.ts";
import type { CallOptions, ReadOptions } from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Versions } from "../check/versions.ts";
import type { Client } from "../client.ts";
import { type Kit, newValue, type Users } from "./kit.ts";

/** Short enough for many expiries in a run, and long enough to be renewed in time. */
const ttlsMs = [50, 200, 600];

export class ExpiringEntries implements Users {
  readonly counts = { ended: 0, renewed: 0 };
  readonly #kit: Kit;
  readonly #versions: Versions;
  /** Keys that may have an entry. */
  readonly #living = new Set<string>();
  #keys = 0;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#versions = kit.versions;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => this.#use(this.#kit.client(`mortal ${index + 1}`)));
  }

  /** Every entry must expire, at every node. */
  async finish(client: Client): Promise<void> {
    for (const key of this.#living) while (!await this.#hasEnded(client, key)) await client.pause(20);
  }

  check(): void {}

  async #hasEnded(client: Client, key: string): Promise<boolean> {
    const reply = await client.ask(({ kv }) => kv.get(key, { timeoutMs: client.timeoutMs }));
    return reply.ok && reply.value === null;
  }

  async #use(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      const key = `${client.prng.pick(["a", "z"])}-mortal-${++this.#keys}`;
      this.#living.add(key);
      // Watchers may miss it from now on.
      this.#versions.unknownDeletion(key, client.now);
      if (await this.#live(client, key)) this.#living.delete(key);
    }
  }

  /** Writes an entry and polls it until it has expired. Returns false if its expiry was not observed. */
  async #live(client: Client, key: string): Promise<boolean> {
    const { prng } = client;
    const options: CallOptions = { timeoutMs: client.timeoutMs };
    const ttlMs = prng.pick(ttlsMs);
    const written = await client.ask(({ kv }) =>
      kv.put(key, newValue(this.#kit.world, { keys: [key] }), { ...options, ttlMs })
    );
    if (!written.ok || !written.value.ok) return false;
    const { version } = written.value;
    let endsAt = timeOf(version) + ttlMs * 1_000;
    let isGone = false;
    for (let looks = 0; !client.closing && looks < 3; looks += isGone ? 1 : 0) {
      await client.pause(ttlMs / 4);
      if (!isGone && prng.chance(0.1)) {
        const nextMs = prng.pick(ttlsMs);
        const incarnations = await client.ask(({ kv }) => kv.renew(key, version, nextMs, options));
        if (incarnations.ok && incarnations.value.ok) {
          this.counts.renewed++;
          endsAt = Math.max(endsAt, timeOf(incarnations.value.position) + nextMs * 1_000);
        }
      }
      const reading: ReadOptions = isGone || prng.chance(0.5)
        ? options
        : { ...options, consistency: "local" };
      const read = await client.ask(({ kv }) => kv.read(key, reading));
      if (!read.ok) continue;
      const { entry, position } = read.value;
      const who = `${client.name} at n${read.node}`;
      demand(!isGone || entry === null, "expiry", () => `${who} sees ${key} again, after it expired`);
      // Another node may not have applied the write yet.
      if (entry !== null || position < version) continue;
      demand(
        timeOf(position) >= endsAt,
        "expiry",
        () => `${who} misses ${key} at ${position}, before its TTL has elapsed`,
      );
      isGone = true;
      this.counts.ended++;
    }
    return isGone;
  }
}

/** The position's timestamp, in microseconds. */
function timeOf(position: string): number {
  return parsePosition(position)!.major;
}
