/** Nodes restart without their data, and an operator runs the commands that the program prints. */
import { expect, test } from "bun:test";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { carillon, put, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { until } from "../../harness/until.ts";

type Three = [RealNode, RealNode, RealNode];

const regions = ["fra", "iad", "sin"];
const groups = regions.map((name) => `[regions.${name}]`);

async function wipe(node: RealNode): Promise<void> {
  await node.kill();
  for (const name of readdirSync(node.directory)) {
    const path = join(node.directory, name);
    if (path !== node.keyFile && path !== node.config) rmSync(path, { recursive: true });
  }
}

/** The status of a read, once the node listens. */
function read(node: RealNode, key: string, consistency = "linearizable"): Promise<number> {
  const url = `${node.url}/v1/kv/${key}?consistency=${consistency}&timeout=500ms`;
  return until(`${node.name} responds`, () => fetch(url).then(({ status }) => status, () => undefined));
}

/** Runs the command that `recover` prints, which must have these flags. */
async function recover(node: RealNode, flags: string): Promise<void> {
  const command = `recover ${flags} --url ${node.url}`;
  await until(
    command,
    async () => (await carillon(node, "recover")).stderr.includes(`  carillon ${command}`),
  );
  await succeed(node, command);
}

test("the groups of a wiped region wait until they are given up, and then continue there", async () => {
  await using cluster = await RealCluster.start({ regions, groups });
  const [fra, iad, sin] = cluster.nodes as Three;
  await put(fra, "sin/old", "old");
  await succeed(fra, "groups add late --acceptors n3 --learners n3");
  // This waits until the group has begun. Before that, it would be replaced instead of given up.
  await succeed(fra, "log create early --group late");
  await wipe(sin);
  sin.start();
  await until(
    "errors name the remedy",
    async () => (await carillon(fra, "kv get sin/old")).stderr.includes("the data of n3 is lost"),
  );
  expect(await read(sin, "sin/old", "local")).toBe(503);
  expect(readdirSync(sin.directory)).toContainEqual(expect.stringMatching(/^unconfirmed-\d+$/));
  expect((await carillon(fra, "doctor")).stdout).toContain("run: carillon recover");
  expect((await carillon(fra, "recover --lose n3")).stderr).toContain("no other node has a copy");
  await recover(fra, "--lose n3 --give-up sin,late");
  await put(sin, "sin/new", "new");
  expect((await carillon(fra, "recover --lose n3 --give-up sin")).stderr).toContain("Nothing was changed");

  // The new disk needs no other region to restart.
  for (const node of [fra, iad, sin]) await node.kill();
  sin.start();
  await until("sin serves alone", async () => await read(sin, "sin/new") === 200);
  expect(await read(sin, "sin/old", "local")).toBe(404);
}, 180_000);

test("a wiped node that is up but has not connected yet is not removed", async () => {
  await using cluster = await RealCluster.start({ regions, groups, link: "h2" });
  const [fra, , sin] = cluster.nodes as Three;
  await put(fra, "sin/old", "old");
  await wipe(sin);
  await until("it is missed", async () => (await carillon(fra, "recover")).stderr.includes("--lose n3"));
  // It has no driver in common with the others.
  sin.args = [...sin.args, "--link.driver", "udp"];
  sin.start();
  await read(sin, "sin/old");
  expect((await carillon(fra, "recover --lose n3 --give-up sin")).stderr).toContain(
    "n3 is up with an empty disk",
  );
  expect((await carillon(fra, "nodes ls")).stdout).toContain("n3");
}, 180_000);

test("two wiped acceptors of three count as lost, and vote again after the recovery", async () => {
  await using cluster = await RealCluster.start();
  const [one, two, three] = cluster.nodes as Three;
  await put(three, "old", "old");
  for (const node of [one, two]) await wipe(node);
  await until("the group stops", async () => await read(three, "old") === 503);
  for (const node of [one, two]) node.start();
  await until(
    "the loss is known",
    async () => (await carillon(one, "recover")).stderr.includes("n1, n2 restarted"),
  );
  expect((await carillon(one, "recover --lose n3")).stderr).toContain("n3 is reachable");
  await recover(one, "--lose n1,n2");
  await until("all vote", async () => (await carillon(one, "doctor")).code === 0);
  await three.kill();
  await until("the two serve", async () => await read(one, "old") === 200);
}, 180_000);

test("a cluster's only acceptor does not begin it again, but is recovered from a replica", async () => {
  await using cluster = await RealCluster.start({
    nodes: 2,
    groups: ["[groups.main]", 'acceptors = ["n1"]', 'keys = [{ from = "" }]'],
  });
  const [one, two] = cluster.nodes as Three;
  await put(two, "old", "old");
  await wipe(one);
  two.signal("SIGSTOP");
  one.start();
  expect(await read(one, "old")).toBeGreaterThan(500);
  two.signal("SIGCONT");
  await until(
    "the loss is known",
    async () => (await carillon(two, "recover")).stderr.includes("n1 restarted"),
  );
  await recover(two, "--lose n1");
  await until("n1 serves", async () => await read(one, "old") === 200);
}, 180_000);

test("a node without a disk learns its roles before it serves", async () => {
  await using cluster = await RealCluster.start({ regions, groups, durability: "memory" });
  const [fra, iad, sin] = cluster.nodes as Three;
  await succeed(fra, "regions set sin --survive region");
  await put(fra, "sin/old", "old");
  await sin.kill();
  for (const node of [fra, iad]) node.signal("SIGSTOP");
  sin.start();
  expect(await read(sin, "sin/old")).toBeGreaterThan(500);
  for (const node of [fra, iad]) node.signal("SIGCONT");
  await until("sin has caught up", async () => await read(sin, "sin/old") === 200);

  // Their own groups restart empty, although the configuration group has lost its quorum.
  for (const node of [fra, iad]) await node.kill();
  await until("the group stops", async () => await read(sin, "sin/old") === 503);
  for (const node of [fra, iad]) node.start();
  await until("iad serves", async () => await read(iad, "iad/none") === 404);
}, 180_000);

test("a wiped node is not ready while it cannot verify stored tokens", async () => {
  await using cluster = await RealCluster.start({ regions, groups });
  const [fra, iad, sin] = cluster.nodes as Three;
  // After this change, fra has the earlier entry of sin's first journal too.
  await succeed(fra, "groups add late --acceptors n1 --learners n1");
  await iad.kill();
  await wipe(sin);
  sin.env = { CARILLON_LISTEN_TOKEN: "root" };
  sin.start();
  const reasons = (): Promise<string> =>
    fetch(`${sin.url}/readyz`, { headers: { authorization: "Bearer root" } }).then((one) => one.text());
  await until("it says so", async () => (await reasons().catch(() => "")).includes("stored tokens"));
  iad.start();
  await until("it has the credentials", async () => !(await reasons()).includes("stored tokens"));
}, 120_000);
