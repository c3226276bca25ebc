/** A recovery must not pass over a silent member: it may hold a transaction that the survivors lack. */
import { expect, test } from "bun:test";
import { open } from "../../../mod.ts";
import { carillon, ownCopy, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { again } from "../storage/checkpoints/kit.ts";
import { until } from "../../harness/until.ts";

const groups = [
  `[groups.eu]\nacceptors = ["n1"]\nkeys = { from = "", to = "m" }`,
  `[groups.ap]\nacceptors = ["n2"]\nkeys = { from = "m" }`,
];

test("recover refuses while a member without a vote is silent, and keeps its transaction", async () => {
  await using cluster = await RealCluster.start({ nodes: 4, groups });
  const [n1, n2, n3, n4] = cluster.nodes as [RealNode, RealNode, RealNode, RealNode];
  {
    await using client = await open(n4.url);
    // Transactions are refused until all nodes have been in contact.
    await again(() => client.txn().put("eu", "both").put("zp", "both").commit());
  }
  await Promise.all([n2.kill(), n4.kill()]);
  await until(
    "both are missed",
    async () => (await carillon(n1, "recover")).stderr.includes("--lose n2,n4 "),
  );

  const refused = await carillon(n1, "recover --lose n2");
  expect(refused.code).toBe(2);
  expect(refused.stderr).toContain("n4 cannot be reached either");
  expect(refused.stderr).toContain("carillon recover --lose n2,n4");
  const direct = await fetch(`${n1.url}/v1/recovery?lost=n2`, { method: "POST" });
  expect([direct.status, await direct.text()]).toEqual([
    400,
    expect.stringContaining("n4 cannot be reached"),
  ]);

  n4.start();
  await until("n4 is heard", async () => {
    const answers = await Promise.all(
      [n1, n3, n4].map(({ url }) => fetch(`${url}/v1/recovery`).then((one) => one.text(), () => "")),
    );
    return answers.every((text) => text.includes('"silent":["n2"]'));
  });
  expect(await succeed(n1, "recover --lose n2")).toContain("The cluster continues without n2");
  for (const node of [n1, n3, n4]) {
    await until(
      `${node.name} has the transaction`,
      async () => await ownCopy(node, "eu") === "both" && await ownCopy(node, "zp") === "both",
    );
  }
}, 90_000);
