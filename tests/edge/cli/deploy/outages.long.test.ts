/** Outages of running clusters: the critical alerts that their scrapes fire, and what `doctor` says first. */
import { expect } from "bun:test";
import { withLinksFolded } from "../../../../edge/cli/doctor/outages.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../../edge/cluster/regions/input.ts";
import { Cluster, type ClusterOptions, wipe } from "../../../harness/cluster.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { nodesIn } from "../../cluster/regional.ts";
import { checkAlerts, discovered, held, type Scrape, scrape } from "./scrapes.ts";

onVirtualTime({ stepMs: 5 });

const test = needs("promtool", Bun.which("promtool") !== null);
const regional = { fra: 2, iad: 2, sin: 3 };
const sin = ["sin-1", "sin-2", "sin-3"];
/** In virtual time: nodes have noticed a failure, and any election has ended. */
const noticedMs = 4_000;
/** The scrape of the latest cluster before its trouble. */
let healthy: Scrape;

async function start(counts: Record<string, number>, options: ClusterOptions = {}): Promise<Cluster> {
  const regions = Object.keys(counts).map((name) => ({ name }));
  const topology = withMeta(parseCluster({ nodes: nodesIn(counts), regions }));
  const cluster = await Cluster.start(topology, { durability: "sync", ...options });
  await cluster.settled();
  for (const { name } of regions) await cluster.node("fra-1").kv.put(`${name}/a`, "1");
  await cluster.sleep(1_000);
  healthy = await scrape(cluster);
  return cluster;
}

async function put(cluster: Cluster, node: string, key: string): Promise<number> {
  return (await fetch(`${cluster.url(node)}/v1/kv/${key}`, { method: "PUT", body: "1" })).status;
}

/** They fire within five minutes of the last healthy scrape, and stay. */
async function expectCritical(cluster: Cluster, ...critical: string[]): Promise<Scrape> {
  await cluster.sleep(noticedMs);
  const now = await scrape(cluster);
  checkAlerts(healthy, [
    { scrapes: [...held(healthy, 3), ...held(now, 7)], from: critical.length === 0 ? 0 : 6, critical },
    // A Prometheus that has never seen the dead nodes. The same holds when the outage outlasts any range of a rule.
    { scrapes: held(discovered(now), 4), from: 2, critical },
  ]);
  return now;
}

async function diagnosis(cluster: Cluster, node: string = "fra-1"): Promise<string> {
  const { code, stdout } = await cluster.carillon(node, ["doctor"]);
  expect(code).toBe(1);
  return stdout.split("\n")[0]!;
}

test("one node of a region dies, then two, then the region, then every node", async () => {
  await using cluster = await start(regional);
  cluster.kill("sin-1");
  await expectCritical(cluster);
  expect(await put(cluster, "fra-1", "sin/a")).toBeLessThan(300);
  expect(await diagnosis(cluster)).toStartWith("✗\tnode sin-1\tdoes not respond");

  cluster.kill("sin-2");
  await expectCritical(cluster, "GroupUnavailable sin");
  expect(await diagnosis(cluster)).toMatch(
    /^✗\toutage\tsin-1, sin-2 cannot be .*: carillon recover --url \S+$/,
  );

  cluster.kill("sin-3");
  const region = await expectCritical(cluster, "GroupUnavailable sin");
  expect(await put(cluster, "fra-1", "sin/a")).toBe(503);
  expect((await diagnosis(cluster)).split("\t")).toEqual([
    "✗",
    "outage",
    "region sin (sin-1, sin-2, sin-3) cannot be reached, so requests for group sin fail",
    "start or reconnect the machines, which loses nothing; only if the disks are permanently lost: carillon rollout restore --region sin",
  ]);
  const { findings } = JSON.parse((await cluster.carillon("fra-1", ["doctor", "--json"])).stdout);
  expect(withLinksFolded(findings).filter(({ level }) => level === "wrong").map(({ what }) => what))
    .toEqual(["outage", ...sin.map((name) => `node ${name}`), "links"]);

  cluster.kill(...cluster.names);
  const none = await expectCritical(cluster, "ClusterDown");
  expect(JSON.parse((await cluster.carillon("fra-1", ["doctor", "--json"])).stdout)).toMatchObject({
    error: { code: "unreachable", message: expect.stringContaining("start their machines") },
    try: expect.stringMatching(/^carillon rollout restore /),
    exit: 5,
  });

  const crashLoop = (down: Scrape): Scrape[] => [1, 2, 3].flatMap(() => [healthy, ...held(down, 3)]);
  checkAlerts(healthy, [
    { scrapes: crashLoop(none), from: 4, critical: ["ClusterDown"] },
    { scrapes: crashLoop(region), from: 4, critical: ["GroupUnavailable sin"] },
    { scrapes: [...held(region, 4), ...held(none, 4), ...held(healthy, 4)], from: 11, critical: [] },
  ]);
});

test("a region is cut off, and later wiped", async () => {
  await using cluster = await start(regional);
  const heal = cluster.partition(sin);
  await expectCritical(
    cluster,
    ...["fra", "iad", "sin", "+cluster"].map((name) => `GroupUnavailable ${name}`),
  );
  for (const node of ["fra-1", "sin-2"]) {
    expect(await diagnosis(cluster, node)).toContain(
      "sin-1, sin-2, sin-3 cannot reach fra-1, fra-2, iad-1, iad-2, so requests for groups fra, iad, sin, +cluster fail\tdo not recover",
    );
  }
  heal();
  await cluster.restart(sin, wipe);
  await expectCritical(cluster, "GroupUnavailable sin");
  expect(await diagnosis(cluster)).toMatch(
    /region sin .* restarted without data.*rollout restore --region sin$/,
  );
});

test("the coordinator and another node of three are wiped", async () => {
  await using cluster = await start({ fra: 3 });
  await cluster.restart(["fra-1", "fra-2"], wipe);
  await expectCritical(cluster, "ClusterDown", "GroupUnavailable fra", "GroupUnavailable +cluster");
  expect(await diagnosis(cluster)).toMatch(/fra-1, fra-2 restarted without data.*carillon recover --url/);
});

test("only the configuration group loses its quorum", async () => {
  const groups = [{ name: "main", acceptors: ["fra-1"], keys: [{ from: "" }] }];
  await using cluster = await Cluster.start(withMeta(parseCluster({ nodes: nodesIn({ fra: 3 }), groups })));
  await cluster.settled();
  // The first change spreads its votes.
  await cluster.node(1).admin.drainNode("fra-3");
  await cluster.node(1).admin.undrainNode("fra-3");
  await until(
    "all vote",
    async () => (await cluster.node(1).status()).configurationGroup!.acceptors.length === 3,
  );
  await cluster.sleep(noticedMs);
  healthy = await scrape(cluster);
  cluster.kill("fra-2", "fra-3");
  await expectCritical(cluster, "GroupUnavailable +cluster");
  expect(await put(cluster, "fra-1", "a")).toBeLessThan(300);
  expect(await diagnosis(cluster)).toContain("fra-2, fra-3 cannot be reached, so the configuration, ");
});

test("a region that was given up is closed for its restore", async () => {
  await using cluster = await start({ fra: 1, iad: 1, sin: 1 });
  cluster.kill("sin-1");
  await cluster.sleep(noticedMs);
  const recover = "recover --lose sin-1 --give-up sin --restoring nightly";
  expect(await cluster.carillon("fra-1", recover.split(" "))).toMatchObject({ code: 0 });
  await expectCritical(cluster, "ClosedForRestore");
  expect(await put(cluster, "fra-1", "sin/a")).toBe(503);
  expect(await diagnosis(cluster)).toStartWith("✗\trestore\t");
});

test("a disk is full", async () => {
  await using cluster = await start({ fra: 1 }, { segmentBytes: 64 << 10 });
  cluster.machine("fra-1").disk.full = true;
  await until("writes are refused", async () => {
    await cluster.node("fra-1").kv.put("filler", new Uint8Array(16_000)).catch(() => {});
    return cluster.running("fra-1").orderer.full;
  });
  await expectCritical(cluster, "ClusterDown", "DiskFull");
  expect(await diagnosis(cluster)).toStartWith("✗\tdisk\tfra-1 refuses writes");
});

test("requests of any protocol time out, although the node is ready", async () => {
  await using cluster = await start({ fra: 1 }, {
    options: () => ({ etcd: { host: "127.0.0.1", port: 2_379 } }),
  });
  const etcdPut = () =>
    fetch(`${cluster.node("fra-1").etcdUrl}/v3/kv/put`, { method: "POST", body: '{"key":"YQ=="}' });
  expect((await etcdPut()).status).toBe(200);
  cluster.machine("fra-1").disk.slowMs = 3_600_000;
  // The goal goes by the node's clock, which does not advance by a minute for each scrape.
  const withoutGoal = async (): Promise<Scrape> =>
    new Map([...await scrape(cluster)].filter(([series]) => !series.includes("writes-failing")));
  for (const request of [() => put(cluster, "fra-1", "a"), etcdPut]) {
    const scrapes = [await withoutGoal()];
    while (scrapes.length < 6) {
      await request();
      scrapes.push(await withoutGoal());
    }
    checkAlerts(healthy, [
      { scrapes, from: 4, critical: ["RequestsFailing"] },
      { scrapes: [...scrapes.slice(0, 2), ...held(scrapes[2]!, 5)], from: 0, critical: [] },
    ]);
  }
  checkAlerts(healthy, [{ scrapes: held(await scrape(cluster), 4), from: 2, critical: ["WritesFailing"] }]);
});

test("a rolling restart, and the drain and removal of a region, page nobody", async () => {
  await using cluster = await start({ fra: 1, sin: 3 });
  const scrapes = held(healthy, 3);
  for (const node of sin) {
    await cluster.stop(node);
    scrapes.push(await scrape(cluster));
    await cluster.open(node);
    scrapes.push(await scrape(cluster));
    await cluster.ready();
    await cluster.sleep(1_000);
    scrapes.push(await scrape(cluster));
  }
  const steps = [
    sin.map((node) => `nodes drain ${node}`),
    ["regions remove sin --to fra"],
    sin.map((node) => `nodes remove ${node}`),
  ];
  for (const commands of steps) {
    for (const command of commands) {
      expect(await cluster.carillon("fra-1", command.split(" "))).toMatchObject({ code: 0 });
    }
    await cluster.sleep(noticedMs);
    scrapes.push(...held(await scrape(cluster), 6));
  }
  checkAlerts(healthy, [{ scrapes, from: 0, critical: [] }]);
});
