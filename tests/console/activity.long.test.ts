/** Transactions, locks and queues in the page, against a real node. */
import { afterAll, beforeAll, expect } from "bun:test";
import { type LocalCarillon, open } from "../../mod.ts";
import { chromium, inChromium } from "../proxy/browser.ts";
import { Browser, eventually } from "./browser.ts";

const markup = "<img src=x onerror=ran=1>";
let node: LocalCarillon;
let page: Browser;

beforeAll(async () => {
  const groups = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }];
  node = await open({ http: { host: "127.0.0.1", port: 0 }, topology: { nodes: [{ name: "n1" }], groups } });
  if (chromium !== null) page = await Browser.open(`${node.url}/#/activity`);
}, 120_000);

afterAll(async () => {
  await page?.[Symbol.asyncDispose]();
  await node.close();
}, 120_000);

inChromium("a transaction is listed with its groups, and each key with its own", async () => {
  await page.shows(".empty", "No recent transactions");
  await node.txn().put(markup, "1").delete("zed").commit();
  await page.shows(".facts", `eu, us\tput ${markup}, delete zed`);
  await page.type(".tabs input", "nobody");
  await page.shows(".empty", "No recent transaction matches");
  await node.kv.put("zed", "2");
  await node.kv.put(new Uint8Array([0xff]), "3");
  await page.show("#/keys");
  await eventually(async () => (await page.texts(".rows td.group")).join() === "eu,us,us");
});

inChromium("a lock shows its holder and waiters, also behind many other keys", async () => {
  await node.kv.put("notes.lock/readme", "not a lock");
  const lock = await node.kv.lock("jobs/import", { note: markup });
  const waiting = node.kv.lock("jobs/import", { note: "second" });
  await page.show("#/activity?show=locks");
  await page.shows(".facts", `jobs/import\teu\t${markup}\t1\t`);
  expect([await page.texts(".facts tbody th"), await page.text(".facts code")]).toEqual([
    ["jobs/import"],
    lock.token,
  ]);
  await lock.release();
  await using _ = await waiting;
  await page.shows(".facts", "second\t0\t");

  for (let batch = 0; batch < 20; batch++) {
    await Promise.all(Array.from({ length: 500 }, (_, at) => node.kv.put(`a/${batch}/${at}`, "")));
  }
  await page.shows(".hint", "Searched 10,000 keys");
  await page.shows(".empty", "No lock is among these keys");
  await page.click("continue");
  await page.shows(".facts", "jobs/import");
});

inChromium("the consumers of all logs are listed with their progress", async () => {
  for (const name of ["mails", "plain"]) await node.log(name).create();
  await node.log("mails").appendAll(["one", "two", "three"]);
  await node.log("mails").consumer("sender").take({ limit: 1 });
  await page.click("Queues");
  await page.shows(".facts", /mails\s+eu\s+sender\s+2\s+0\s+1\s+0/);
  expect(await page.texts(".facts tbody th")).toEqual(["mails"]);
  await page.click("mails");
  await page.shows(".tail", "three");
  expect([await page.value("globalThis.ran"), page.errors]).toEqual([undefined, []]);
});

inChromium("usage lists the largest prefixes, and those below one", async () => {
  for (const key of ["tenant/42/a", "tenant/42/b"]) await node.kv.put(key, "");
  await page.click("Activity");
  await page.shows(".tabs", "Usage");
  await page.click("Usage");
  await page.shows(".facts", "tenant/");
  await page.click("tenant/");
  await page.shows(".facts", /tenant\/42\/\s+\S+\s+2\s/);
});
