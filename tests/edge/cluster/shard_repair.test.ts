/** Whole nodes replace the members of shards that have failed. */
import { expect, test } from "bun:test";
import { describe } from "../../../edge/health/event.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { replaceAfterMs, startShards } from "./repairing.ts";

slow.test(
  "a shard survives two deaths that are replaceAfter apart, and the dead return as spares",
  reaching([
    "repair: about to replace a member",
    "repair: a silent member is being replaced",
    "repair: a silent voter of the configuration is being replaced",
  ], async () => {
    await using cluster = await startShards("a1 b1 c1 d1 e1 f1", 1);
    cluster.kill("b1");
    await cluster.sleep(replaceAfterMs - 500);
    expect(cluster.repairs()).toEqual([]);
    await cluster.reaches(/^a1 c1 d1$/);
    expect(cluster.repairs().map(describe)).toEqual([
      "takes group fra from b1 after 8.0 s of silence, and gives it to d1",
    ]);
    expect(cluster.metaVoters()).toBe("a1 c1 d1 e1 f1");
    cluster.kill("c1");
    await cluster.serves();
    await cluster.reaches(/^a1 d1 e1$/);
    await cluster.open("b1", "c1");
    await cluster.ready();
    await cluster.sleep(replaceAfterMs + 4_000);
    expect([cluster.replicas(), cluster.config().nodes.length]).toEqual([["a1 d1 e1"], 6]);
    expect(cluster.at("b1").replicas.map(({ home }) => home)).not.toContain(1);
    await cluster.serves();
  }),
);

slow.test(
  "the shards of a lost host are repaired one at a time, and move back when it returns",
  reaching(["repair: a shard waits for its turn"], async () => {
    // On a slow network, the first repair lasts until the other coordinator's next sample.
    await using cluster = await startShards("a1 b1 c1 d1 e1 c2", 2, "node", 100);
    const apart = /c\d.*, .*c\d/;
    await cluster.reaches(apart);
    cluster.kill("c1", "c2");
    await cluster.serves();
    await cluster.soon("repaired", () => {
      expect(cluster.copying().length).toBeLessThan(2);
      return !/c/.test(cluster.replicas().join());
    });
    await cluster.reaches(/^[^c]+$/);
    await cluster.serves();
    await cluster.open("c1", "c2");
    await cluster.reaches(apart);
    expect(new Set(cluster.replicas().join(" ").split(" ")).size).toBe(6);
    await cluster.serves();
  }),
);

slow.test("a newcomer that fails during its copy is replaced without another wait", async () => {
  await using cluster = await startShards("a1 b1 c1 d1 e1 f1 g1", 1);
  cluster.kill("b1");
  const { resume } = await cluster.pauseAt("repair: a silent member is being replaced");
  cluster.kill("d1");
  resume();
  await cluster.reaches(/^a1 c1 e1$/, replaceAfterMs - 2_000);
  await cluster.serves();
});

slow.test(
  "a node without room gets no replica, neither a spare nor one of another shard",
  reaching(["repair: a node has no room for a replica"], async () => {
    await using cluster = await startShards("a1 b1 c1 d1 e1 f1 g1", 2);
    await cluster.node("a1").log("fra/log").create();
    for (let n = 0; n < 4; n++) await cluster.node("a1").log("fra/log").append(new Uint8Array(1 << 19));
    for (const name of ["d1", "e1", "f1", "g1"]) cluster.freeBytes.set(name, 3 << 20);
    cluster.kill("b1");
    await cluster.sleep(replaceAfterMs + 10_000);
    expect([cluster.replicas(), cluster.repairs()]).toEqual([["a1 b1 c1", "d1 e1 f1"], []]);
    expect(cluster.notices.filter((notice) => notice.includes("Cannot give g1"))).toEqual([
      "a1: Cannot give g1 a replica of group fra: node g1 needs 4.0 MiB more of disk space, and has 3.0 MiB free. " +
      "Give that node a larger disk, or add a node. Other nodes are tried meanwhile",
    ]);
    cluster.freeBytes.delete("e1");
    await cluster.soon("lent", () => cluster.replicas()[0] === "a1 c1 e1");
    // The spare would be the better place.
    await cluster.sleep(5_000);
    expect([cluster.replicas()[0], cluster.copying()]).toEqual(["a1 c1 e1", []]);
    await cluster.serves();
  }),
);

slow.test(
  "a newcomer whose disk fills during its copy is replaced",
  reaching(["repair: a newcomer's disk is full"], async () => {
    await using cluster = await startShards("a1 b1 c1 d1 e1 f1 g1", 1);
    cluster.kill("b1");
    const { resume } = await cluster.pauseAt("repair: a silent member is being replaced");
    cluster.machine("d1").disk.full = true;
    resume();
    await cluster.soon("replaced", () => cluster.replicas()[0] === "a1 c1 e1");
    await cluster.serves();
  }),
);

slow.test("a move goes on while its source and its target are repaired", async () => {
  await using cluster = await startShards("a1 b1 c1 d1 e1 f1 g1 h1", 2);
  const { kv, admin } = cluster.node("a1");
  await Promise.all(Array.from({ length: 300 }, (_, n) => kv.put(`t/${n}`, `${n}`)));
  cluster.kill("b1", "f1");
  const { resume } = await cluster.pauseAt("repair: a silent member is being replaced");
  resume();
  await admin.moveKeys("fra.2", { prefix: "t/" });
  expect([cluster.copying().length, cluster.config().moves!.length]).toEqual([1, 1]);
  await cluster.reaches(/^a1 c1 [gh]1, d1 e1 [gh]1$/);
  expect(cluster.config().groups[1]!.keys).toContainEqual({ from: "t/", to: "t0" });
  cluster.kill("d1");
  for (const name of ["g1", "h1"]) {
    expect(await cluster.node(name).kv.count({ prefix: "t/" })).toMatchObject({ count: 300 });
  }
  await cluster.serves();
});

slow.test("global data is repaired like a shard, and its new replica serves it", async () => {
  await using cluster = await startShards("a1 b1 c1 d1 iad-a1 sin-a1", 1);
  const { kv, admin } = cluster.node("a1");
  await admin.addGlobal("global/");
  await cluster.reaches(/, /);
  await kv.put("global/key", "kept");
  const [dead] = ["b1", "c1", "d1"].filter((name) => cluster.replicas()[1]!.includes(name));
  cluster.kill(dead!);
  const alive = ["a1", "b1", "c1", "d1"].filter((name) => name !== dead).join(" ");
  await cluster.reaches(new RegExp(`^${alive}, ${alive} iad-a1 sin-a1$`));
  await kv.put("global/other", "new");
  for (const name of alive.split(" ")) {
    expect(await cluster.node(name).kv.count({ prefix: "global/" })).toMatchObject({ count: 2 });
  }
});

slow.test("a member whose partition heals during the repair keeps its role if the newcomer fails", async () => {
  await using cluster = await startShards("a1 b1 c1 d1", 1);
  const heal = cluster.partition(["b1"]);
  const { resume } = await cluster.pauseAt("repair: a silent member is being replaced");
  cluster.kill("d1");
  heal();
  resume();
  await cluster.soon("begun", () => cluster.copying().length > 0);
  await cluster.serves();
  await cluster.reaches(/^a1 b1 c1$/);
  cluster.kill("c1");
  await cluster.serves();
});

slow.test("a repair ends although the partition heals, and the member is a spare", async () => {
  await using cluster = await startShards("a1 b1 c1 d1", 1);
  const heal = cluster.partition(["b1"]);
  const { resume } = await cluster.pauseAt("repair: a silent member is being replaced");
  heal();
  resume();
  await cluster.reaches(/^a1 c1 d1$/);
  await cluster.serves();
  expect((await cluster.node("b1").kv.get("fra/key"))!.text()).toBe("1");
});

test("a drained member is not replaced", async () => {
  await using cluster = await startShards("a1 b1 c1 d1", 1);
  await cluster.node("a1").admin.drainNode("b1");
  await cluster.stop("b1");
  await cluster.sleep(2 * replaceAfterMs);
  expect([cluster.replicas(), cluster.repairs()]).toEqual([["a1 b1 c1"], []]);
});

slow.test("a shard without a quorum does not hold up the repair of another", async () => {
  await using cluster = await startShards("a1 b1 c1 d1 e1 f1 g1 h1 i1", 2);
  cluster.kill("f1");
  const { resume } = await cluster.pauseAt("repair: a silent member is being replaced");
  cluster.kill("g1", "e1", "c1");
  resume();
  await cluster.soon("repaired", () => /^a1 b1 [hi]1$/.test(cluster.replicas()[0]!));
  expect(cluster.copying()).toContain("fra.2");
});

slow.test("a spare is ready while it can forward", async () => {
  await using cluster = await startShards("a1 b1 c1 d1 e1 f1", 1);
  const isReady = async () => (await fetch(`${cluster.url("f1")}/readyz`)).ok;
  expect(await isReady()).toBe(true);
  const heal = cluster.partition(["f1"]);
  await cluster.soon("unready", async () => !await isReady(), 5_000);
  heal();
  await cluster.soon("ready", isReady, 5_000);
});

slow.test("each shard has local reads, and a removed node's role is lent with its lease", async () => {
  await using cluster = await startShards("a1 b1 c1 d1 e1 f1", 2);
  const { admin } = cluster.node("a1");
  await admin.setRegion("fra", { localReads: "home" });
  await admin.removeNode("f1");
  await cluster.reaches(/^a1 b1 c1, [abc]1 d1 e1$/);
  expect(cluster.config().nodes).toHaveLength(5);
  for (const { id, learners } of cluster.config().groups) {
    const holds = (node: string) =>
      cluster.running(node).view().groups.find(({ group }) => group === id)!.holdsLease;
    await cluster.soon("leased", async () => {
      await cluster.serves();
      return learners.every(holds);
    });
  }
});

slow.test("a voter in another region is replaced there, and the shard then survives a region again", async () => {
  await using cluster = await startShards("a1 b1 c1 iad-a1 iad-b1 iad-c1 sin-a1", 1, "region");
  cluster.kill("iad-a1");
  await cluster.reaches(/^a1 b1 c1 iad-b1 iad-c1 sin-a1$/);
  cluster.kill("sin-a1", "b1");
  await cluster.serves();
});
