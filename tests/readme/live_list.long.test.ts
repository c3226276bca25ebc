/** The example examples/live-list in Chromium: through an expired token and a killed node. */
import { expect } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { open } from "../../mod.ts";
import { freePorts } from "../harness/ports.ts";
import { until } from "../harness/until.ts";
import { inChromium, Page } from "../proxy/browser.ts";

const root = join(import.meta.dir, "../..");

/** Keeps the port of the page's latest watch, and its token's expiry. Resource Timing lists only finished requests. */
const recordWatches = `{
  const send = fetch;
  let expiresAtMs = 0;
  globalThis.latestWatch = { port: 0, expiresAtMs };
  globalThis.fetch = async (url, init) => {
    if (url.includes("/v1/watch")) latestWatch = { port: Number(new URL(url).port), expiresAtMs };
    const response = await send(url, init);
    if (url === "/token" && response.ok) expiresAtMs = (await response.clone().json()).expiresAtMs;
    return response;
  };
}`;

inChromium("the live list follows its changes through an expired token and a killed node", async () => {
  const ports = await freePorts(7);
  const { scripts } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  await using example = Bun.spawn([process.execPath, scripts["example:live-list"].replace(/^bun /, "")], {
    cwd: root,
    env: { ...process.env, PORTS: ports.join(), TOKEN_MS: "6000" },
  });
  let output = "";
  void (async () => {
    for await (const chunk of example.stdout) output += new TextDecoder().decode(chunk);
  })();
  const url = await until(
    () => `the example has started: ${output}`,
    () => /http:\S+/.exec(output)?.[0],
    90_000,
  );
  const get = async (path: string) => await (await fetch(url + path)).json();
  await using other = await open(await get("/nodes") as string[], {
    token: async () => (await get("/token")).token,
  });

  await using page = await Page.open(url);
  const shown = () =>
    page.value<string>(
      `document.querySelector("output")?.textContent + ": " + [...document.querySelectorAll("li")].map((row) => row.firstChild.data)`,
    );
  let last = "";
  const shows = (text: string) =>
    until(
      () => `the page shows "${text}", not "${last}"`,
      async () => (last = await shown()) === text,
      60_000,
    );
  const add = (text: string) =>
    page.value(
      `document.querySelector("input").value = "${text}"; document.querySelector("form").requestSubmit()`,
    );
  const requests = (path: string) =>
    page.value<string[]>(
      `performance.getEntriesByType("resource").map(({ name }) => name).filter((name) => name.includes("${path}"))`,
    );
  await shows("live: ");
  await page.value(`performance.setResourceTimingBufferSize(10000);
    globalThis.states = [];
    new MutationObserver((all) => states.push(...all.map(({ addedNodes }) => addedNodes[0].data)))
      .observe(document.querySelector("output"), { childList: true })`);
  const hasStalled = (why: RegExp) => async () =>
    (await page.value<string[]>("states.splice(0)")).some((one) => why.test(one));
  await add("milk");
  await shows("live: milk");
  await page.value(recordWatches);

  await until("a node has ended the stream", hasStalled(/^stalled: .*expired/), 60_000);
  await other.kv.add("list/", "eggs");
  await shows("live: milk,eggs");

  // Each watch may be at another node. The kill must end it, and not the expiry of its token.
  const port = await until(
    "the page has a live watch with a fresh token",
    () =>
      page.value<number | false>(`document.querySelector("output").textContent === "live" &&
      latestWatch.expiresAtMs > Date.now() + 3000 && latestWatch.port`),
    60_000,
  );
  const pid = new RegExp(`n${(ports.indexOf(port) + 1) / 2} runs; .* (\\d+)`).exec(output)![1];
  process.kill(Number(pid), "SIGKILL");
  await until("the stream has broken", hasStalled(new RegExp(`^stalled: .*:${port}`)), 60_000);
  await until(
    "a write succeeds",
    () => other.kv.add("list/", "tea", { idempotencyKey: "tea" }).catch(() => null),
    60_000,
  );
  await shows("live: milk,eggs,tea");
  await page.value(`document.querySelector("li button").click()`);
  await shows("live: eggs,tea");
  // It has resumed each time, and never loaded the list again.
  expect((await requests("/v1/kv?")).filter((name) => name.includes("prefix="))).toHaveLength(1);
}, 240_000);
