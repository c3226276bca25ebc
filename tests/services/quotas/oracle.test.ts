/**
 * Random transactions of a tenant in two shards, through every node. The oracle is the measured usage: a write that passes must not
 * increase a resource beyond its limit, and one that is refused must increase the named resource once the quota is lifted.
 */
import { expect } from "bun:test";
import type { Txn } from "../../../services/api.ts";
import { slow } from "../../harness/slow.ts";
import { prefixEnd } from "../../../services/machines/keys.ts";
import { Prng } from "../../sim/prng.ts";
import { burst, limit, outcomeOf, start } from "./kit.ts";

const resources = ["keys", "bytes", "keyMemory"] as const;

/** A transaction may write a key only once, so each step has two keys of its own. */
function draw(prng: Prng, step: number): (txn: Txn) => Txn {
  const prefix = `t/1/${prng.pick(["here", "there"])}/${step}`;
  const [key, value] = [prefix + prng.pick(["", "-long"]), "v".repeat(prng.between(0, 300))];
  return prng.pick<(txn: Txn) => unknown>([
    (txn) => txn.put(key, value),
    (txn) => txn.put(key, value),
    (txn) => txn.put(key, value, { ttlMs: 3_600_000 }),
    (txn) => txn.delete(key),
    (txn) => txn.deleteRange({ start: prefix, end: prefixEnd(prefix)! }),
    (txn) => txn.deleteRange({ start: prefix, end: prefixEnd(prefix)! }).put(key, value),
  ]) as (txn: Txn) => Txn;
}

for (const seed of [2, 3]) {
  slow.test(`seed ${seed}: exactly the writes that increase an exhausted resource are refused`, async () => {
    await using cluster = await start();
    const [prng, a] = [new Prng(seed), cluster.node("a")];
    await a.place("t/1/there/", "shard");
    await a.log("t/1/log").create();
    await a.log("t/1/log").append("first");
    await burst(
      16,
      (n) => a.kv.put(`t/1/${n < 8 ? "here" : "there"}/${n % 4}${n % 8 < 4 ? "" : "-long"}`, "v".repeat(200)),
    );
    const counts = { balanced: 0, refused: 0 };
    for (let round = 0; round < 60; round++) {
      const resource = prng.pick(resources);
      const steps = Array.from({ length: prng.between(2, 5) }, (_, step) => draw(prng, step));
      // An append may also change the memory of its log, which no quota refuses.
      if (resource === "bytes" && prng.chance(0.5)) {
        steps.push((txn) => txn.append("t/1/log", "event") as Txn);
      }
      const node = cluster.node(prng.pick(["a", "b", "c", "far"]));
      const commit = () => outcomeOf(steps.reduce((txn, step) => step(txn), node.txn() as Txn).commit());
      await limit(cluster, { [resource]: 0 });
      const before = await a.usage("t/1/");
      const outcome = await commit();
      if (outcome !== "ok") {
        await a.admin.deleteQuota("t/*/");
        await cluster.sleep(200);
        expect(await commit()).toBe("ok");
      }
      // A transaction of several groups is acknowledged before they execute it.
      await cluster.sleep(100);
      const grows = (await a.usage("t/1/"))[resource] > before[resource];
      expect(`round ${round}: ${outcome}`).toBe(`round ${round}: ${grows ? resource : "ok"}`);
      counts[grows ? "refused" : "balanced"]++;
    }
    expect(Math.min(counts.balanced, counts.refused)).toBeGreaterThan(10);
  });
}
