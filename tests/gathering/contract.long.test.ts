/** The contract of `Carillon`, through a node that has no data. No node has both of the groups with keys. */
import { runtime } from "#runtime";
import { expect, test } from "bun:test";
import { carillon, type Flavour } from "../contract/carillon.ts";
import { takeTests } from "../contract/check.ts";
import { startRegional } from "../harness/regional_cluster.ts";

const groups = [
  { name: "left", acceptors: ["left1"], learners: ["left1"], keys: [{ to: "m" }] },
  { name: "right", acceptors: ["right1"], learners: ["right1"], keys: [{ from: "m" }] },
];

/** These describe the usual contract's cluster, which has one node and a spanning group. */
const notApplicable = /status names the node|an invalid transaction is refused/;

test("an embedded node without data keeps the contract", async () => {
  const run: Flavour["run"] = async (story) => {
    await using cluster = await startRegional({
      regions: { bare: 1, left: 1, right: 1 },
      groups: () => groups,
    });
    await story(cluster.node("bare1"));
  };
  carillon(runtime, [{ name: "without data", run }]);
  const stories = takeTests().filter(({ name }) => !notApplicable.test(name));
  expect(stories.length).toBeGreaterThan(30);
  const failures: string[] = [];
  // One at a time, because each story has its own simulation.
  for (const { name, body } of stories) {
    await Promise.resolve(body()).catch((error: Error) => failures.push(`${name}: ${error.message}`));
  }
  expect(failures).toEqual([]);
}, 300_000);
