/**
 * What the page costs: its own process in the browser, which draws without a graphics card here, and the node. Both as
 * parts of one core. The bounds leave room for a busy machine; the figures are printed.
 */
import { expect } from "bun:test";
import { type Carillon, open } from "../../mod.ts";
import { elapse } from "../harness/until.ts";
import { inChromium } from "../proxy/browser.ts";
import { Browser, eventually } from "./browser.ts";

const keys = 100_000;
const eventsPerSecond = 50;
const seconds = 8;

inChromium("100 000 keys and 50 events a second do not make the page slow", async () => {
  const main = Bun.fileURLToPath(new URL("../../edge/main.ts", import.meta.url));
  const node = Bun.spawn([process.execPath, main, "dev", "--port", "0", "--ndjson"], { stdin: "ignore" });
  try {
    const { value } = await node.stdout.getReader().read();
    const { url } = JSON.parse(new TextDecoder().decode(value));
    await elapse(3_000, "start-up work is excluded from the measurement");
    const idle = await partOfCore(() => nodeSeconds(url));
    await using page = await Browser.open(url, { width: 1280, height: 800 });
    await page.shows(".state", "healthy");
    await elapse(1_000, "the load settles before it is measured");
    const watched = await partOfCore(() => nodeSeconds(url));
    console.log(`the node: ${percent(idle)} without the page, ${percent(watched)} with it`);
    expect(watched - idle).toBeLessThan(0.03);

    await using carillon = await open(url);
    await fill(carillon);
    await page.value(`location.hash = "#/keys"`);
    const started = performance.now();
    await page.shows(".rows", "key/000099");
    await page.click("Next");
    await page.shows(".rows", "key/000199");
    console.log(`two pages of ${keys} keys: ${Math.round(performance.now() - started)} ms`);
    expect(performance.now() - started).toBeLessThan(3_000);

    let written = 0;
    const writing = setInterval(() => {
      written++;
      carillon.kv.put(`key/${String(written % keys).padStart(6, "0")}`, `written ${written}`).catch(() => {});
    }, 1_000 / eventsPerSecond);
    const nodeParts: number[] = [];
    for (const hash of ["#/keys", "#/health", "#/"]) {
      await page.value(`location.hash = "${hash}"`);
      await elapse(2_000, "the load settles before it is measured");
      const [part, nodePart] = await Promise.all([
        partOfCore(() => page.cpuSeconds()),
        partOfCore(() => nodeSeconds(url)),
      ]);
      console.log(
        `${hash} with ${eventsPerSecond} events a second: the page ${percent(part)}, the node ${
          percent(nodePart)
        }`,
      );
      expect(part).toBeLessThan(0.5);
      nodeParts.push(nodePart);
    }
    await eventually(async () => (await page.text(".column")).includes("key/"));
    await page.send("Page.navigate", { url: "about:blank" });
    await elapse(1_000, "the load settles before it is measured");
    const closed = await partOfCore(() => nodeSeconds(url));
    console.log(`the same events without the page: the node ${percent(closed)}`);
    // Far from what it takes to look through all keys for each event, and far above what a busy machine adds.
    expect(Math.max(...nodeParts) - closed).toBeLessThan(0.2);
    clearInterval(writing);
  } finally {
    node.kill();
    await node.exited;
  }
}, 240_000);

async function fill(carillon: Carillon): Promise<void> {
  const names = Array.from({ length: keys }, (_, index) => `key/${String(index).padStart(6, "0")}`);
  for (let from = 0; from < keys; from += 500) {
    await Promise.all(names.slice(from, from + 500).map((name) => carillon.kv.put(name, "a value")));
  }
}

async function partOfCore(secondsUsed: () => Promise<number>): Promise<number> {
  const [before, started] = [await secondsUsed(), performance.now()];
  await elapse(seconds * 1_000, "the measurement interval");
  return (await secondsUsed() - before) * 1_000 / (performance.now() - started);
}

async function nodeSeconds(url: string): Promise<number> {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  return Number(/^process_cpu_seconds_total (\S+)/m.exec(metrics)![1]);
}

const percent = (part: number): string => `${(part * 100).toFixed(1)} % of a core`;
