/** Compares the seats, wallets, logs and announcements with what the buyers were told. */
import type { Carillon } from "@carillon/carillon";
import { type Answer, type Purchase, regionOf, regionsOf } from "./shop.ts";

/** Returns every difference. `heard`: the ids that the listener of each region has received, in order. */
export async function audit(
  carillon: Carillon,
  told: ReadonlyMap<Purchase, Answer>,
  heard: ReadonlyMap<string, readonly string[]>,
): Promise<string[]> {
  const sold = [...told.keys()].filter((purchase) => told.get(purchase) === "sold");
  const faults: string[] = [];
  const compare = (what: string, found: readonly string[], expected: readonly string[]): void => {
    const surplus = new Map<string, number>();
    for (const item of found) surplus.set(item, (surplus.get(item) ?? 0) + 1);
    for (const item of expected) surplus.set(item, (surplus.get(item) ?? 0) - 1);
    for (const [item, count] of surplus) {
      if (count !== 0) faults.push(`${what}: ${count > 0 ? "unexpected" : "missing"} ${item}`);
    }
  };
  const entriesOf = (prefix: string): Promise<string[]> =>
    Array.fromAsync(carillon.kv.list({ prefix }), (entry) => `${entry.key} = ${entry.text()}`);

  for (const [region, announced] of heard) {
    const seats = sold.filter(({ seat }) => regionOf(seat) === region);
    compare("seats", await entriesOf(`${region}/seats/`), seats.map(({ seat, id }) => `${seat} = ${id}`));
    const charges = Map.groupBy(
      sold.filter(({ wallet }) => regionOf(wallet) === region),
      (one) => one.wallet,
    );
    const balances = [...charges].map(([key, all]) =>
      `${key} = ${all.reduce((sum, one) => sum - one.price, 0)}`
    );
    compare("wallets", await entriesOf(`${region}/wallets/`), balances);
    const logged = await salesOf(carillon, region);
    const ids = sold.filter((purchase) => regionsOf(purchase).includes(region)).map(({ id }) => id);
    compare(`log of ${region}`, logged, ids);
    compare(`listener of ${region}`, announced, ids);
    if (announced.some((id, at) => id !== logged[at])) {
      faults.push(`listener of ${region}: not in the log's order`);
    }
  }
  const seats = new Set(sold.map(({ seat }) => seat));
  for (const [{ seat }, answer] of told) {
    if (answer === "taken" && !seats.has(seat)) {
      faults.push(`seats: ${seat} was reported as taken, and is free`);
    }
  }
  return faults;
}

async function salesOf(carillon: Carillon, region: string): Promise<string[]> {
  const ids: string[] = [];
  for (let from = 0;;) {
    const { records, next, tail } = await carillon.log(`${region}/sales`).read({ from });
    ids.push(...records.map((record) => (record.json() as Purchase).id));
    if ((from = next) >= tail) return ids;
  }
}
