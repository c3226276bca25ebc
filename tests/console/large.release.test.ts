/** The console with 30 regions and 90 nodes: every view is readable, and contacts few nodes. */
import { afterAll, beforeAll, expect } from "bun:test";
import { chromium, inChromium } from "../proxy/browser.ts";
import { Browser, eventually } from "./browser.ts";
import { LargeCluster, regions } from "./large.ts";

let cluster: LargeCluster;
let page: Browser;

beforeAll(async () => {
  if (chromium === null) return;
  cluster = new LargeCluster();
  page = await Browser.open(cluster.url);
}, 120_000);

afterAll(async () => {
  await page?.[Symbol.asyncDispose]();
  await cluster?.[Symbol.asyncDispose]();
}, 120_000);

const rows = (): Promise<string[]> => page.texts(".facts tbody th");
const asked = (path: string, parameter: string): string[] =>
  [
    ...new Set(
      cluster.requests.filter((url) => url.pathname === path).map((url) => url.searchParams.get(parameter)!),
    ),
  ]
    .sort();

inChromium("World and Health read only the chosen regions, and make no node survey the others", async () => {
  await page.shows("h1 + p", /[1-9][\d,]* compared, none differs/);
  expect(asked("/v1/order", "node")).toEqual(["fra-1", "iad-1", "sin-1"]);
  expect(asked("/v1/order", "groups")).toEqual(["fra,iad,sin"]);
  await page.press("4");
  await page.shows(".matrix", /fra-1\s+0.4 ms\s+udp\s+no link\s+no link\s+no link/);
  await page.shows(".charts", /Commands per second:\s+(2[5-9]|3[0-4])\d\b/);
  expect(asked("/metrics", "node").map((node) => node.slice(0, 3)).join()).toMatch(
    /^(fra,?|iad,?|sin,?){9}$/,
  );

  for (const region of ["syd", "gru", "nrt"]) await page.click(region, ".picker");
  await page.shows(".matrix", /nrt-3\s+(no link\s+){4}0.4 ms/);
  expect(await page.texts(".picker [aria-pressed=true]")).toEqual(["iad", "sin", "syd", "gru", "nrt"]);
  expect(await page.clipped()).toEqual([]);
  await page.press("1");
  await page.shows(".column[data-region=nrt] ol", "key");
  expect(asked("/v1/links", "node")).toEqual([]);
}, 120_000);

inChromium("the cluster view lists everything, and works from the keyboard", async () => {
  await page.press("5");
  await page.shows(".tabs", /Regions \(30\)\s+Members \(90\)\s+Groups \(30\)\s+Key ranges \(59\)/);
  await page.shows(".changes", "No changes in progress");
  expect((await rows()).map((text) => text.slice(0, 3))).toEqual([...regions]);
  await page.shows(
    ".facts",
    /iad Ashburn\s+iad-1\s*iad-2\s*iad-3\s+iad\s+iad\/\*(\s+a local round trip){2}\s+1 node\s+iad/,
  );
  await page.shows(".facts", "fra/* and everything else");
  await page.shows(".facts", /lhr\/\*(\s+\d+ ms to (cdg|ams)){2}\s+any region or 2 nodes/);
  await page.rendered();
  await page.press("[");
  await page.shows(".tabs [aria-current]", "Load");
  await page.rendered();
  await page.press("[");
  await page.shows(".tabs [aria-current]", "Key ranges");
  await page.rendered();
  await page.press("/");
  await page.type(".tabs input", "syd/tenant/7");
  await eventually(async () => (await rows()).join() === "syd/*");
  await page.press("Escape");
});

inChromium("unmet goals are shown with their age and outlook", async () => {
  const goal = {
    kind: "repair-blocked",
    text: "syd-1 is <b>full",
    outlook: "it waits",
    ageMs: 180_000,
    needsOperator: true,
  };
  const usual = cluster.answers.get("/v1/unmet")!;
  cluster.answers.set("/v1/unmet", () => Response.json({ unmet: [goal], omitted: 0, unasked: [] }));
  await page.show("#/health");
  await page.show("#/cluster");
  await page.shows(".goals .broken", "syd-1 is <b>full (for 3 min); it waits");
  cluster.answers.set("/v1/unmet", usual);
});

inChromium("failures and changes in progress are shown, as text", async () => {
  const description = `keys <img src=x> are moving to group iad; group syd has no quorum`;
  const cleanup = "logs syd/* have moved; group syd has no quorum";
  const move = { number: 1, from: "syd/<b>", to: "syd/<c>", source: "syd", target: "iad", description };
  cluster.config = {
    ...cluster.config,
    moves: [{ ...move, state: "moving", cancellable: true, blockedBy: ["syd"] }],
    logMoves: [{
      ...move,
      prefix: "syd/",
      state: "moved",
      cancellable: false,
      blockedBy: ["syd"],
      description: cleanup,
    }],
    pending: ["hel-3 leaves as soon as no group needs it", description],
  };
  cluster.lose("syd-1", "syd-2", "gru-3");
  await page.show("#/cluster?show=ranges&filter=syd/");
  await page.shows(".facts .broken", `from "syd/<b>", before "syd/<c>" to iad`);
  expect(await page.texts(".changes li")).toEqual([...cluster.config.pending, cleanup]);
  expect(await page.texts(".changes .broken")).toEqual([description, cleanup]);
  await page.show("#/cluster?show=members&filter=unreachable");
  await eventually(async () => (await rows()).join() === "syd-1,syd-2,gru-3");
  await page.click("Groups (30)");
  await page.shows(".facts tr.broken", /syd\s+none[^]*1 up, 2 needed/);
  await page.click("Regions (30)");
  await page.shows(".facts tr.broken", "unavailable");
  expect(await page.texts(".facts s")).toEqual(["syd-1", "syd-2", "gru-3"]);
  expect(await page.value<number>("document.querySelectorAll('main img, main b').length")).toBe(0);
});

inChromium("no table is clipped, on a phone neither", async () => {
  for (const width of [1280, 390]) {
    await page.look({ width, height: 800, dark: width < 600 });
    for (const tab of ["Regions (30)", "Members (90)", "Groups (30)", "Key ranges (59)"]) {
      await page.click(tab);
      await page.shows(".tabs [aria-current]", tab);
      expect([width, tab, await page.clipped()]).toEqual([width, tab, []]);
    }
  }
  expect(page.errors).toEqual([]);
});
