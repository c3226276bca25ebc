/** The commands that set and show shards, spares, hosts and zones. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { balanceOf, placementColumns, showShards } from "../../../edge/cli/cluster/shards.ts";
import type { Call } from "../../../edge/cli/command.ts";
import { loadAsNode } from "../../../edge/cli/deploy/cluster.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import type { RegionalTopology } from "../../../edge/cluster/document/policy.ts";
import { Cluster } from "../../harness/cluster.ts";
import { settled } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { nodesIn } from "../cluster/regional.ts";
import { sharded } from "./sharded.ts";

onVirtualTime();

test("a region gets shards by flags, which listings and the exported file then show", async () => {
  const topology = parseCluster({ nodes: nodesIn({ fra: 7 }), regions: [{ name: "fra" }] });
  await using cluster = await Cluster.start(withMeta(topology));
  await Promise.all(cluster.names.map((name) => settled(cluster, name)));
  const run = async (command: string) => {
    const ended = await cluster.carillon("fra-1", command.split(" "));
    expect(ended.code, `${command}: ${ended.stderr}`).toBe(0);
    return ended;
  };
  const columns = async (command: string): Promise<number[]> =>
    (await run(command)).stdout.trimEnd().split("\n").map((line) => line.split("\t").length);
  const before = [await columns("regions ls"), await columns("nodes ls")];

  const flags = "--shards auto --spares 1 --together a/*/ --together b/*/ --replace-after 90s --balance off";
  expect((await run(`regions set fra ${flags}`)).stdout).toMatch(
    /; it has 2 shards and 1 spare \(fra-\d\)\n$/,
  );
  expect([await columns("regions ls"), await columns("nodes ls")]).toEqual(before);
  expect((await run("regions ls")).stderr).toContain("carillon regions set fra --balance on");

  await run("keys move fra.2 --prefix a/1/");
  expect((await run("keys move fra --prefix a/")).stdout).toBe("The keys now belong to region fra\n");
  expect((await run("keys ls --group fra.2")).stdout).toBe("a/1/\ta/10\tfra.2\n");
  const exported = loadAsNode({
    path: "carillon.toml",
    text: (await run("config export")).stdout.replaceAll(/^key.*\n/gm, ""),
  });
  expect([exported.topology.groups, exported.topology.regions]).toMatchObject([undefined, [
    {
      shards: "auto",
      spares: 1,
      together: ["a/*/", "b/*/"],
      replaceAfter: "90s",
      balance: false,
      prefixes: [""],
    },
  ]]);
  await run("keys move fra.1 --prefix a/1/");

  const pins = () =>
    (cluster.node("fra-1").components.topology as RegionalTopology).regions![0]!.pinned?.map(({ from }) =>
      from
    );
  expect(pins()).toEqual(["a/1/"]);
  await run("keys move fra.2 --prefix a/1/ --no-pin");
  await run("log move fra.2 --prefix a/2/ --no-pin");
  await run("keys move fra --prefix a/ --no-pin");
  expect([pins() ?? [], (await run("keys ls --group fra.2")).stdout]).toEqual([[], "a/1/\ta/10\tfra.2\n"]);
  expect((await run("place a/3/ fra.2")).stderr).toEndWith("carillon keys move fra.2 --prefix a/3/\n");
  expect((await run("place a/1/ fra.2")).stderr + (await run("place a/1/ fra")).stderr).toBe("");
  expect((await run("regions set fra --shards 5 --dry-run")).stderr).toContain("cannot have 5 shards");
  expect((await cluster.carillon("fra-1", ["regions", "set", "Fra", "--balance", "on"])).stderr)
    .toContain('did you mean "fra"?');

  const { stdout } = await run(
    "regions set fra --shards 1 --spares 0 --together none --replace-after default --balance on",
  );
  expect(stdout).toContain("it has 1 shard and 4 spares");
  expect(JSON.parse((await run("regions ls --json")).stdout)[0].policy)
    .toEqual({ group: "fra", survive: "node", replicas: "home", shards: 1, state: "active" });
  expect((await run("nodes invite x y --region fra --zone z1 --host m1,m2")).stdout.match(/--node\.zone .*/g))
    .toEqual(["--node.zone z1 --node.host m1", "--node.zone z1 --node.host m2"]);
});

test("a terminal gets only the columns that some node has", () => {
  const config = sharded({ fra: 7 });
  const nodes = config.nodes.map((node) => node.name === "fra-4" ? { ...node, host: "m1" } : node);
  const table = placementColumns({ ...config, nodes }, () => true).map(([heading, cellOf]) =>
    `${heading} ${nodes.map(cellOf).join()}`
  );
  expect(table).toEqual(["SHARD fra,fra,fra,fra.2,fra.2,fra.2,spare", "HOST ,,,m1,,,"]);
  expect(placementColumns(sharded({ fra: 3 }, { shards: "off" }), () => true)).toEqual([]);
  expect(placementColumns(config, () => false)[0]![1](nodes[6]!)).toBe("none (unreachable)");
});

slow.test("a node that has died and was replaced is no spare until it returns", async () => {
  const regions = [{ name: "fra", shards: "auto", replaceAfter: "8s" } as const];
  const topology = withMeta(parseCluster({ nodes: nodesIn({ fra: 4 }), regions }));
  await using cluster = await Cluster.start(topology, { durability: "sync" });
  await cluster.sleep(8_000);
  const listed = async () => (await cluster.carillon("fra-1", ["regions", "ls"])).stderr;
  expect(await listed()).toStartWith("fra has 1 shard and 1 spare (fra-4). ");
  await cluster.kill("fra-3");
  await cluster.sleep(20_000);
  const text = "has 1 shard, no spare, and 1 unreachable node (fra-3) without a shard";
  expect(await listed()).toStartWith(`fra ${text}. `);
  expect((await cluster.carillon("fra-1", "regions set fra --replace-after 9s".split(" "))).stdout)
    .toEndWith(`it ${text}\n`);
  await cluster.open("fra-3");
  await cluster.sleep(5_000);
  expect(await listed()).toStartWith("fra has 1 shard and 1 spare (fra-3). ");
});

test("--balance off is not offered during a removal, which it does not stop", async () => {
  const config = sharded({ fra: 6 });
  const isOffered = async (policy: object): Promise<boolean> => {
    const notes: string[] = [];
    const regions = config.regions!.map((one) => ({ ...one, policy: { ...one.policy!, ...policy } }));
    const call = { output: { note: (text: string) => notes.push(text) } } as unknown as Call;
    const report = { region: "fra", state: "waiting", description: "", shards: [] } as const;
    await showShards(call, { ...config, regions }, [report], () => true);
    return notes.join().includes("--balance off");
  };
  const policies = [{}, { spares: 1 }, { emptying: "fra.2" }, { shards: 1 }, { state: "leaving" }];
  expect(await Promise.all(policies.map(isOffered))).toEqual([true, true, false, false, false]);
});

test.each(["not-found", "forbidden", "timeout"] as const)(
  "listings do without the balancer after %s",
  async (code) => {
    const call = { duration: () => undefined } as unknown as Call;
    const admin = { balance: () => Promise.reject(new CarillonError(code, "Cannot tell")) };
    expect(await balanceOf(call, admin, sharded({ fra: 6 }))).toEqual([]);
  },
);
