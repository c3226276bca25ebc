/** What the page makes of large, slow and broken clusters. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { inChromium } from "../proxy/browser.ts";
import { Browser, eventually } from "./browser.ts";
import { FakeCluster, positionAt } from "./fake.ts";

const regions = ["fra", "iad", "sin", "nrt", "Paris, FR"];

inChromium(
  "five regions are compared over two connections, even if one has compacted its history",
  async () => {
    await using cluster = new FakeCluster(regions);
    cluster.oldest.set("n4", positionAt(Date.now() - 5_000));
    await using page = await Browser.open(cluster.url);
    const [, first] = /([\d,]+) compared, none differs/.exec(await page.shows("h1 + p", "none differs"))!;
    await eventually(async () => !(await page.text("h1 + p")).includes(`${first} compared`));
    // Every region makes progress.
    const now = `key ${Math.floor(Date.now() / 100)}`;
    for (const region of regions) await page.shows(`.column[data-region="${region}"]`, now);
    expect(await page.text("h1 + p")).toContain("none differs");
    // The server may notice the end of a stream long after the next one has begun. Five that stay open are never two.
    await eventually(() => cluster.streams <= 2);
    expect(page.errors).toEqual([]);
  },
  60_000,
);

inChromium("a node that hangs is reported as unhealthy", async () => {
  await using cluster = new FakeCluster(["fra"]);
  await using page = await Browser.open(cluster.url);
  await page.shows(".state", "healthy");
  const answer = cluster.answers.get("/v1/cluster")!;
  cluster.answers.set("/v1/cluster", () => new Promise(() => {}));
  await page.shows(".state", "No response from 127.0.0.1");
  cluster.answers.set("/v1/cluster", answer);
  await page.shows(".state", "healthy");
}, 120_000);

inChromium("the last rate of a dead node is discarded", async () => {
  await using cluster = new FakeCluster(["fra", "iad"]);
  cluster.answers.set("/metrics", (query) => {
    const commands = query.get("node") === "n2" ? Math.round(performance.now() / 10) : 7;
    return new Response(`carillon_apply_commands_total{group="main"} ${commands}\n`);
  });
  await using page = await Browser.open(`${cluster.url}/#/health`);
  await page.shows(".tables", /main\s+n1\s+(9\d|1\d\d)\s/);
  const [fra, iad] = cluster.status.nodes;
  cluster.status = { ...cluster.status, nodes: [fra!, { ...iad!, connected: false }] };
  await page.shows(".tables", /main\s+n1\s+0\s/);
}, 120_000);

inChromium("a cluster without recent commands is not called empty", async () => {
  await using cluster = new FakeCluster(["fra"]);
  cluster.answers.set("/v1/order", () => new Response(`{"kind":"caught-up"}\n`));
  await using page = await Browser.open(cluster.url);
  await page.shows(".order .empty", "No recent writes");
}, 120_000);

inChromium("a write in a demo with one region waits for no other", async () => {
  await using cluster = new FakeCluster(["fra"]);
  const nodes = [{ name: "n1", state: "running", url: cluster.url }];
  const demo = { regions: [{ name: "fra", cut: false, nodes }], roundTrips: {} };
  cluster.answers.set("/v1/demo", () => Response.json(demo));
  const written = { region: "fra", key: "k", ms: 1, far: null, all: { ms: 2 } };
  cluster.answers.set("/v1/demo/write", () => Response.json(written));
  await using page = await Browser.open(cluster.url);
  await page.click("Write");
  await page.shows(".writes", /fra\s+1.0 ms\s+n\/a\s+2.0 ms/);
}, 120_000);

inChromium("regions may have any name, and with the merge rr the curl command is valid", async () => {
  const topology = { merge: "rr" as const, nodes: [{ name: "n1", region: "Frankfurt, DE" }] };
  await using node = await open({ http: { host: "127.0.0.1", port: 0 }, topology });
  await using page = await Browser.open(node.url!);
  await page.shows(".column h2", "Frankfurt, DE");
  await page.shows(".map", "Frankfurt, DE");
  await node.kv.put("hello", "world");
  await page.shows(".column ol", "hello");
  const command = await page.text("main > .curl code");
  const shell = Bun.spawn([
    "sh",
    "-c",
    command.replace("curl", "curl -s -m 1 -o /dev/null -w '%{http_code}'"),
  ]);
  expect(await new Response(shell.stdout).text()).toBe("200");
  expect(page.errors).toEqual([]);
}, 120_000);
