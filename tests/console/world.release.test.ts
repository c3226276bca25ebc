/** The first page in a real demo: the buttons work, and the columns show their effects. */
import { afterAll, beforeAll, expect } from "bun:test";
import { chromium, inChromium } from "../proxy/browser.ts";
import { Browser, eventually } from "./browser.ts";
import { DemoProcess } from "./demo.ts";

let demo: DemoProcess;
let page: Browser;

beforeAll(async () => {
  if (chromium === null) return;
  demo = await DemoProcess.start("--nodes-per-region", "1");
  page = await Browser.open(demo.url, { width: 1280, height: 800 });
}, 120_000);

afterAll(async () => {
  await page?.[Symbol.asyncDispose]();
  await demo?.[Symbol.asyncDispose]();
}, 120_000);

const column = (region: string): string => `.column[data-region=${region}]`;
const compared = async (): Promise<number> =>
  Number(
    /([\d,]+) compared, none differs/.exec(await page.text(".order header p"))?.[1]?.replace(",", "") ?? 0,
  );

/** The keys in a column, the newest first. */
const keysIn = (region: string): Promise<string[]> =>
  page.value(
    `[...document.querySelectorAll(${
      JSON.stringify(`${column(region)} .texts`)
    })].map((one) => one.innerText)`,
  );

inChromium("all columns show the same commands", async () => {
  await page.shows(".order header p", "none differs");
  const before = await compared();
  await eventually(async () => await compared() > before);
  await page.shows(column("sin"), "demo/time");
  await eventually(async () => {
    const [fra, iad, sin] = await Promise.all(["fra", "iad", "sin"].map(keysIn));
    // The newest may still be on its way.
    return fra!.length > 10 && fra!.slice(6).every((key) => iad!.includes(key) && sin!.includes(key));
  });
});

inChromium("a write from a region appears in all of them, and shows its latency", async () => {
  await page.click("Write", column("iad"));
  await page.shows(".writes tbody", /iad\s+[\d.]+ ms\s+[\d.]+ ms \(sin\)\s+[\d.]+ ms/);
  // Now and then, another command of the same 2 ms is shown instead.
  await page.shows(column("fra"), "iad/demo/iad-1", 3_000).catch(() => page.click("Write", column("iad")));
  for (const region of ["fra", "iad", "sin"]) await page.shows(column(region), /iad\/demo\/iad-\d/);
});

inChromium("a region that is cut off falls behind, and catches up after the repair", async () => {
  await page.click("Cut off", column("sin"));
  await page.shows(`${column("sin")} h2`, "cut off");
  await page.shows(`${column("sin")} .missing`, /[1-9]\d* behind/);
  await page.shows(`${column("sin")} .cost`, "blocked");
  await page.shows(".order header p", "Ordering continues without sin");
  await page.click("Write", column("fra"));
  for (const region of ["fra", "iad"]) await page.shows(column(region), /fra\/demo\/fra-\d/);
  expect(await page.text(column("sin"))).not.toMatch(/fra\/demo\/fra-\d/);

  await page.click("Repair");
  await page.shows(column("sin"), /fra\/demo\/fra-\d/);
  await page.shows(".order header p", "none differs");
  expect(await page.text(".missing")).toBe("");
  const before = await compared();
  await eventually(async () => await compared() > before);
}, 120_000);

inChromium("a killed node is started again by the repair", async () => {
  await page.click("Kill node", column("iad"));
  await page.shows(`${column("iad")} h2`, "iad-1 killed");
  await page.press("r");
  await page.shows(`${column("iad")} h2`, "Ashburn");
  await page.shows(".order header p", "none differs");
  expect(page.errors).toEqual([]);
}, 120_000);

inChromium("no button is cut off at the edge of its column, on a phone neither", async () => {
  for (const width of [1280, 390]) {
    await page.look({ width, height: 800 });
    await eventually(() => page.value<boolean>(`innerWidth === ${width}`));
    await page.rendered();
    const cut = await page.value(`[...document.querySelectorAll(".column button")].filter((button) => {
      const { left, right } = button.getBoundingClientRect();
      const column = button.closest(".column").getBoundingClientRect();
      return left < column.left || right > column.right || button.scrollWidth > button.clientWidth;
    }).map((button) => button.innerText)`);
    expect([width, cut]).toEqual([width, []]);
  }
});
