/** A ticket shop in several regions. The seat `fra/seats/12` is stored in `fra`, and the wallet `sin/wallets/ada` in `sin`. */
import { setTimeout as sleep } from "node:timers/promises";
import { type Carillon, CarillonError } from "@carillon/carillon";

export interface Purchase {
  /** Unique, since it is the idempotency key. */
  readonly id: string;
  readonly seat: string;
  readonly wallet: string;
  readonly price: number;
}

/** `unavailable`: a region that the purchase needs is down, and nothing was charged. */
export type Answer = "sold" | "taken" | "unavailable";

export const regionOf = (key: string): string => key.split("/")[0]!;
export const regionsOf = ({ seat, wallet }: Purchase): string[] => [...new Set([seat, wallet].map(regionOf))];

export async function openShop(carillon: Carillon, regions: readonly string[]): Promise<void> {
  await Promise.all(regions.map((region) => carillon.log(`${region}/sales`).create({ group: region })));
}

/** Takes the seat, charges the wallet, and records and announces the sale in both their regions: all of that, or nothing. */
export async function buy(carillon: Carillon, purchase: Purchase): Promise<Answer> {
  const { id, seat, wallet, price } = purchase;
  const regions = regionsOf(purchase);
  for (let isDoubtful = false;; await sleep(250)) {
    // A wallet may be overdrawn. Without a check of its balance, purchases from one wallet need not wait for each other.
    const txn = carillon.txn().check(seat, null).put(seat, id).sum(wallet, -price);
    for (const region of regions) txn.append(`${region}/sales`, { json: purchase });
    try {
      const { ok } = await txn.multicast(regions, { json: purchase }).commit({ idempotencyKey: id });
      return ok ? "sold" : "taken";
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      // The region of the seat or the wallet is down, and the other one knows the outcome.
      if (error.outcome === "applied") return "sold";
      if (!error.retryable) throw error;
      // `none` is only about one call, and an earlier one may still commit when its region returns.
      isDoubtful ||= error.outcome === "unknown";
      if (!isDoubtful) return "unavailable";
    }
  }
}

/** Yields each sale that concerns the region once, and continues after an outage of its own nodes. */
export async function* announcements(
  carillon: Carillon,
  region: string,
  signal: AbortSignal,
): AsyncGenerator<Purchase> {
  for (let after = "start"; !signal.aborted; await sleep(250)) {
    try {
      for await (const event of carillon.deliveries([region], { after, signal })) {
        if (event.kind !== "message") continue;
        after = event.position;
        yield event.json() as Purchase;
      }
    } catch (error) {
      if (!signal.aborted && !(error instanceof CarillonError && error.retryable)) throw error;
    }
  }
}
