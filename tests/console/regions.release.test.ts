/** The console in a real demo of six nodes, in which no node has all groups. */
import { afterAll, beforeAll, expect } from "bun:test";
import { open } from "../../mod.ts";
import { chromium, inChromium } from "../proxy/browser.ts";
import { Browser, eventually } from "./browser.ts";
import { DemoProcess } from "./demo.ts";

let demo: DemoProcess;
let page: Browser;

beforeAll(async () => {
  if (chromium === null) return;
  demo = await DemoProcess.start("--regions", "fra,iad", "--replicas", "home", "--durability", "async");
  page = await Browser.open(demo.url);
}, 240_000);

afterAll(async () => {
  await page?.[Symbol.asyncDispose]();
  await demo?.[Symbol.asyncDispose]();
}, 120_000);

inChromium("every region sees a cross-region transaction in the same order", async () => {
  await page.shows("h1 + p", /[1-9][\d,]* compared, none differs/);
  await page.click("Transaction", ".column[data-region=fra]");
  await page.shows(
    ".reports",
    /transaction from fra to iad: moved 10 in \d+ ms; the balances are -10 and 10/,
  );
  await eventually(async () => {
    if ((await page.texts(".column ol")).every((text) => text.includes("txn fra/demo/account"))) return true;
    // The sample may have another command of the same period instead.
    await page.click("Transaction", ".column[data-region=fra]");
    return false;
  });
  await page.shows("h1 + p", /[1-9][\d,]* compared, none differs/);
  await page.press("6");
  await page.shows(".facts", /fra, iad\s+sum fra\/demo\/account, sum iad\/demo\/account/);
}, 120_000);

inChromium("keys, rates and latencies of groups that the serving node lacks are shown", async () => {
  await page.show("#/keys?prefix=iad/demo/acc");
  await page.shows(".rows td.group", "iad");
  await page.show("#/health");
  await eventually(async () => {
    await fetch(`${demo.url}/v1/kv/iad/visits?node=iad-1`, { method: "PUT", body: "1" });
    const text = await page.text(".tables");
    return /median:\s+≈ [\d.]+ ms/.test(text) && /\niad\s+iad-\d\s+[1-9]/.test(text);
  });
  await page.shows(".matrix", /iad-2[^]*?[\d.]+ ms/);
}, 120_000);

inChromium("the cluster view follows a key move", async () => {
  await page.show("#/cluster");
  await page.shows(".facts", /iad\/\*\s+a local round trip\s+a local round trip\s+1 node\s+iad/);
  await page.show("#/cluster?show=ranges&filter=tenant/42/a");
  await page.shows(".facts tbody td", "fra");
  await using carillon = await open(demo.url);
  await carillon.admin.moveKeys("iad", { prefix: "tenant/42/" });
  await page.shows(".facts tbody", /^tenant\/42\/\*\s+iad\s+iad\s*$/);
  await page.shows(".changes", "No changes in progress");
}, 120_000);

inChromium("a region fails over, and the page continues on another node", async () => {
  await page.press("1");
  await page.click("Fail over", ".column[data-region=fra]");
  const report = await page.shows(".reports", /fail-over in fra: .* writes resumed after \d+ ms/);
  const [, killed, successor] = /killed (\S+); (\S+) took over/.exec(report)!;
  expect(successor).not.toBe(killed!);
  await page.shows(".column[data-region=fra] .cost", /[\d.]+ ms/);
  await page.show("#/cluster?show=groups&filter=fra");
  await page.shows(".facts", /fra\s+fra-\d[^]*2 up, 2 needed/);
  expect(await page.text(".facts s")).toBe(killed!);
  expect(page.errors).toEqual([]);
}, 120_000);
