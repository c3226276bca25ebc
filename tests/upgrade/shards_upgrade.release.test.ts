/** Shards and hosts wait for the end of the upgrade from 0.2.0. */
import { expect } from "bun:test";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import {
  carillon,
  clusterConfig,
  comparableConfig,
  join,
  newMachine,
  ownCopy,
  put,
  succeed,
} from "../harness/operator.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { reachesLevel, restart } from "./kit.ts";

needsRelease("a419f3e2")(
  "shards are refused until the upgrade ends, and then repair with an invited host",
  async () => {
    await using older = await OlderRelease.of("a419f3e2");
    await using cluster = await RealCluster.start({
      command: older.command,
      regions: ["fra", "fra", "fra"],
      groups: ["[regions.fra]"],
    });
    const [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    const upgrade = (node: RealNode) => {
      node.env = { CARILLON_NODE_HOST: `${node.name}.example` };
      return restart([node]);
    };
    const hosts = async () => (await clusterConfig(n1)).nodes.map(({ host }) => host ?? "-").join(" ");
    for (const node of cluster.nodes) await reachesLevel(node, 3);
    await put(n1, "fra/key", "kept");
    await upgrade(n1);
    await until(
      "n1 has reached both others",
      async () => (await carillon(n1, "status --quiet")).code === 0,
    );
    await succeed(n1, "regions set fra --replicas all");
    const before = await comparableConfig(n1);

    const [atNew, atOld] = [
      await carillon(n1, "regions set fra --shards auto"),
      await carillon(n2, "regions set fra --shards auto"),
    ];
    expect(atNew.stderr).toContain("need all nodes to run 0.3.0");
    expect([atNew.code === 0, atOld.code === 0], atOld.stdout + atOld.stderr).toEqual([false, false]);
    expect(atOld.stderr).toContain('Cannot use query parameter "shards"');
    expect([await hosts(), (await comparableConfig(n1)).regions]).toEqual(["- - -", before.regions]);

    for (const node of [n2, n3]) await upgrade(node);
    await until("the hosts are announced", async () => await hosts() === "n1.example n2.example n3.example");
    await succeed(n1, "regions set fra --shards auto --replace-after 2s");
    const spares = [await newMachine(cluster, "n4"), await newMachine(cluster, "n5")];
    for (const [node, host] of [[spares[0]!, "n1.example"], [spares[1]!, "n5.example"]] as const) {
      // The printed command replaces the node's variables.
      process.env["CARILLON_NODE_HOST"] = host;
      await join(n1, node, { region: "fra" }).finally(() => delete process.env["CARILLON_NODE_HOST"]);
      await until(`${node.name} has joined`, async () => (await hosts()).endsWith(host), 60_000);
    }
    await n3.kill();
    await until(
      "the spare on a host of its own has taken over",
      async () =>
        (await clusterConfig(n1)).groups[0]!.acceptors.includes("n5") &&
        await ownCopy(spares[1]!, "fra/key") === "kept",
      60_000,
    );
  },
  300_000,
);
