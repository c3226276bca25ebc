/** carillon demo: its layout, its start, and what keeps it from starting. tests/readme runs a larger one. */
import { describe, expect, test } from "bun:test";
import { type DemoLayout, layOut, portsFrom } from "../../../../edge/cli/demo/layout.ts";
import { parse } from "smol-toml";
import { configText } from "../../../../edge/cli/demo/layout.ts";
import { pasteable } from "../../../../edge/cli/demo/screen.ts";
import { parseCluster } from "../../../../edge/cluster/regions/input.ts";
import { checkSafety, loadConfig } from "../../../../edge/config.ts";
import { newNodeKey } from "../../../../mod.ts";
import { freePorts } from "../../../harness/real_cluster.ts";
import { Running, runProgram } from "../../../harness/program.ts";
import { slow } from "../../../harness/slow.ts";

function layout(
  regions: readonly string[],
  nodesPerRegion = 1,
  roundTrips: readonly (readonly [string, number])[] = [],
): DemoLayout {
  return layOut({
    regions,
    nodesPerRegion,
    ports: portsFrom(4100, regions.length, nodesPerRegion),
    roundTrips: new Map(roundTrips),
  });
}

describe("layout", () => {
  test("a group per region at home, and one that votes in three regions", () => {
    const { groups, delays } = layout(["sin", "fra", "iad"], 3);
    expect(groups.map(({ name, acceptors }) => [name, acceptors])).toEqual([
      ["sin", ["sin-1", "sin-2", "sin-3"]],
      ["fra", ["fra-1", "fra-2", "fra-3"]],
      ["iad", ["iad-1", "iad-2", "iad-3"]],
      ["global", ["fra-1", "fra-2", "iad-1", "iad-2", "sin-1"]],
    ]);
    for (const regions of [["fra", "iad"], ["fra", "global", "iad"]]) {
      expect(layout(regions).groups.map(({ name }) => name)).toEqual(regions);
    }
    expect([...delays]).toEqual([["sin-fra", 79], ["sin-iad", 110.5], ["fra-iad", 44]]);
  });

  test("every key belongs to one group: that of its prefix, or else the first region's", () => {
    const { groups } = layout(["iad", "fra", "sin"]);
    const owners = (key: string): string[] =>
      groups.filter(({ keys }) => keys.some(({ from, to }) => from <= key && (to === null || key < to))).map((
        { name },
      ) => name);
    for (
      const [key, owner] of [
        ["fra/a", "fra"],
        ["iad/a", "iad"],
        ["sin/a", "sin"],
        ["global/a", "global"],
        ["a", "iad"],
        ["g", "iad"],
        ["zz", "iad"],
        [
          "fra",
          "iad",
        ],
      ]
    ) {
      expect([key, owners(key!)]).toEqual([key, [owner!]]);
    }
  });

  test("round trips can be changed, all of them or one by one", () => {
    expect([...layout(["fra", "iad"], 1, [["iad-fra", 10]]).delays]).toEqual([["fra-iad", 5]]);
    expect([...layout(["fra", "iad", "sin"], 1, [["all", 0], ["fra-sin", 30]]).delays]).toEqual([[
      "fra-sin",
      15,
    ]]);
  });

  test("ports are neighbours in a region and ten apart between regions", () => {
    expect(portsFrom(4100, 2, 3)).toEqual([
      4100,
      4101,
      4102,
      4110,
      4111,
      4112,
      4105,
      4106,
      4107,
      4115,
      4116,
      4117,
    ]);
  });

  test.each([["all", 9], ["home", 3]] as const)("nodes can start with replicas %s", (replicas, copies) => {
    const plan = { ...layout(["fra", "iad", "sin"], 3), replicas };
    const keys = new Map(plan.nodes.map(({ name }) => [name, newNodeKey().publicKey]));
    for (const node of plan.nodes) {
      const text = configText(plan, node, { data: `/tmp/"odd"/${node.name}`, durability: "sync", keys });
      expect(Object.keys(parse(text))).toContain("global");
      const config = loadConfig({
        file: { path: "demo.toml", text },
        environment: {},
        flags: new Map(),
        hostName: "box",
        readSecret: () => "",
      });
      expect([config.self, config.http.port, config.link!.port, config.data]).toEqual([
        node.name,
        node.httpPort,
        node.linkPort,
        `/tmp/"odd"/${node.name}`,
      ]);
      expect(config.keys.size).toBe(9);
      checkSafety(config, false);
      expect(parseCluster(config.topology).groups.map(({ name, learners }) => [name, learners.length]))
        .toEqual(
          [...["fra", "iad", "sin"].map((name) => [name, copies]), ["global", 9]],
        );
    }
  });

  test("a region alone has one group, and no lines about several", () => {
    const alone = layout(["fra"]);
    expect(alone.groups.map((group) => group.name)).toEqual(["fra"]);
    expect(pasteable(alone).join("\n")).not.toContain("multicast");
  });
});

describe("starting", () => {
  slow.test("the smallest demo stores a key, and stops cleanly", async () => {
    await using demo = await Running.start([
      "demo",
      "--regions",
      "fra",
      "--nodes-per-region",
      "1",
      "--port",
      "0",
    ]);
    const { nodes } = demo.first as { readonly nodes: readonly { readonly httpPort: number }[] };
    const url = `http://127.0.0.1:${nodes[0]!.httpPort}/v1/kv/a`;
    await fetch(url, { method: "PUT", body: "1" });
    expect([await (await fetch(url)).text(), await demo.stop()]).toEqual(["1", 0]);
  });

  test("a variable that is meant for another node is refused before anything starts", async () => {
    const { code, stderr } = await runProgram(["demo"], { env: { CARILLON_NODE_NAME: "fra-2" } });
    expect([code, stderr.split("\n")[0]]).toEqual([
      2,
      '✗ Cannot run "carillon demo": CARILLON_NODE_NAME is set, and would apply to every node; ' +
      "try: env -u CARILLON_NODE_NAME carillon demo",
    ]);
  });

  test("a port in use is reported before anything starts", async () => {
    const [port] = await freePorts(1);
    using taken = Bun.serve({ port: port!, hostname: "127.0.0.1", fetch: () => new Response() });
    const { code, stderr } = await runProgram(["demo", "--port", String(taken.port)]);
    expect([code, ...stderr.trimEnd().split("\n")]).toEqual([
      2,
      `✗ Cannot run "carillon demo": port ${taken.port} is taken; stop the node or demo that uses it, or choose other ports`,
      "  try: carillon demo --port 0   (picks free ports)",
    ]);
  });
});
