/**
 * `npm run pictures`: starts a demo, sends messages, and takes the screenshots of the console for the documentation: all,
 * or those that the arguments name. It needs Chromium. On a small machine, set TEST_BINARY to the executable: nodes that run from source are too slow.
 */
import { open } from "../edge/open.ts";
import { Browser } from "../tests/console/browser.ts";
import { DemoProcess } from "../tests/console/demo.ts";

const folder = Bun.fileURLToPath(new URL("../docs/pictures/", import.meta.url));
const wanted = Bun.argv.slice(2);
const view = { width: 1200, height: 720 };

async function take(page: Browser, name: string): Promise<void> {
  if (wanted.length > 0 && !wanted.includes(name)) return;
  const file = `${folder}${name}.webp`;
  const bytes = await page.screenshot();
  await Bun.write(file, bytes);
  console.log(`docs/pictures/${name}.webp  ${Math.round(bytes.length / 1_000)} kB`);
}

/** So that lists are not empty. */
async function fill(url: string): Promise<void> {
  await using carillon = await open(url);
  const users = ["ada", "bob", "carla", "dimitri", "elif", "farid", "grace"];
  for (const [index, name] of users.entries()) {
    await carillon.kv.put(`fra/user/${name}`, { json: { name, visits: 3 * index + 1 } });
    await carillon.kv.put(`iad/cart/${name}`, `${index + 2} books`);
  }
  await carillon.log("audit").create();
  for (const name of users) await carillon.log("audit").append(`${name} logged in`);
}

/** Some commands a second in each group, so that their rates are not zero. */
async function write(url: string, forMs: number): Promise<void> {
  await using carillon = await open(url);
  for (const until = performance.now() + forMs; performance.now() < until; await Bun.sleep(40)) {
    await Promise.all(
      ["fra", "iad", "sin"].map((region) => carillon.kv.put(`${region}/visits`, String(forMs))),
    );
  }
}

await using demo = await DemoProcess.start();
await fill(demo.url);
await using page = await Browser.open(demo.url, { ...view, height: 860 });
await page.shows(".order header p", "none differs");
// Until the curves and the listeners have something to show.
await Bun.sleep(16_000);
await page.click("Write", ".column[data-region=iad]");
await page.shows(".writes tbody", "iad");
await Bun.sleep(8_000);
await page.click("Transaction", ".column[data-region=fra]");
await page.shows(".reports", "moved");
await page.type(".multicast input", "Hello, you two");
await page.press("Enter");
await page.press("Escape");
await page.shows(".received .own", /Hello[^]*Hello/);
await page.shows(".order header p", "none differs");
await take(page, "world");
await page.look(view);

await page.value(`location.hash = "#/keys?prefix=fra/&key=fra/user/ada"`);
await page.shows(".rows", "fra/user/ada");
await page.shows("body", "9 nodes, healthy");
await Bun.sleep(500);
await take(page, "keys");

await page.value(`location.hash = "#/health"`);
await page.shows(".matrix", /ms[^]*ms[^]*ms[^]*ms[^]*ms[^]*ms/);
await write(demo.url, 15_000);
await take(page, "health");

await page.look({ ...view, height: 380 });
await page.show("#/cluster");
await page.shows(".facts", "Singapore");
await take(page, "cluster");
