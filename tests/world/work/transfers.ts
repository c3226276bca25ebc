/**
 * Clients of multi-group transactions. Some transfer money between accounts, whose total must be constant in every
 * read. Others append atomically to lists in different groups and read all lists at one position: that history must be
 * strictly serializable.
 */
import { demand } from "../../sim/oracle/violation.ts";
import { ListOrder } from "../check/list_order.ts";
import type { Client } from "../client.ts";
import { has } from "../features/feature.ts";
import type { Api } from "../fronts.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { Kit, Users } from "./kit.ts";

/** The groups of the plan split keys between these letters. */
export const accounts: readonly string[] = ["a", "b", "n", "o", "y", "z"].map((letter) => `${letter}-money`);
const lists = ["a", "n", "z"].map((letter) => `${letter}-order`);
/** Longer ones would only cost time. */
const lengthMax = 60;
/** With `pacing`, so many transfers between other keys of the same groups accompany each one. */
const burstCalls = 6;

export class Transfers implements Users {
  readonly finishesFirst = true;
  readonly #kit: Kit;
  readonly #order = new ListOrder();
  #sums = 0;

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => {
      const client = this.#kit.client(`transferrer ${index + 1}`);
      if (index === 2) return this.#readSingleKeys(client);
      return index % 2 === 0 ? this.#move(client) : this.#write(client);
    });
  }

  async finish(client: Client): Promise<void> {
    while (!await this.#sum(client) || !await this.#read(client)) await client.pause(20);
  }

  checkSoFar(): void {
    this.#order.checkSoFar();
  }

  check(): void {
    this.#order.check();
  }

  async #move(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      if (client.prng.chance(0.3)) await this.#sum(client);
      else {
        const [from, to] = client.prng.shuffle(accounts) as [string, string];
        const others = has(this.#kit.world.plan, "pacing") ? burstCalls : 0;
        await Promise.all([
          this.#transfer(client, from, to),
          ...Array.from({ length: others }, async (_, at) => {
            await this.#kit.world.loop.sleep(at < others / 2 ? 0 : 3 * at);
            await this.#transfer(client, `${from}-${at}`, `${to}-${at}`);
          }),
        ]);
      }
    }
  }

  async #transfer(client: Client, from: string, to: string): Promise<void> {
    const amount = client.prng.between(1, 100);
    const reply = await client.ask((api) =>
      api.txn().sum(from, -amount).sum(to, amount).commit({ timeoutMs: client.timeoutMs })
    );
    if (reply.ok && reply.value.ok) this.#kit.world.coverage.committed([from, to]);
  }

  async #sum(client: Client): Promise<boolean> {
    const read = this.#sums++ % 3 === 0 ? readInPages : readTogether;
    const reply = await client.ask(
      (api) => read(api, { timeoutMs: client.timeoutMs }),
    );
    if (!reply.ok || reply.value === null) return false;
    const balances = reply.value;
    const sum = balances.reduce((total, balance) => total + balance, 0);
    demand(
      sum === 0,
      "transfers",
      () => `${client.name} at n${reply.node} sees ${sum} in all accounts: ${balances}`,
    );
    return true;
  }

  async #write(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      const isFull = this.#order.length >= lengthMax;
      if (isFull || client.prng.chance(0.4)) await this.#read(client);
      else await this.#append(client);
    }
  }

  /** Reads some lists, and appends one element to all of them if none has changed since. */
  async #append(client: Client): Promise<void> {
    const keys = client.prng.shuffle(lists).slice(0, client.prng.between(1, lists.length));
    const options = { timeoutMs: client.timeoutMs };
    const before = await client.ask((api) => {
      const txn = api.txn();
      for (const key of keys) txn.get(key);
      return txn.commit(options);
    });
    if (!before.ok || !before.value.ok) return;
    const { results } = before.value;
    const element = this.#kit.world.acknowledged.newMark();
    const once = client.prng.chance(0.4) ? { ...options, idempotencyKey: `t${element}` } : options;
    const reply = await client.ask((api) => {
      const txn = api.txn();
      keys.forEach((key, index) => {
        const result = results[index]!;
        const entry = result.kind === "get" ? result.entry : null;
        txn.check(key, entry?.version ?? null).put(
          key,
          entry === null ? element : `${entry.text()},${element}`,
        );
      });
      return txn.commit(once);
    });
    if (reply.ok && !reply.value.ok || !reply.ok && reply.outcome === "none") return;
    if (reply.ok) this.#kit.world.coverage.committed(keys);
    const answeredAt = reply.ok ? reply.answeredAt : Infinity;
    this.#order.appended({ who: client.name, calledAt: before.calledAt, answeredAt }, element, keys);
  }

  async #read(client: Client): Promise<boolean> {
    const reply = await client.ask((api) => {
      const txn = api.txn();
      for (const key of lists) txn.get(key);
      return txn.commit({ timeoutMs: client.timeoutMs });
    });
    if (!reply.ok || !reply.value.ok) return false;
    const texts = reply.value.results.map((result) =>
      result.kind === "get" ? result.entry?.text() : undefined
    );
    const { node, calledAt, answeredAt } = reply;
    this.#order.saw({ who: `${client.name} at n${node}`, calledAt, answeredAt }, lists, texts);
    return true;
  }

  /** A client that has seen a transaction in one group must see it in the others, at any node. */
  async #readSingleKeys(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      for (const key of client.prng.sample(lists, 2)) {
        const reply = await client.ask(({ kv }) => kv.get(key, { timeoutMs: client.timeoutMs }));
        const { node, calledAt, answeredAt } = reply;
        if (reply.ok) {
          this.#order.saw({ who: `${client.name} at n${node}`, calledAt, answeredAt }, [key], [
            reply.value?.text(),
          ]);
        }
        client.moveOn();
      }
    }
  }
}

/** All accounts in one transaction; null if it had no effect. */
async function readTogether(api: Api, options: CallOptions): Promise<readonly number[] | null> {
  const txn = api.txn();
  for (const key of accounts) txn.get(key);
  const read = await txn.commit(options);
  if (!read.ok) return null;
  return read.results.map((result) => result.kind === "get" ? result.entry?.json<number>() ?? 0 : NaN);
}

/** The same by a scan of all groups, whose later pages are read at the position of the first. */
async function readInPages({ kv }: Api, options: CallOptions): Promise<readonly number[]> {
  const found = new Map<string, number>();
  const range = { start: accounts[0]!, limit: 5, ...options };
  const { entries, cursor, position: at } = await kv.scan(range);
  const rest = cursor === null ? [] : await Array.fromAsync(kv.list({ ...range, limit: 50, cursor, at }));
  for (const entry of [...entries, ...rest]) {
    if (accounts.includes(entry.key)) found.set(entry.key, entry.json());
  }
  return accounts.map((key) => found.get(key) ?? 0);
}
