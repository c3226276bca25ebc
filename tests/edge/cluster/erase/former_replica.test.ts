/** A node that leaves a group after an erasure has nothing left of its values. */
import { expect } from "bun:test";
import { expectedFailure } from "../../../harness/expected_failure.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { hurried, kindsWith, pendingAt } from "../../storage/checkpoints/erasure_kit.ts";
import { fill, start } from "./kit.ts";

onVirtualTime();

const prefix = "fra/tenant/4/";
const secret = "ERASE-ME";

slow.test(
  "an erasure stays complete if a node restarts after it has left the group",
  expectedFailure("former-replica-resumes-erasure", /sin-1 is still erasing/, async () => {
    await using cluster = await start({ fra: 1, sin: 2 }, { durability: "sync", options: hurried() });
    const db = cluster.node("fra-1");
    await db.admin.setRegion("fra", { replicas: "all" });
    await cluster.settled();
    await fill(db, prefix, 3, secret);
    const id = (await db.erase(prefix, { severalTenants: true })).erasure!;
    expect((await db.erasure(id, { waitMs: 120_000 })).complete).toBe(true);
    // Without a coordinator, a former replica keeps the entries of its log.
    await db.kv.put("fra/other", "value");
    await db.admin.setRegion("fra", { replicas: "home" });
    await cluster.sleep(1_000);
    cluster.kill("fra-1");
    await until("sin-1 erases what it had of the group", () => pendingAt(cluster, "sin-1") !== null);
    await cluster.sleep(2_000);
    expect((await cluster.node("sin-2").erasure(id)).complete).toBe(true);
    await cluster.restart(["sin-1"]);
    expect(kindsWith(cluster, secret, "sin-1")).toEqual([]);
    expect((await cluster.node("sin-2").erasure(id)).remaining.map(({ text }) => text).join()).toBe("");
  }),
);
