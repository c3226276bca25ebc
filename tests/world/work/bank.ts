/**
 * A bank on the library's state machines (../bank). Its code is deployed, rolled back and mended, and its replicas are killed at
 * random steps. No completed call may change, replicas must agree, and in the end every partition must respond.
 */
import { excused } from "../../search/excusing.ts";
import { audit, callBank, drawRequest } from "../bank/customers.ts";
import { Fleet } from "../bank/fleet.ts";
import { Ledger } from "../bank/ledger.ts";
import { partitions } from "../bank/rules.ts";
import type { Site } from "../bank/site.ts";
import type { Client } from "../client.ts";
import { strikesKind } from "./footprints.ts";
import type { Kit, Users } from "./kit.ts";

/** More would only cost time. */
const callsMax = 40;
const changesMax = 4;
/** The final checks must pass all stored calls before their deadline. */
const backlogMax = 6;
/** Replicas wait for seconds before they take over, which is longer than most runs. */
const clockRate = 20;

export class Bank implements Users {
  readonly finishesFirst = true;
  readonly #kit: Kit;
  readonly #site: Site;
  readonly #ledger = new Ledger();
  #fleets: readonly Fleet[] = [];
  #finished: Promise<void> | null = null;

  constructor(kit: Kit) {
    const { world, prng } = this.#kit = kit;
    this.#site = {
      loop: world.loop,
      prng,
      client: (name) => kit.client(name),
      say: (sentence) => world.say(sentence),
      count: (event) => world.coverage.add(`bank: ${event}`),
      isExcused: () => strikesKind(world.losses, "bank") && excused("struck-data"),
    };
  }

  begin(count: number): Promise<void>[] {
    const stepMs = Math.min(this.#kit.world.plan.safetyMs / 8, 1_000);
    this.#fleets = partitions.map((name) => new Fleet(this.#site, this.#ledger, name, { clockRate, stepMs }));
    return [
      ...this.#fleets.map((fleet) => this.#operate(fleet)),
      // Most of them are waiting for a partition at any time.
      ...Array.from(
        { length: 2 * count },
        (_, index) => this.#use(this.#kit.client(`customer ${index + 1}`)),
      ),
    ];
  }

  /** Each store resumes, or a new replica catches up, and a last call passes everything that is in the logs. */
  finish(client: Client): Promise<void> {
    return this.#finished ??= (async () => {
      for (const fleet of this.#fleets) fleet.listAllVersions(client);
      do await client.pause(50); while (!await callBank(this.#site, this.#ledger, client, audit));
      for (const fleet of this.#fleets) fleet.close();
    })();
  }

  checkSoFar(): void {
    this.#ledger.check(false);
  }

  check(): void {
    this.#ledger.check(true);
    for (const event of this.#ledger.events()) this.#site.count(event);
  }

  async #operate(fleet: Fleet): Promise<void> {
    const { world } = this.#kit;
    const change = async (): Promise<void> => {
      // A change shows little unless a call was completed since the last one.
      for (let changes = 0, calls = 0; !world.closing; await world.loop.sleep(50)) {
        const completed = this.#ledger.historyOf(fleet.partition).length;
        const isDue = changes < changesMax && (fleet.isStuck || completed > calls);
        if (!isDue && !fleet.isPoisoned) continue;
        [changes, calls] = [changes + 1, completed];
        await fleet.changeRashly();
      }
    };
    const close = async (): Promise<void> => {
      while (!world.closing) await world.loop.sleep(50);
      fleet.close();
    };
    await Promise.all([change(), close()]);
  }

  async #use(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      if (this.#ledger.calls.length >= callsMax || this.#ledger.backlog >= backlogMax) continue;
      await callBank(this.#site, this.#ledger, client, drawRequest(client.prng, { poisonChance: 0.12 }));
    }
  }
}
