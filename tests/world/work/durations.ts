/** Measures TTLs, leases and delays in true time. They must not depend on what a minority of the clocks shows. */
import type { Millis } from "../../../core/ids.ts";
import { unixMillis } from "../../../edge/runtime.ts";
import { excused } from "../../search/excusing.ts";
import { wallStart } from "../../sim/clocks.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Versions } from "../check/versions.ts";
import type { Client } from "../client.ts";
import type { Kit, Users } from "./kit.ts";

/** Longer than any run, and shorter than the error of a wrong clock. */
const longMs: Millis = 600_000;
const shortMs: Millis = 300;
/** Timestamps run ahead after a crash, and clocks are skewed. */
const lateMsMax: Millis = 6_000;
const log = "timed-jobs";

export class Durations implements Users {
  readonly counts = { longTtls: 0, longLeases: 0, shortTtls: 0 };
  readonly #kit: Kit;
  readonly #versions: Versions;
  readonly #long: string[] = [];
  readonly #short: string[] = [];
  readonly #leased = new Set<number>();
  #keys = 0;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#versions = kit.versions;
  }

  begin(): Promise<void>[] {
    return [
      this.#repeat("short TTLs", (client) => this.#put(client, shortMs)),
      this.#repeat("long TTLs", (client) => this.#put(client, longMs)),
      this.#repeat("long leases", (client) => this.#lease(client)),
    ];
  }

  async finish(client: Client): Promise<void> {
    let expiresAtMs: number | null;
    while ((expiresAtMs = await this.#put(client, shortMs)) === null) await client.pause(20);
    const dueAt = client.now + shortMs;
    const offMs = expiresAtMs - unixMillis(wallStart) - dueAt;
    const isUnconfirmed = this.#unknownErrors().some((errorMs) => Math.abs(offMs - errorMs) < lateMsMax);
    const cause = isUnconfirmed ? ", the error of an unconfirmed clock" : "";
    demand(
      Math.abs(offMs) < lateMsMax ||
        isUnconfirmed && this.#kit.world.plan.permanentFault !== "none" && excused("unconfirmed-time"),
      "durations",
      () => `n${client.node} reports an expiry that is off by ${offMs} ms${cause}`,
    );
    for (const key of this.#short.splice(0)) {
      for (let askedAt = client.now; await this.#has(client, key); askedAt = client.now) {
        demand(askedAt < dueAt + lateMsMax, "durations", () => `${key} has outlived its TTL`);
        await client.pause(100);
      }
      this.counts.shortTtls++;
    }
    for (const key of this.#long) {
      demand(await this.#has(client, key), "durations", () => `${key} has expired early`);
      this.counts.longTtls++;
    }
    await this.#lease(client);
  }

  check(): void {}

  /**
   * How wrong the wall clocks are whose nodes still have to use them. With a node permanently gone, too few clocks may
   * agree to confirm the date (docs/operating/clocks.md).
   */
  #unknownErrors(): Millis[] {
    const { machines, loop: { queue: { now } } } = this.#kit.world;
    return [...machines.values()]
      .filter(({ incarnation }) => incarnation?.services?.context.times().trust === "assumed")
      .map(({ clock }) => (clock.now(now).wall - wallStart) / 1_000 - now);
  }

  async #repeat(name: string, act: (client: Client) => Promise<unknown>): Promise<void> {
    const client = this.#kit.client(name);
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      await act(client);
      client.moveOn();
    }
  }

  /** Returns the reported expiry; null if the write has failed. */
  async #put(client: Client, ttlMs: Millis): Promise<number | null> {
    const key = `${client.prng.pick(["c", "p", "u"])}-timed-${++this.#keys}`;
    this.#versions.unknownDeletion(key, client.now);
    const reply = await client.ask(({ kv }) => kv.put(key, "x", { ttlMs, timeoutMs: client.timeoutMs }));
    if (!reply.ok || !reply.value.ok) return null;
    (ttlMs === longMs ? this.#long : this.#short).push(key);
    return reply.value.expiresAtMs!;
  }

  async #has(client: Client, key: string): Promise<boolean> {
    for (;; await client.pause(20)) {
      const reply = await client.ask(({ kv }) => kv.get(key, { timeoutMs: client.timeoutMs }));
      if (reply.ok) return reply.value !== null;
    }
  }

  async #lease(client: Client): Promise<void> {
    const options = { timeoutMs: client.timeoutMs };
    const taken = await client.ask(async (api) => {
      const jobs = api.log(log);
      if (this.#leased.size === 0) await jobs.create({ ...options, group: "g1" });
      await jobs.append("delayed", { ...options, delayMs: longMs });
      await jobs.append("due", options);
      return await jobs.consumer("worker").take({ ...options, leaseMs: longMs });
    });
    for (const job of taken.ok ? taken.value.jobs : []) {
      demand(
        job.text() === "due",
        "durations",
        () => `job ${job.offset} was handed out before its delay had passed`,
      );
      demand(
        !this.#leased.has(job.offset),
        "durations",
        () => `job ${job.offset} was handed out during its lease`,
      );
      this.#leased.add(job.offset);
      this.counts.longLeases++;
    }
  }
}
