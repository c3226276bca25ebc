/**
 * Clients that increment counters in transactions with idempotency keys, across up to two groups. After an unknown
 * outcome they retry, possibly after the keys have moved. Each transaction must be applied exactly once.
 */
import type { TxnResult } from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Client } from "../client.ts";
import type { Kit, Users } from "./kit.ts";
import { Once } from "./once.ts";

const triesMax = 6;

export class Counts implements Users {
  readonly #kit: Kit;
  #started = 0;

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => this.#use(this.#kit.client(`counter ${index + 1}`)));
  }

  /** Each client has already checked its own responses. */
  async finish(): Promise<void> {}

  check(): void {}

  async #use(client: Client): Promise<void> {
    while (!client.closing) await this.#count(client, ++this.#started);
  }

  /** Counts until a transaction's outcome stays unknown. */
  async #count(client: Client, number: number): Promise<void> {
    const keys = [`a-count-${number}`, `z-count-${number}`];
    for (let count = 1; !client.closing;) {
      await client.pause(this.#kit.thinkMs);
      const made = await this.#once(client, keys, `c${number}-${count}`);
      if (made === "unknown") return;
      if (made === "none") continue;
      const values = made.ok
        ? made.results.map((result) => result.kind === "number" ? result.value : NaN)
        : [];
      demand(
        values.length === 2 && values.every((value) => value === count),
        "exactly-once",
        () => `${client.name} counts to ${count} in ${keys}, and is told ${JSON.stringify(made)}`,
      );
      this.#kit.world.coverage.committed(keys);
      count++;
    }
  }

  async #once(
    client: Client,
    keys: readonly string[],
    idempotencyKey: string,
  ): Promise<TxnResult | "none" | "unknown"> {
    const once = new Once(client);
    let mayHaveHappened = false;
    for (let tries = 1;; tries++) {
      const reply = await client.ask((api) =>
        once.send({ idempotencyKey, timeoutMs: client.timeoutMs }, (options) => {
          const txn = api.txn();
          for (const each of keys) txn.sum(each);
          return txn.commit(options);
        })
      );
      if (reply.ok) return reply.value;
      if (reply.outcome === "unknown" || reply.code === "in-progress") mayHaveHappened = true;
      if (!mayHaveHappened) return "none";
      if (tries === triesMax || client.closing) return "unknown";
      // Long enough for the keys to move.
      await client.pause(100);
    }
  }
}
