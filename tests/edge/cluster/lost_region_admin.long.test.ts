/** A cluster that was grown by invitations is administered while its first region is away. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import type { ClusterStatus } from "../../../services/api.ts";
import { carillon, clusterConfig, join, newMachine, ownCopy, put, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { until } from "../../harness/until.ts";

let cluster: RealCluster;
let first: RealNode[], iad: RealNode, sin: RealNode;
/** The acceptor of the configuration group in the first region. */
let voter: string;

const status = async (node: RealNode): Promise<ClusterStatus> =>
  await (await fetch(`${node.url}/v1/cluster`)).json() as ClusterStatus;

beforeAll(async () => {
  cluster = await RealCluster.start();
  first = [...cluster.nodes];
  [iad, sin] = [await newMachine(cluster, "iad"), await newMachine(cluster, "sin")];
  for (const node of [iad, sin]) {
    await join(first[0]!, node, { region: node.name });
    await node.ready();
  }
}, 120_000);
afterAll(() => cluster[Symbol.asyncDispose]());

test("the configuration group has a vote in each region, and is shown apart from the others", async () => {
  // A node that seems to be down during a join loses its vote to a neighbour.
  [, voter = ""] = await until(
    "it has spread",
    async () => /^(n\d),iad,sin$/.exec((await status(iad)).configurationGroup!.acceptors.join()),
  );
  expect((await clusterConfig(iad)).configurationGroup).toMatchObject({
    name: "+cluster",
    acceptors: [voter, "iad", "sin"],
  });
  for (const { groups } of [await status(iad), await clusterConfig(iad)]) expect(groups).toHaveLength(1);
  expect((await carillon(iad, "groups ls")).stderr).toContain(`+cluster has the acceptors ${voter} iad sin`);
  expect((await carillon(iad, "status")).stdout).toMatch(
    /^\+cluster\tstar\tn\d iad sin\t.*\(configuration\)$/m,
  );
}, 60_000);

test("a move to the lost region blocks no other change, and is cancelled", async () => {
  await succeed(iad, "groups add us --acceptors iad");
  await put(iad, "a/1", "kept");
  await put(iad, "b/1", "other");
  await succeed(iad, "keys move us");
  await Promise.all(first.map((node) => node.kill()));
  await until("iad and sin go on", async () => {
    const { configurationGroup, groups } = await status(iad);
    return ["iad", "sin"].includes(configurationGroup!.coordinator!) && groups[0]!.coordinator === null;
  });
  expect((await fetch(`${iad.url}/v1/groups/main/keys?from=a/&to=a0`, { method: "PUT" })).status).toBe(200);
  await succeed(iad, "groups add asia --acceptors sin");
  await succeed(iad, "keys move asia --from b/ --before b0");
  await put(sin, "a/2", "meanwhile");
  const doctor = (await carillon(iad, "doctor")).stdout;
  expect(doctor).toContain("survives the loss of any region");
  const [, remedy] = /waits for group main, which has no quorum.*\tcarillon (.*)/.exec(doctor)!;
  expect(await succeed(sin, remedy!)).toContain(
    "stay in group us; the cleanup follows when group main has a quorum",
  );
  await succeed(sin, "keys move asia --from a/ --before a0");
  expect(await clusterConfig(sin)).toMatchObject({
    pending: [],
    moves: [{ state: "cancelled", blockedBy: ["main"] }],
  });
}, 120_000);

test(
  "without a quorum of the configuration group, the error names it and its missing acceptors",
  async () => {
    await sin.kill();
    const { code, stderr } = await carillon(iad, "nodes drain iad");
    expect([code, stderr]).toEqual([
      5,
      expect.stringContaining(
        `the configuration group +cluster has no quorum, because ${voter}, sin cannot be reached. Nothing was changed`,
      ),
    ]);
    expect((await carillon(iad, "doctor")).stdout).toContain("the configuration group has no quorum");
  },
  60_000,
);

test("the region cleans up when it returns, and the keys can move there after all", async () => {
  for (const node of [...first, sin]) node.start();
  await cluster.ready();
  await until("the cleanup is done", async () => (await clusterConfig(iad)).moves!.length === 0, 40_000);
  await succeed(iad, "keys move main --from a/ --before a0");
  const values = () => Promise.all(["a/1", "a/2", "b/1"].map((key) => ownCopy(first[1]!, key)));
  await until("n2 has all values", async () => (await values()).join() === "kept,meanwhile,other");
}, 120_000);
