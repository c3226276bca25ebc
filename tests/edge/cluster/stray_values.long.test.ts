/** New values reach the disks of a region that no longer owns their keys. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { pendingButMoves } from "../../../edge/cli/cluster/cluster.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { until } from "../../harness/until.ts";
import { kindsWith } from "../storage/checkpoints/erasure_kit.ts";

const secret = "the value of a tenant in sin";

const start = (fra: number) =>
  startRegional({ regions: { fra, sin: 1 }, delayMs: () => 2, durability: "sync" });

test.each(["sin1", "fra1", "fra2"])(
  "a former replica stores nothing that is written after %s has reported the end of its change",
  async (asked) => {
    await using cluster = await start(2);
    const { admin } = cluster.node(asked);
    // The group of a lost region takes the same way, and `rollout restore` has the same wait.
    for (const node of ["fra1", "sin1"]) {
      const words = ["groups", "set", "sin", "--acceptors", node, "--learners", node];
      expect(await cluster.carillon(asked, words)).toMatchObject({ code: 0 });
      await until("nothing is pending", async () => pendingButMoves(await admin.config()).length === 0);
    }
    await cluster.node("sin1").kv.put("sin/key", secret);
    await cluster.sleep(200);
    expect(kindsWith(cluster, secret, "fra1").join()).toBe("");
  },
);

test("a change waits for the first node that loses a replica, and not for one that is down", async () => {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const groups = [{ name: "main", acceptors: ["n1"], learners: ["n1", "n2", "n3"], keys: [{}] }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    durability: "sync",
  });
  await cluster.settled();
  const setLearners = (learners: string) =>
    cluster.carillon("n1", ["groups", "set", "main", "--learners", learners]);
  expect(await setLearners("n1,n2")).toMatchObject({ code: 0 });
  await cluster.node("n1").kv.put("key", secret);
  await cluster.sleep(200);
  expect(kindsWith(cluster, secret, "n3").join()).toBe("");
  cluster.kill("n2");
  expect(await setLearners("n1")).toMatchObject({ code: 0 });
});

test("a change does not wait for a former replica whose disk is too full to save it", async () => {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const groups = [{ name: "main", acceptors: ["n1"], learners: ["n1", "n2", "n3"], keys: [{}] }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    durability: "sync",
  });
  await cluster.settled();
  const { admin, kv } = cluster.node("n1");
  cluster.machine("n3").disk.full = true;
  await kv.put("key", "value");
  await admin.setGroup("main", { learners: ["n1", "n2"] });
  let pending: readonly string[] = [];
  await until(() => `nothing is pending: ${pending}`, async () => {
    ({ pending } = await admin.config());
    return pending.length === 0;
  }, 20_000);
});

test("a wiped node proposes no value to the group that its key has left", async () => {
  await using cluster = await start(3);
  const words = ["keys", "move", "sin", "--prefix", "fra/42/"];
  expect(await cluster.carillon("fra1", words)).toMatchObject({ code: 0 });
  await cluster.restart(["fra2"], wipe);
  await (await cluster.client("fra2")).kv.put("fra/42/key", secret);
  expect(kindsWith(cluster, secret, "fra1", "fra2", "fra3").join()).toBe("");
});
