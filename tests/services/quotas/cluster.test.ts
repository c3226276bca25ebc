/** Quotas hold through every node, and wherever the data goes. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { Balanced, tenant } from "../../edge/cluster/balanced.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { burst, limit, outcomeOf, start } from "./kit.ts";

slow.test("a tenant exceeds each limit through every node, and its neighbour is served", async () => {
  await using cluster = await start();
  await limit(cluster, { keys: 3, bytes: 5_000, keyMemory: 1_000, logs: 1, ranges: 1 });
  const a = cluster.node("a");
  await burst(3, (n) => a.kv.put(`t/full/${n}`, ""));
  for (const name of ["t/1/log", "x/log"]) await a.log(name).create();
  await a.place("t/placed/a/", "us");
  const large = "v".repeat(5_000);
  for (const name of cluster.names) {
    for (const node of [cluster.node(name), await cluster.client(name)]) {
      const calls = {
        keys: [
          () => node.kv.put("t/full/new", ""),
          () => node.kv.add("t/full/", ""),
          () => node.kv.increment("t/full/count"),
          () => node.kv.lock("t/full/lock"),
          () => node.txn().put("t/full/new", "").put("x/new", "").commit(),
        ],
        bytes: [
          () => node.kv.put("t/full/0", large),
          () => node.log("t/1/log").append(large),
          () => node.log("t/1/log").append(large, { delayMs: 1_000 }),
          () => node.append(["t/1/log", "x/log"], [large]),
          () => node.txn().append("t/1/log", large).commit(),
        ],
        keyMemory: [() => node.kv.put("t/1/".padEnd(700, "k"), "")],
        logs: [() => node.log("t/1/more").create(), () => node.log("t/1/more").create({ group: "shard" })],
        ranges: [() => node.place("t/placed/c/", "us")],
        ok: [
          () => node.kv.put(`t/${name}/key`, "v"),
          () => node.kv.lock(`t/${name}/lock`).then((lock) => lock.release()),
          () => node.log(`t/${name}/log`).create(),
          () => node.place(`t/${name}/`, "us"),
        ],
      };
      for (const [outcome, some] of Object.entries(calls)) {
        for (const call of some) {
          expect([name, `${call}`, await outcomeOf(call())]).toEqual([name, `${call}`, outcome]);
        }
      }
    }
  }
  expect([await a.kv.get("x/new"), (await a.log("x/log").info()).next]).toEqual([null, 0]);
  expect(await cluster.node("far").kv.put("t/full/new", "").catch((error) => error)).toMatchObject({
    outcome: "none",
    message: expect.stringContaining('"t/full/" uses 3 of its quota of 3 keys'),
    facts: { prefix: "t/full/", limit: 3, usage: 3, because: { kind: "quota" } },
  });
});

slow.test(
  "each replica admits no more of a burst than there is room for",
  reaching(["quota: a write waits for those in flight"], async () => {
    await using cluster = await start();
    await limit(cluster, { keys: 10, logs: 3 });
    const [a, b, far] = [cluster.node("a"), cluster.node("b"), cluster.node("far")];
    expect(await burst(50, (n) => b.kv.put(`t/1/${n}`, ""))).toEqual({ ok: 10, keys: 40 });
    expect(await burst(9, (n) => b.log(`t/1/${n}`).create())).toEqual({ ok: 3, logs: 6 });
    for (const [id, node] of [a, far].entries()) {
      const both = (n: number) => node.txn().put(`t/txn${id}/${n}`, "").put(`x/${n}`, "").commit();
      expect(await burst(30, both)).toEqual({ ok: 10, keys: 20 });
    }
    expect((await burst(100, (n) => (n % 2 ? a : b).kv.put(`t/2/${n}`, "")))["ok"]).toBeWithin(10, 21);
    // These are one key, however many are in flight.
    expect(await burst(50, () => b.kv.put("t/3/same", ""))).toEqual({ ok: 50 });
  }),
);

test("a write that its caller has abandoned keeps its room", async () => {
  await using cluster = await start();
  await limit(cluster, { keys: 3 });
  const { kv } = cluster.node("b");
  const resume = cluster.pause("a");
  for (let n = 0; n < 10; n++) {
    const stop = new AbortController();
    const put = outcomeOf(kv.put(`t/1/${n}`, "", { signal: stop.signal }));
    await cluster.sleep(2);
    stop.abort();
    await put;
  }
  resume();
  await cluster.sleep(300);
  expect((await kv.scan({ prefix: "t/1/" })).entries).toHaveLength(3);
});

test("a replica that is behind refuses nothing for which another node has made room", async () => {
  await using cluster = await start();
  await limit(cluster, { keys: 1 });
  await cluster.node("b").kv.put("t/1/old", "");
  const heal = cluster.partition(["b"]);
  await cluster.node("a").kv.delete("t/1/old");
  heal();
  expect(await outcomeOf(cluster.node("b").kv.put("t/1/new", ""))).toBe("ok");
});

slow.test("the groups of a region add up, and need neither each other nor another region", async () => {
  await using cluster = await start();
  const a = cluster.node("a");
  await limit(cluster, { keys: 4, bytes: 1_000 });
  await burst(4, (n) => a.kv.put(`t/1/${n < 2 ? "here" : "there"}/${n}`, ""));
  await a.place("t/1/there/", "shard");
  await a.place("t/1/us/", "us");
  for (const part of ["here", "there"]) expect(await outcomeOf(a.kv.put(`t/1/${part}/new`, ""))).toBe("keys");
  expect(await burst(5, (n) => a.kv.put(`t/1/us/${n}`, ""))).toEqual({ ok: 4, keys: 1 });
  await a.kv.delete("t/1/there/3");
  expect(await burst(2, (n) => a.kv.put(`t/1/here/new${n}`, ""))).toEqual({ ok: 1, keys: 1 });

  await a.kv.put("t/2/key", "");
  await a.log("t/2/log").create({ group: "shard" });
  await a.log("t/2/log").append("v".repeat(600));
  expect(await outcomeOf(a.kv.put("t/2/key", "v".repeat(600)))).toBe("bytes");

  cluster.kill("c", "far");
  await cluster.sleep(1_100);
  await a.kv.delete("t/1/here/0");
  expect(await burst(2, (n) => a.kv.put(`t/1/here/late${n}`, ""))).toEqual({ ok: 1, keys: 1 });
});

slow.test("usage follows a tenant through moves and restarts, even above its quota", async () => {
  await using cluster = await start({ durability: "sync" });
  const node = cluster.node("c");
  await limit(cluster, { keys: 5 });
  await burst(5, (n) => node.kv.put(`t/1/${n}`, ""));
  await node.log("t/1/log").create();
  await node.log("t/1/log").append("v".repeat(100));
  await limit(cluster, { keys: 2, bytes: 50, logs: 1 });
  const usage = () =>
    Promise.all([node.kv.put("t/1/new", ""), node.log("t/1/log").append(""), node.log("t/1/new").create()]
      .map((call) => call.catch((error) => error.facts.usage ?? error)));
  for (const group of ["us", "main"]) {
    expect(await usage()).toEqual([5, 144, 1]);
    await node.place("t/1/", group);
  }
  expect(await usage()).toEqual([5, 144, 1]);
  await cluster.restart(["a", "b"]);
  await cluster.settled();
  await until("the group serves", async () => await outcomeOf(node.kv.get("t/1/0")) === "ok");
  expect(await usage()).toEqual([5, 144, 1]);
});

slow.test("a full tenant's dead letter reaches a log on another node", async () => {
  await using cluster = await start();
  const a = cluster.node("a");
  const [jobs, failed] = [a.log("t/1/jobs"), a.log("t/1/jobs-failed")];
  for (const log of [jobs, failed]) await log.create();
  await jobs.append("job");
  await a.admin.moveLogs("shard", { name: "t/1/jobs-failed" });
  await until("the log has moved", async () => (await failed.info()).group === "shard");
  await limit(cluster, { bytes: 1 });
  const { jobs: [job] } = await jobs.consumer("c").take();
  const { position } = await jobs.consumer("c").settle({ fail: [job!.id] });
  // One command has ended the job and appended the letter, so no acknowledgement can come between.
  expect((await failed.read()).records.map((record) => record.position)).toEqual([position]);
});

slow.test("a quota holds when the balancer divides its prefix between shards", async () => {
  await using region = await Balanced.start({ fra: 6 }, {
    balance: { pollMs: 250, quickPollMs: 250, windowMs: 500 },
  });
  const { kv, admin } = region.node;
  await admin.setQuota("fra/", { keys: 40 });
  await region.write(20, 2);
  await region.set({ shards: 2 });
  await region.filled(2);
  for (const id of [0, 19]) {
    expect(await kv.put(`${tenant(id)}new`, "").catch((error) => error.facts.usage)).toBe(40);
  }
  await kv.delete(`${tenant(0)}0`);
  expect(await burst(3, (n) => kv.put(`${tenant(19)}new${n}`, ""))).toEqual({ ok: 1, keys: 2 });
});

slow.test(
  "a replica counts anew after a state transfer",
  reaching(["checkpoint transfer: installed"], async () => {
    const topology = withMeta(parseTopology({ nodes: ["a", "b", "c"].map((name) => ({ name })) }));
    await using cluster = await Cluster.start(topology, {
      durability: "sync",
      options: () => ({ checkpoints: { eraseAfterMs: 100 } }),
    });
    await cluster.settled();
    await limit(cluster, { keys: 5, bytes: 1_000 });
    const [a, c] = [cluster.node("a"), cluster.node("c")];
    await c.log("t/1/log").create();
    await c.kv.put("t/1/0", "");
    const heal = cluster.partition(["c"]);
    await burst(5, (n) => a.kv.put(`t/1/${n}`, "v"));
    await a.log("t/1/log").append("v".repeat(800));
    // An erasure trims the journal.
    await cluster.at("a").kv.purge({ prefix: "t/1/" });
    await cluster.sleep(20_000);
    heal();
    await until(
      "it has caught up",
      () => cluster.at("c").context.replicas.kv(1).machine.versionOf("t/1/4") !== null,
    );
    await cluster.sleep(1_000);
    expect(await outcomeOf(c.kv.put("t/1/new", ""))).toBe("keys");
    expect(await outcomeOf(c.log("t/1/log").append("v".repeat(800)))).toBe("bytes");
  }),
);

slow.test("localLogs keeps new logs in the region of their prefix", async () => {
  await using cluster = await start();
  await cluster.node("a").log("t/1/old").create({ group: "us" });
  await limit(cluster, { localLogs: true });
  await limit(cluster, { localLogs: false }, "t/2/");
  for (const name of ["a", "far"]) {
    const create = (log: string, group: string) => outcomeOf(cluster.node(name).log(log).create({ group }));
    expect(await create("t/1/new", "us")).toBe("forbidden");
    expect([await create("t/1/old", "us"), await create("t/1/near", "shard"), await create("t/2/new", "us")])
      .toEqual(["ok", "ok", "ok"]);
  }
  // The advice names no group.
  expect(await outcomeOf(cluster.node("far").log("t/1/new").create())).toBe("ok");
});
