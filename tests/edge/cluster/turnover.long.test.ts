/** Nodes join and leave: no alarm remains, and no supervisor is made to restart a removed node. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import type { Finding } from "../../../edge/cli/doctor/findings.ts";
import { carillon, join, newMachine, paste, printedStart, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { until } from "../../harness/until.ts";

let cluster: RealCluster;
let n1: RealNode, n2: RealNode, n3: RealNode, n4: RealNode;

beforeAll(async () => {
  cluster = await RealCluster.start({
    beforeStart: (nodes) => Promise.resolve(void (nodes[2]!.env = { CARILLON_NODE_WHEN_REMOVED: "wait" })),
  });
  [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

const statusOf = (node: RealNode, path: string): Promise<number> =>
  fetch(node.url + path).then(({ status }) => status, () => 0);

async function watchedBy(node: RealNode): Promise<string[]> {
  const metrics = await (await fetch(`${node.url}/metrics`)).text();
  return [...metrics.matchAll(/^carillon_link_suspected\{peer="(.*)"\}/gm)].map(([, peer]) => peer!)
    .toSorted();
}

/** Without what depends on the load of this machine. */
async function alarms(): Promise<Finding[]> {
  const { findings } = JSON.parse((await carillon(n1, "doctor --json")).stdout) as { findings: Finding[] };
  return findings.filter(({ level, what }) => level !== "fine" && !/^(disk|clock|udp|checklist)/.test(what));
}

test("with node.whenRemoved = wait, a removed node stays alive and serves nothing, also after a restart", async () => {
  const waits = async (times: number): Promise<void> => {
    await until("it is idle", () => n3.output.split("stays idle").length > times);
    const statuses = await Promise.all(["/livez", "/readyz", "/v1/kv/a"].map((path) => statusOf(n3, path)));
    expect(statuses).toEqual([200, 503, 503]);
    n3.signal("SIGTERM");
    expect(await n3.exited()).toBe(0);
  };
  await succeed(n1, "nodes remove n3");
  await waits(1);
  n3.start();
  await waits(2);
});

test("otherwise it exits with 8", async () => {
  n3.env = {};
  n3.start();
  expect(await n3.exited()).toBe(8);
});

test("a node that joins later has no secret among its arguments, and does not miss the removed founder", async () => {
  n4 = await newMachine(cluster, "n4");
  await join(n1, n4);
  await n4.ready();
  expect(n4.args.join(" ")).not.toContain("ci1_");
  expect(await watchedBy(n4)).toEqual(["n1", "n2"]);
  await n2.kill();
  n2.start();
  await n2.ready();
  await until("n2 knows n4", async () => (await watchedBy(n2)).includes("n4"));
  expect(await watchedBy(n2)).toEqual(["n1", "n4"]);
});

test("doctor warns of a group that survives no failure, and of nothing else once its remedy is applied", async () => {
  await succeed(n1, "groups set main --acceptors n1");
  await until("all are connected", async () => (await carillon(n1, "status --quiet")).code === 0);
  const fragile = (await alarms()).find(({ what }) => what === "group main")!;
  expect(fragile.text).toStartWith("has one acceptor, n1, among 3 nodes");
  await succeed(n1, fragile.remedy!.replace("carillon ", ""));
  await until("no alarm is left", async () => (await alarms()).length === 0);
});

test("an invitation and a drain are one warning each, and --join still takes the invitation", async () => {
  const n5 = await newMachine(cluster, "n5");
  const printed = await succeed(n1, `nodes invite n5 --link 127.0.0.1:${n5.linkPort} --http ${n5.url}`);
  await succeed(n1, "nodes drain n2");
  await until("these are all alarms", async () => {
    const found = (await alarms()).map(({ level, what }) => `${level} ${what}`);
    return found.join() === "warning node n5,warning node n2";
  });
  expect(await watchedBy(n1)).toEqual(["n2", "n4"]);
  paste(`carillon start --node.data ./n5 --join ${printedStart(printed).env["CARILLON_INVITATION"]}`, n5);
  await n5.ready();
  expect(await watchedBy(n1)).toEqual(["n2", "n4", "n5"]);
});
