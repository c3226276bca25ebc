/** A restore adds spanning groups together with the groups that they span. */
import { expect, test } from "bun:test";
import { parseTopology, type TopologyInput } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

async function start(input: Omit<TopologyInput, "nodes"> = {}): Promise<Cluster> {
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes, ...input })), { durability: "sync" });
  await cluster.settled();
  return cluster;
}

slow.test("a restored spanning group orders appends, also for a node that was down, and after restarts", async () => {
  const acceptors = ["n1", "n2"];
  const groups = [
    { name: "eu", acceptors, keys: [{ to: "m" }] },
    { name: "us", acceptors, keys: [{ from: "m" }] },
    { name: "world", acceptors, spans: ["eu", "us"], leadMs: 5 },
  ];
  await using source = await start({ groups });
  await source.at(1).kv.put("k", "1");
  for (const group of ["eu", "us"]) await source.at(1).log(group).create({ group });
  await source.at(1).append(["eu", "us"], ["saved"]);
  const input = Buffer.concat(await Array.fromAsync(source.node(1).admin.backup()));

  await using target = await start();
  await target.at(1).logs();
  target.kill("n3");
  const { code, stderr } = await target.carillon(1, ["backup", "restore", "-"], { input });
  expect([code, stderr]).toEqual([0, expect.not.stringContaining("differs")]);
  expect((await target.node(1).admin.config()).groups).toMatchObject([{ name: "main", keys: [] }, ...groups]);
  await target.at(2).append(["eu", "us"], ["new"]);
  await target.open("n3");
  await target.restart(acceptors);
  await target.ready();
  await target.at(3).append(["eu", "us"], ["later"]);
  for (const [node, log] of [[1, "eu"], [2, "us"], [3, "eu"], [3, "us"]] as const) {
    const { records } = await target.at(node).log(log).read({ from: 0 });
    expect(records.map((record) => record.text())).toEqual(["saved", "new", "later"]);
  }
  expect(await target.node(3).admin.check()).toMatchObject({ findings: [], unchecked: [] });
});

test("only a new, ordinary group can be spanned, and a repetition changes nothing", async () => {
  await using cluster = await start();
  await cluster.at(1).logs();
  const client = await cluster.client(1);
  const { admin } = client;
  const malformed = new Request("http://node/v1/groups", {
    method: "PUT",
    body: '{"groups":[{"name":"x"}]}',
  });
  expect((await client.fetch(malformed)).status).toBe(400);
  const side = { name: "side", acceptors: ["n1"], learners: ["n1"] };
  const world = { name: "world", acceptors: ["n2"], spans: ["side"] };
  for (
    const [change, why] of [
      [{ spans: ["side", "main"] }, "it already exists"],
      [{ spans: ["world"] }, "it spans others"],
      [{ learners: ["n2"] }, "none of its learners"],
      [{ leadMs: -1 }, "from 0 to 1000"],
    ] as const
  ) {
    expect((await failure(admin.addGroups([side, { ...world, ...change }]))).message).toContain(why);
  }
  const { version } = await admin.addGroups([side, world]);
  expect(await admin.addGroups([side, world])).toMatchObject({ version });
});
