// Nodes report why they refuse, wait or are not ready as data.
import { expect, test } from "bun:test";
import { reasonOf } from "../../../core/reasons.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";

const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] }));

test("a drained node fails only the check draining, which doctor expects", async () => {
  await using cluster = await Cluster.start(topology);
  expect((await cluster.carillon("n2", ["nodes", "drain", "n2"])).code).toBe(0);
  const client = await cluster.client("n2");
  const next = "carillon nodes drain n2 --undo";
  const reason = {
    kind: "drained",
    subject: "n2",
    text: `this node is drained: ${next} returns it to service`,
  };
  const { checks } = await client.admin.readiness();
  expect(checks.filter(({ ok }) => !ok)).toEqual([{ name: "draining", ok: false, reason: reason.text }]);
  expect(await client.status()).toMatchObject({
    notReady: [reason.text],
    notReadyReasons: [{ ...reason, next }],
  });
  expect((await cluster.carillon("n1", ["doctor"])).stdout).not.toContain("is not ready");
});

test("a client gets the reasons of refused and pending changes", async () => {
  await using cluster = await Cluster.start(topology);
  const { admin } = await cluster.client("n1");
  expect(await admin.drainNode("n9").catch(reasonOf)).toEqual({
    kind: "unknown-node",
    subject: "n9",
    text: 'there is no node "n9"; the nodes are n1, n2, n3',
    next: "carillon nodes ls",
  });
  const { pending, pendingReasons } = await admin.removeNode("n3");
  expect(pendingReasons).toContainEqual({
    kind: "node-leaving",
    subject: "n3",
    text: "n3 leaves as soon as no group needs it",
  });
  expect(pendingReasons.map(({ text }) => text)).toEqual([...pending]);
});
