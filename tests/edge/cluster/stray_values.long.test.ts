/** New values reach the disks of a region that no longer owns their keys. */
import { expect, test } from "bun:test";
import { pendingButMoves } from "../../../edge/cli/cluster/cluster.ts";
import { wipe } from "../../harness/cluster.ts";
import { expectedFailure } from "../../harness/expected_failure.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { until } from "../../harness/until.ts";
import { kindsWith } from "../storage/checkpoints/erasure_kit.ts";

const secret = "the value of a tenant in sin";
const inJournal = /Received: "journal"/;

const start = (fra: number) =>
  startRegional({ regions: { fra, sin: 1 }, delayMs: () => 2, durability: "sync" });

test(
  "a former replica stores nothing that is written after its change has ended",
  expectedFailure("former-replica-stores-new-values", inJournal, async () => {
    await using cluster = await start(1);
    const { kv, admin } = cluster.node("sin1");
    // The group of a lost region takes the same way, and `rollout restore` has the same wait.
    for (const node of ["fra1", "sin1"]) {
      const words = ["groups", "set", "sin", "--acceptors", node, "--learners", node];
      expect(await cluster.carillon("sin1", words)).toMatchObject({ code: 0 });
      await until("nothing is pending", async () => pendingButMoves(await admin.config()).length === 0);
    }
    await kv.put("sin/key", secret);
    await cluster.sleep(200);
    expect(kindsWith(cluster, secret, "fra1").join()).toBe("");
  }),
);

test("a wiped node proposes no value to the group that its key has left", async () => {
  await using cluster = await start(3);
  const words = ["keys", "move", "sin", "--prefix", "fra/42/"];
  expect(await cluster.carillon("fra1", words)).toMatchObject({ code: 0 });
  await cluster.restart(["fra2"], wipe);
  await (await cluster.client("fra2")).kv.put("fra/42/key", secret);
  expect(kindsWith(cluster, secret, "fra1", "fra2", "fra3").join()).toBe("");
});
