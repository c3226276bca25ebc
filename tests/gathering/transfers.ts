/** Transfers between accounts in different groups. Their sum shows whether a read is one snapshot. */
import { expect } from "bun:test";
import type { Carillon, Version } from "../../mod.ts";

export class Transfers {
  readonly openedAt: Version;
  readonly #carillon: Carillon;
  readonly #keys: readonly string[];
  #count = 0;

  private constructor(carillon: Carillon, keys: readonly string[], openedAt: Version) {
    this.#carillon = carillon;
    this.#keys = keys;
    this.openedAt = openedAt;
  }

  static async open(carillon: Carillon, regions: readonly string[]): Promise<Transfers> {
    const keys = regions.map((region) => `${region}/account`);
    const txn = carillon.txn();
    for (const key of keys) txn.increment(key, 100);
    return new Transfers(carillon, keys, (await txn.commit()).position);
  }

  async one(): Promise<void> {
    const amount = ++this.#count;
    const [from, to] = [amount, amount + 1].map((index) => this.#keys[index % this.#keys.length]!);
    await this.#carillon.txn().increment(from!, -amount).increment(to!, amount).commit();
  }

  check(entries: readonly { readonly key: string; text(): string }[]): void {
    const balances = entries.filter(({ key }) => this.#keys.includes(key)).map((entry) =>
      Number(entry.text())
    );
    expect([balances.length, balances.reduce((a, b) => a + b)]).toEqual([
      this.#keys.length,
      100 * this.#keys.length,
    ]);
  }
}
