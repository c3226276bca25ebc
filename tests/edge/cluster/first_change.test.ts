/** A cluster that runs from its file can be changed while a node is dead, and in its first moments. */
import { expect, spyOn, test } from "bun:test";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { ConfigFile } from "../../../edge/cluster/store/config_file.ts";
import { parseInvitation } from "../../../edge/cluster/document/invitation.ts";
import { join } from "../../../edge/node/membership/join.ts";
import { runtime } from "#runtime";
import { baseLevel, currentLevel } from "../../../services/call/levels/command_levels.ts";
import { Upgraded } from "../../../services/call/levels/upgraded.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { freePorts } from "../../harness/ports.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { nodesIn } from "./regional.ts";

function start(policy?: object, nodes = 3): Promise<Cluster> {
  const topology = withMeta(
    parseCluster({ nodes: nodesIn({ fra: nodes }), ...policy && { regions: [{ name: "fra", ...policy }] } }),
  );
  return Cluster.start(topology, { delayMs: () => 1, durability: "sync" });
}

/** Node 3 dies at this command level, and no process that has heard from it is left. */
async function withDeadNode(level: number, policy?: object): Promise<Cluster> {
  const stall = spyOn(Upgraded.prototype, "start").mockReturnValue();
  const cluster = await start(policy);
  await cluster.ready();
  await cluster.node(1).kv.put("k", "kept");
  if (level === currentLevel) await cluster.at(1).cluster!.put("commands/7", "");
  await cluster.sleep(1_000);
  cluster.kill(1, 2, 3);
  stall.mockRestore();
  await cluster.open(1, 2);
  await cluster.ready(1, 2);
  await cluster.sleep(1_000);
  expect(cluster.at(1).commandLevel()).toBe(level as never);
  return cluster;
}

slow.test.each([baseLevel, currentLevel])(
  "a machine that has died at command level %d is replaced",
  async (level) => {
    await using cluster = await withDeadNode(level);
    const [port] = await freePorts(1);
    const { invitation } = await cluster.node(1).admin.inviteNode("new", {
      region: "fra",
      link: `127.0.0.1:${port}`,
    });
    await using successor = await join(
      { data: `${cluster.directory(3)}-new`, onNotice() {} },
      parseInvitation(invitation!),
      runtime,
    );
    expect(await cluster.carillon(1, ["nodes", "replace", "fra-3", "--by", "new"])).toMatchObject({
      code: 0,
    });
    expect(cluster.control(1).config().nodes.map(({ name }) => name)).toEqual(["fra-1", "fra-2", "new"]);
    await until("the level rises", () => cluster.at(2).commandLevel() === currentLevel);
    cluster.kill(1);
    await cluster.sleep(5_000);
    expect((await successor.kv.get("k"))?.text()).toBe("kept");
    await successor.admin.drainNode("fra-1");
  },
);

slow.test("a new group on a node that has yet to start can be asked for again", async () => {
  const groups = [{ name: "main", acceptors: ["fra-1", "fra-2"], keys: [{}] }];
  await using cluster = await Cluster.start(withMeta(parseCluster({ nodes: nodesIn({ fra: 3 }), groups })), {
    delayMs: () => 1,
  });
  cluster.kill(3);
  await cluster.ready(1, 2);
  expect(await failure(cluster.node(1).admin.addGroup("side", { acceptors: ["fra-3"] }))).toMatchObject({
    code: "joining",
    retryable: true,
  });
});

test("a change in the first moments needs no recorded level", async () => {
  using _late = spyOn(Upgraded.prototype, "start").mockReturnValue();
  await using cluster = await start();
  await cluster.ready();
  const { admin } = cluster.node(1);
  const changes = Promise.all([
    admin.addGroups([{ name: "side", acceptors: cluster.names }]),
    admin.beginRestore("monday"),
  ]);
  expect((await changes)[0].groups).toHaveLength(2);
});

slow.test("a coordinator that cannot save the configuration creates a shard", async () => {
  await using cluster = await start({ shards: 1 }, 6);
  await cluster.settled();
  await cluster.sleep(6_000);
  using _full = spyOn(ConfigFile.prototype, "save").mockImplementation(() =>
    Promise.reject(new Error("EIO"))
  );
  await cluster.node(1).admin.setRegion("fra", { shards: 2 });
  await until("the shard exists", () => cluster.control(1).config().groups.length === 2);
});

slow.test("a command warns if it takes out a healthy node instead of the dead one", async () => {
  await using cluster = await withDeadNode(currentLevel);
  const warns = async (command: string) =>
    (await cluster.carillon(1, `nodes ${command} --dry-run`.split(" "))).stderr.includes(
      "is up, but fra-3 cannot be reached",
    );
  for (const slip of ["remove fra-1", "remove fra-2", "replace fra-2 --by fra-3"]) {
    expect(await warns(slip)).toBe(true);
  }
  for (const other of ["remove fra-3", "replace fra-3 --by fra-2", "remove typo"]) {
    expect(await warns(other)).toBe(false);
  }
});
