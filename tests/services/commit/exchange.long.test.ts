/** Who sends commit votes, and which way they take: regions of three nodes, each with its own group, in virtual time. */
import { expect, spyOn, test } from "bun:test";
import { HostOrderer } from "../../../edge/node/host/orderer.ts";
import { parkingService } from "../../../services/machines/command.ts";
import { arbiters, withArbiters } from "../../harness/arbiter.ts";
import { Cluster } from "../../harness/cluster.ts";
import { farMs, nodesOf, prefixOf, regionalTopology, regionOf } from "../../harness/virtual_regions.ts";

const keys = [0, 1].map((region) => `${prefixOf(region)}n`);
const entry = nodesOf(2)[0]!;

const transfer = (cluster: Cluster) => cluster.at(entry).txn().sum(keys[0]!, -1).sum(keys[1]!, 1).commit();

/** After one transfer. */
async function start(topology = regionalTopology(3)): Promise<Cluster> {
  const delayMs = (a: number, b: number): number => regionOf(a) === regionOf(b) ? 0.25 : farMs;
  const cluster = await Cluster.start(topology, { delayMs });
  await cluster.sleep(5_000);
  await transfer(cluster);
  await cluster.sleep(1_000);
  return cluster;
}

function balances(cluster: Cluster): Promise<string[]> {
  return Promise.all(
    keys.map(async (key, region) => (await cluster.at(nodesOf(region)[2]!).kv.get(key))!.text()),
  );
}

test("only the delegates exchange votes and log decisions, once for each command and step", async () => {
  await using cluster = await start();
  using tell = spyOn(HostOrderer.prototype, "tell");
  using propose = spyOn(HostOrderer.prototype, "propose");
  await transfer(cluster);
  await cluster.sleep(2_000);
  const aboutVotes = tell.mock.calls.filter(([nodes, bytes]) => nodes.length > 0 && bytes[0] !== 20);
  expect(aboutVotes.map(([nodes, bytes]) => `${bytes[0]} to ${nodes}`).sort()).toEqual([
    "26 to 1",
    "26 to 1",
    "26 to 4",
    "26 to 4",
  ]);
  expect(propose.mock.calls.filter(([, bytes]) => bytes[0] === parkingService)).toHaveLength(4);
});

test("other replicas step in for a coordinator that stays silent", async () => {
  await using cluster = await start();
  const { tell, propose } = HostOrderer.prototype;
  using _votes = spyOn(HostOrderer.prototype, "tell").mockImplementation(
    function (this: HostOrderer, nodes, bytes) {
      if (bytes[0] === 20 || this.coordinatorOf(1) !== this.self) tell.call(this, nodes, bytes);
    },
  );
  using _decisions = spyOn(HostOrderer.prototype, "propose").mockImplementation(
    function (this: HostOrderer, ...args) {
      if (this.coordinatorOf(1) !== this.self) propose.apply(this, args);
    },
  );
  await transfer(cluster);
  expect(await balances(cluster)).toEqual(["-2", "2"]);
});

test.each([false, true])(
  "groups that are cut from each other decide through a third region (the entry node dies: %p)",
  async (dies) => {
    await using cluster = await start(withArbiters(regionalTopology(3)));
    cluster.kill(...arbiters);
    await cluster.sleep(2_000);
    cluster.cut(nodesOf(0), nodesOf(1));
    const sent = transfer(cluster);
    // By then both groups have voted, and neither has looked for a detour.
    await (dies ? cluster.sleep(4 * farMs) : sent);
    if (dies) cluster.kill(entry);
    await cluster.sleep(dies ? 2_000 : 0);
    expect(await balances(cluster)).toEqual(["-2", "2"]);
  },
);

test("later votes take the detour at once", async () => {
  await using cluster = await start();
  cluster.cut(nodesOf(0), nodesOf(1));
  await transfer(cluster);
  await cluster.sleep(2_000);
  expect(await cluster.time(() => transfer(cluster).then(() => balances(cluster)))).toBeLessThan(5.6 * farMs);
});

test("a queue of commands does not take one message between the regions each", async () => {
  await using cluster = await start();
  const groups = regionalTopology(3).groups.slice(0, 2).map(({ name }) => name);
  const logs = groups.map((group) => `${group}/l`);
  for (const [region, group] of groups.entries()) {
    await cluster.at(nodesOf(region)[0]!).log(logs[region]!).create({ group });
  }
  const calls = {
    message: () => cluster.at(entry).multicast(groups, ""),
    append: () => cluster.at(entry).append(logs, ["x"]),
    transfer: () => transfer(cluster),
  };
  for (const [name, call] of Object.entries(calls)) {
    await call();
    const ms = await cluster.time(() =>
      Promise.all(Array.from({ length: 20 }, (): Promise<unknown> => call()))
    );
    expect(ms, name).toBeLessThan(5 * farMs);
  }
});
