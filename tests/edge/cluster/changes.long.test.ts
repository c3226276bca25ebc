/** A cluster of real processes that changes while it runs, by the commands that an operator would paste. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import {
  allServe,
  carillon,
  clusterConfig,
  comparableConfig,
  join,
  newMachine,
  ownCopy,
  paste,
  put,
  states,
  succeed,
  voters,
} from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { until } from "../../harness/until.ts";

const keys = Array.from({ length: 50 }, (_, index) => `before/${index}`);
let cluster: RealCluster;
let n1: RealNode, n2: RealNode, n3: RealNode, n4: RealNode, n5: RealNode;

beforeAll(async () => {
  cluster = await RealCluster.start();
  [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

test("an invited machine joins with the printed command alone, and has all data", async () => {
  for (const key of keys) await put(n1, key, `value of ${key}`);
  n4 = await newMachine(cluster, "n4");
  await join(n2, n4);
  await n4.ready();
  expect(await states(n4)).toEqual({ n1: "member", n2: "member", n3: "member", n4: "member" });
  await until("n4 has caught up", async () => await ownCopy(n4, keys.at(-1)!) !== null);
  expect(await Promise.all(keys.map((key) => ownCopy(n4, key)))).toEqual(
    keys.map((key) => `value of ${key}`),
  );
  expect(await voters(cluster)).toBe("n1,n2,n3");
  await allServe(cluster, "joined");
}, 60_000);

test("an invitation that a newer one has replaced is refused with the way to get another", async () => {
  const late = await newMachine(cluster, "late");
  const invite = `nodes invite late --link 127.0.0.1:${late.linkPort} --http ${late.url}`;
  const [first, second] = [await succeed(n1, invite), await succeed(n1, invite)];
  expect(first).not.toBe(second);
  paste(first, late);
  await until("it has ended", () => !late.running);
  expect(late.output).toContain("rejected this invitation");
  await succeed(n1, "nodes remove late");
}, 60_000);

test("votes move to it, and the node that had them leaves and exits with a message", async () => {
  expect(await succeed(n1, "groups set main --acceptors n1,n2,n4")).toBe("Updated group main\n");
  expect(await voters(cluster)).toBe("n1,n2,n4");
  expect(await succeed(n1, "nodes remove n3")).toBe("Removed node n3\n");
  await until("n3 has ended", () => !n3.running);
  expect(n3.output).toContain(`the cluster has removed it`);
  expect(await states(n1)).toEqual({ n1: "member", n2: "member", n4: "member" });
  await allServe(cluster, "moved");
}, 60_000);

test("a node that was killed is replaced by a new machine, and the votes count", async () => {
  await n2.kill();
  n5 = await newMachine(cluster, "n5");
  await join(n4, n5);
  await n5.ready();
  expect(await succeed(n4, "nodes replace n2 --by n5")).toBe("Replaced node n2 with n5\n");
  expect(await voters(cluster)).toBe("n1,n5,n4");
  // Without n1, only the two newcomers are left to make a majority.
  await n1.kill();
  await until("the newcomers acknowledge", () => put(n5, "newcomers", "alone").then(() => true, () => false));
  n1.start();
  await n1.ready();
  await allServe(cluster, "replaced");
}, 60_000);

test("a drained node coordinates nothing and is not ready, until it is undrained", async () => {
  const coordinator = await cluster.coordinator();
  const other = cluster.nodes.find((node) => node.running && node !== coordinator)!;
  const isReady = async () => (await fetch(`${coordinator.url}/readyz`)).ok;
  await succeed(other, `nodes drain ${coordinator.name}`);
  await until("another coordinates", async () => (await cluster.coordinator()) !== coordinator);
  await until("users are sent elsewhere", async () => !await isReady());
  expect((await states(other))[coordinator.name]).toBe("drained");
  await allServe(cluster, "drained");
  expect(await succeed(other, `nodes drain ${coordinator.name} --undo`)).toBe(
    `Undrained node ${coordinator.name}\n`,
  );
  await until("users may come back", isReady);
}, 60_000);

test("restarted with and without their files, the nodes are the cluster that the commands made", async () => {
  const before = await comparableConfig(n1);
  expect(before.nodes.map(({ name }) => name)).toEqual(["n1", "n4", "n5"]);
  // A node that is killed before it has saved the last change starts with the previous one, until it catches up.
  const hasSaved = ({ directory }: RealNode): boolean =>
    readFileSync(`${directory}/cluster`, "utf8").includes(`"version":${before.version},`);
  await until("all have saved the last change", () => Promise.resolve([n1, n4, n5].every(hasSaved)));
  const after = async () => {
    await Promise.all([n1, n4, n5].map((node) => node.kill()));
    for (const node of [n1, n4, n5]) node.start();
    await Promise.all([n1, n4, n5].map((node) => node.ready()));
    return await Promise.all([n1, n4, n5].map(comparableConfig));
  };
  // The file of n1 still lists the first three nodes, and the invitations are used up.
  expect(await after()).toEqual([before, before, before]);
  for (const node of [n1, n4, n5]) [node.args, node.env] = [["--node.data", node.directory], {}];
  expect(await after()).toEqual([before, before, before]);
  expect(await succeed(n1, `config check --node.data ${n5.directory}`)).toContain('node "n5"');
  // A file without nodes configures only this node, not the cluster.
  writeFileSync(n5.config, `[node]\ndata = ${JSON.stringify(n5.directory)}\n`);
  n5.args = ["--config", n5.config];
  expect(await after()).toEqual([before, before, before]);
  await allServe(cluster, "restarted");
  for (const node of [n1, n4, n5]) {
    await until(
      `${node.name} counts on both peers again`,
      async () => (await clusterConfig(node)).groups[0]!.survival!.nodes === 1,
    );
  }
  expect(await Promise.all(keys.map((key) => ownCopy(n5, key)))).toEqual(
    keys.map((key) => `value of ${key}`),
  );
  expect((await carillon(n1, "doctor")).stdout).not.toContain("n2");
}, 90_000);
