/** Sells a few seats in three regions, to more buyers than there are seats, and audits the result. */
import { setTimeout as sleep } from "node:timers/promises";
import { regions, startCluster } from "../paper/cluster.ts";
import { audit } from "./audit.ts";
import { announcements, type Answer, buy, openShop, type Purchase, regionsOf } from "./shop.ts";

await using cluster = await startCluster();
await openShop(cluster.fra, regions);

const stop = new AbortController();
const heard = new Map(regions.map((region) => [region as string, [] as string[]]));
const listeners = regions.map(async (region) => {
  for await (const { id } of announcements(cluster[region], region, stop.signal)) heard.get(region)!.push(id);
});

// A buyer in each region wants the first seat of both other regions.
const told = new Map<Purchase, Answer>();
await Promise.all(regions.flatMap((home) =>
  regions.filter((venue) => venue !== home).map(async (venue) => {
    const purchase = {
      id: `${home}>${venue}`,
      seat: `${venue}/seats/1`,
      wallet: `${home}/wallets/1`,
      price: 40,
    };
    told.set(purchase, await buy(cluster[home], purchase));
    console.log(`${purchase.wallet} asks for ${purchase.seat}: ${told.get(purchase)}`);
  })
));

const announced = [...told].filter(([, answer]) => answer === "sold").flatMap(([purchase]) =>
  regionsOf(purchase)
);
while ([...heard.values()].flat().length < announced.length) await sleep(50);
stop.abort();
await Promise.all(listeners);
console.log((await audit(cluster.fra, told, heard)).join("\n") || "The audit is exact.");
