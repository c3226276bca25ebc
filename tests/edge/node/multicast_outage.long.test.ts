/** The two ways of docs/building/multicast.md to reach several regions: their round trips, and an outage under steady traffic. */
import { expect, test } from "bun:test";
import type { Millis } from "../../../core/ids.ts";
import { roundTripMs } from "../../../edge/cli/demo/distances.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { type ClusterInput, parseCluster } from "../../../edge/cluster/regions/input.ts";
import { Cluster } from "../../harness/cluster.ts";
import { guides } from "../../readme/guides.ts";
import { type Call, Traffic } from "./multicast_traffic.ts";

const regions = ["fra", "iad", "sin"];
const nodesOf = (region: string): string[] => [1, 2, 3].map((number) => `${region}-${number}`);
const nodes = regions.flatMap((region) => nodesOf(region).map((name) => ({ name, region })));

/** As `carillon deploy` and `carillon demo` write them. */
const deployed: ClusterInput = { nodes, regions: regions.map((name) => ({ name, shards: "auto" })) };
const demo: ClusterInput = { nodes, regions: regions.map((name) => ({ name, replicas: "all" })), global: {} };

const [addGlobal, send, listen, addWorld] = guides.find(({ path }) => path === "docs/building/multicast.md")!
  .blocks.filter(({ language }) => language === "sh").flatMap(({ code }) => code.trim().split("\n"));

/** Less than any trip to another region. */
const localMs = 20;
/** Within the three seconds that are guaranteed. */
const pauseMs = 2_500;
const farthestMs = (region: string): Millis => Math.max(...regions.map((to) => roundTripMs(region, to)));

test.each([["cut off", deployed], ["killed", demo]] as const)(
  "messages to two regions pause one's listeners and messages once when the other is %s, and nothing else",
  async (fault, layout) => {
    await using cluster = await start(layout, fault);
    const traffic = await localTraffic(cluster);
    await traffic.send("fra", ["fra", "iad"], 41);
    const { before, outage, after } = await interrupt(cluster, traffic, "iad", fault);

    const tripMs = roundTripMs("fra", "iad");
    for (const span of [before, after]) {
      expect(failures(traffic, span)).toEqual([]);
      expect(slowestCall(traffic, "fra: send fra,iad", span)).toBeWithin(
        1.5 * tripMs,
        1.5 * tripMs + localMs,
      );
      // A busy stream waits for its tick.
      expect(slowestDelivery(traffic, "iad: iad", "fra: send fra,iad", span)).toBeLessThan(
        1.5 * tripMs + localMs + 5,
      );
      expect(slowestDelivery(traffic, "fra: fra", "fra: send fra", span)).toBeLessThan(tripMs + localMs);
      expect(slowestCall(traffic, "fra: send fra", span)).toBeLessThan(tripMs + localMs);
    }
    expect(failures(traffic, outage, fault === "killed" ? "iad" : undefined)).toEqual([
      "fra: send fra,iad no-quorum none",
      ...fault === "cut off" ? ["iad: send iad no-quorum none"] : [],
    ]);
    expect(listening(traffic, outage)).toEqual({
      "fra: fra": "receives",
      "iad: iad": fault === "cut off" ? "waits for fra" : "silent",
      "sin: sin": "receives",
    });
    const always = { from: before.from, to: after.to };
    expect(slowestDelivery(traffic, "fra: fra", "fra: send fra", always)).toBeLessThan(pauseMs);
    expect(slowestDelivery(traffic, "fra: fra", "fra: send fra", outage)).toBeLessThan(localMs);
    for (const name of ["fra: put", "fra: append", "sin: put", "sin: append", "sin: send sin"]) {
      expect(slowestCall(traffic, name, always), name).toBeLessThan(localMs);
    }
    expect(slowestDelivery(traffic, "sin: sin", "sin: send sin", always)).toBeLessThan(localMs);
  },
);

test("if no message to both is in flight, only those that name the lost region fail", async () => {
  await using cluster = await start(deployed, "cut off");
  const traffic = await localTraffic(cluster);
  // Its first message is decided before the outage, and its second is sent during it.
  await traffic.send("fra", ["fra", "iad"], 7_000);
  const { outage } = await interrupt(cluster, traffic, "iad", "cut off");
  expect(failures(traffic, outage).map((text) => text.replace(/ \S+ none$/, ""))).toEqual([
    "fra: send fra,iad",
  ]);
  expect(Object.values(listening(traffic, outage))).toEqual(["receives", "receives", "receives"]);
}, 120_000);

// The coordinator is in fra. Of the five acceptors of `global`, iad has two and sin one.
test.each(
  [
    ["global", "fra", "cut off", deployed, addGlobal],
    ["global", "iad", "cut off", deployed, addGlobal],
    ["global", "sin", "killed", demo, undefined],
    ["world", "fra", "killed", deployed, addWorld],
  ] as const,
)("listeners that merge the group %s continue while %s is %s", async (group, lost, fault, layout, setup) => {
  await using cluster = await start(layout, fault);
  if (setup !== undefined) await type(cluster, setup);
  const traffic = await localTraffic(cluster, group);
  for (const region of regions) await traffic.send(region, [group], 151);
  const { before, outage, after } = await interrupt(cluster, traffic, lost, fault);

  expect([...failures(traffic, before), ...failures(traffic, after)]).toEqual([]);
  for (const region of regions) {
    const [merging, tripMs] = [`${region}: ${region},${group}`, farthestMs(region)];
    expect(slowestCall(traffic, `${region}: send ${group}`, before)).toBeLessThan(tripMs + localMs);
    expect(slowestDelivery(traffic, merging, `${region}: send ${region}`, before)).toBeLessThan(
      tripMs + localMs,
    );
    for (const from of regions) {
      expect(slowestDelivery(traffic, merging, `${from}: send ${group}`, before)).toBeLessThan(
        1.5 * tripMs + localMs,
      );
    }
  }
  if (group === "world") {
    expect(slowestCall(traffic, "fra: send world", before)).toBeLessThan(roundTripMs("fra", "iad") + localMs);
  }

  const always = { from: before.from, to: after.to };
  const healthy = regions.filter((region) => region !== lost);
  for (const region of healthy) {
    const local = `${region}: send ${region}`;
    for (const name of [local, `${region}: put`, `${region}: append`]) {
      expect(slowestCall(traffic, name, always), name).toBeLessThan(localMs);
    }
    expect(slowestDelivery(traffic, `${region}: ${region}`, local, always)).toBeLessThan(localMs);
    expect(slowestCall(traffic, `${region}: send ${group}`, always)).toBeLessThan(pauseMs);
    for (const name of [local, ...healthy.map((from) => `${from}: send ${group}`)]) {
      const merging = `${region}: ${region},${group}`;
      expect(slowestDelivery(traffic, merging, name, always), name).toBeLessThan(pauseMs);
      expect(slowestDelivery(traffic, merging, name, outage), name).toBeLessThan(2 * farthestMs("sin"));
    }
  }
  if (fault === "killed") return;
  expect(failures(traffic, outage)).toEqual([`${lost}: send ${group} no-quorum none`]);
  expect(listening(traffic, outage)).toMatchObject({
    [`${lost}: ${lost}`]: "receives",
    [`${lost}: ${lost},${group}`]: `waits for ${group}`,
  });
});

test(
  "the guide's commands add a global group, which delays merged local messages even while it is idle",
  async () => {
    await using cluster = await start(deployed, "cut off");
    await type(cluster, addGlobal!);
    await type(cluster, send!);
    expect(await type(cluster, listen!.replace(/#.*/, "--count 1"))).toContain("tea 3");
    const traffic = await localTraffic(cluster, "global");
    await cluster.sleep(5_000);
    const idle = await during(cluster, 3_000);
    await traffic.finish();
    for (const region of regions) {
      const ms = slowestDelivery(traffic, `${region}: ${region},global`, `${region}: send ${region}`, idle);
      expect(ms, region).toBeWithin(localMs, farthestMs(region) + localMs);
    }
  },
  120_000,
);

type Fault = "cut off" | "killed";

interface Span {
  readonly from: Millis;
  readonly to: Millis;
}

async function start(layout: ClusterInput, fault: Fault): Promise<Cluster> {
  const cluster = await Cluster.start(withMeta(parseCluster(layout)), {
    delayMs: (from, to) => Math.max(0.25, roundTripMs(nodes[from - 1]!.region, nodes[to - 1]!.region) / 2),
    durability: fault === "killed" ? "sync" : "memory",
    simulation: { stepMs: 0.25 },
  });
  await cluster.settled();
  return cluster;
}

async function type(cluster: Cluster, line: string): Promise<string> {
  const words = line.match(/'[^']*'|\S+/g)!.slice(1).map((word) => word.replaceAll("'", ""));
  const { code, stdout, stderr } = await cluster.carillon("fra-1", words);
  expect(code, stderr).toBe(0);
  return stdout;
}

/** Each region writes, sends to its own group, and listens to it: alone, and also `merged` with another. */
async function localTraffic(cluster: Cluster, merged?: string): Promise<Traffic> {
  const traffic = new Traffic(cluster);
  for (const region of regions) {
    await traffic.listen(region, [region]);
    if (merged !== undefined) await traffic.listen(region, [region, merged]);
  }
  for (const region of regions) {
    await traffic.write(region, 293);
    await traffic.send(region, [region], 97);
  }
  return traffic;
}

/** Returns the steady phases. The outage is longer than a call's timeout. */
async function interrupt(
  cluster: Cluster,
  traffic: Traffic,
  lost: string,
  fault: Fault,
): Promise<Record<"before" | "outage" | "after", Span>> {
  await cluster.sleep(2_000);
  const before = await during(cluster, 1_500);
  await cluster.sleep(500);
  const heal = fault === "cut off" ? cluster.partition(nodesOf(lost)) : () => cluster.open(...nodesOf(lost));
  if (fault === "killed") cluster.kill(...nodesOf(lost));
  await cluster.sleep(pauseMs);
  const outage = await during(cluster, 8_000);
  await cluster.sleep(500);
  await heal();
  await cluster.sleep(5_000);
  const after = await during(cluster, 1_500);
  await traffic.finish();
  return { before, outage, after };
}

async function during(cluster: Cluster, ms: Millis): Promise<Span> {
  const from = performance.now();
  await cluster.sleep(ms);
  return { from, to: performance.now() };
}

const isIn = ({ from, to }: Span) => ({ at }: { readonly at: Millis }): boolean => at >= from && at < to;

/** The kinds of calls that failed, outside the region `except`. Each kind must have failed every time. */
function failures({ calls }: Traffic, span: Span, except?: string): string[] {
  const made = calls.filter(isIn(span)).filter(({ name }) => !name.startsWith(`${except}:`));
  const failing = new Set(made.filter(({ result }) => result !== "ok").map(({ name }) => name));
  return [
    ...new Set(made.filter(({ name }) => failing.has(name)).map(({ name, result }) => `${name} ${result}`)),
  ]
    .sort();
}

function listening({ listeners }: Traffic, span: Span): Record<string, string> {
  return Object.fromEntries(Array.from(listeners, ([name, { received, stalls }]) => {
    const awaited = new Set(stalls.filter(isIn(span)).map(({ group }) => `waits for ${group}`));
    return [name, [...received.some(isIn(span)) ? ["receives"] : [], ...awaited].join() || "silent"];
  }));
}

/** Infinity if a call has failed. */
function slowestCall(traffic: Traffic, name: string, span: Span): Millis {
  return slowest(traffic, name, span, ({ result, endedAt }) => result === "ok" ? endedAt : undefined);
}

function slowestDelivery(traffic: Traffic, listener: string, name: string, span: Span): Millis {
  const { received } = traffic.listeners.get(listener)!;
  return slowest(traffic, name, span, (sent) => received.find(({ call }) => call === sent)?.at);
}

function slowest(
  { calls }: Traffic,
  name: string,
  span: Span,
  endOf: (call: Call) => Millis | undefined,
): Millis {
  const made = calls.filter(isIn(span)).filter((call) => call.name === name);
  expect(made.length, name).toBeGreaterThan(0);
  return Math.max(...made.map((call) => (endOf(call) ?? Infinity) - call.at));
}
