/** The contract of `Carillon`, through a node that has no data. No node has both of the groups with keys. */
import { runtime } from "#runtime";
import { test } from "bun:test";
import type { Carillon } from "../../mod.ts";
import { carillon, type Flavour } from "../contract/carillon.ts";
import { takeTests, testTimeoutMs } from "../contract/check.ts";
import { RegionalCluster } from "../harness/regional_cluster.ts";

const groups = [
  { name: "left", acceptors: ["left1"], learners: ["left1"], keys: [{ to: "m" }] },
  { name: "right", acceptors: ["right1"], learners: ["right1"], keys: [{ from: "m" }] },
];

function flavour(name: string, enter: (cluster: RegionalCluster) => Carillon | Promise<Carillon>): Flavour {
  return {
    name,
    async run(story) {
      await using cluster = await RegionalCluster.start({
        regions: { bare: 1, left: 1, right: 1 },
        groups: () => groups,
      });
      await story(await enter(cluster));
    },
  };
}

carillon(runtime, [
  flavour("embedded without data", (cluster) => cluster.node("bare1")),
  flavour("HTTP without data", (cluster) => cluster.client("bare1")),
]);

// That one describes the usual contract's cluster of one node.
for (const { name, body } of takeTests().filter(({ name }) => !name.includes("status names the node"))) {
  test(name, body, testTimeoutMs);
}
