/** The audit of examples/tickets notices each kind of difference. */
import { expect } from "bun:test";
import { audit } from "../../examples/tickets/audit.ts";
import { type Answer, buy, openShop, type Purchase } from "../../examples/tickets/shop.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";

slow.test("the ticket shop's audit is exact only if the data is what the buyers were told", async () => {
  await using cluster = await startRegional();
  const client = await cluster.client("ap1");
  await openShop(client, ["eu", "us"]);
  const first = { id: "first", seat: "eu/seats/1", wallet: "us/wallets/ada", price: 40 };
  const second = { ...first, id: "second" };
  const told = new Map<Purchase, Answer>();
  for (const purchase of [first, second]) told.set(purchase, await buy(client, purchase));
  expect([...told.values()]).toEqual(["sold", "taken"]);
  const heard = new Map([["eu", ["first"]], ["us", ["first"]]]);
  expect(await audit(client, told, heard)).toEqual([]);
  expect(await audit(client, told.set(first, "unavailable"), heard.set("us", ["second"]))).toEqual([
    "seats: unexpected eu/seats/1 = first",
    "log of eu: unexpected first",
    "listener of eu: unexpected first",
    "wallets: unexpected us/wallets/ada = -40",
    "log of us: unexpected first",
    "listener of us: unexpected second",
    "listener of us: not in the log's order",
    "seats: eu/seats/1 was reported as taken, and is free",
  ]);
});
