/** The configuration group is recovered from a copy that has missed changes which the survivor's own group has applied. */
import { expect, spyOn, test } from "bun:test";
import { Group } from "../../../core/group/group.ts";
import { metaId, parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { kvService } from "../../../services/machines/command.ts";
import { opHandOver, opOwn } from "../../../services/machines/kv/moves.ts";
import { catalogMoved } from "../../harness/catalog.ts";
import { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { before, expectFine, move, movesEnded } from "./lagging.ts";

onVirtualTime();

/** Node `iad` gets no messages of these groups. */
function missing(groups: readonly number[]): Disposable {
  const { receive } = Group.prototype;
  return spyOn(Group.prototype, "receive").mockImplementation(function (this: Group, from, message) {
    if (this.context.self !== 3 || !groups.includes(this.id)) receive.call(this, from, message);
  });
}

/** Each of the `others` is a node with a group of its own. */
async function start(learners: readonly string[], others: readonly string[] = []): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: ["fra", "sin", "iad", ...others].map((name) => ({ name, region: name })),
    groups: [
      { name: "fra", acceptors: ["fra"], learners, keys: [{ to: "sin" }] },
      {
        name: "sin",
        acceptors: ["sin"],
        learners: ["fra", "sin", "iad"],
        keys: [{ from: "sin", to: "z" }],
      },
      { name: "iad", acceptors: ["iad"], learners: ["iad"], keys: [{ from: "z" }] },
      ...others.map((name) => ({ name, acceptors: [name], learners: [name], keys: [] })),
    ],
  }));
  const cluster = await Cluster.start(topology, {
    delayMs: () => 1,
    durability: "sync",
    hasPageCache: true,
  });
  await cluster.settled();
  await move(cluster, "sin", "first-change/");
  await cluster.node("fra").kv.put("a/key", "old");
  return cluster;
}

slow.test.each([
  ["is current", ["fra", "iad"], [metaId], []],
  ["lags too", ["fra", "iad"], [metaId, 1], []],
  ["is given up", ["fra"], [metaId], ["--give-up", "fra"]],
])(
  "moved keys and logs survive the loss of their move, if its source %s",
  async (_, learners, lagging, flags) => {
    await using cluster = await start(learners);
    const [fra, iad] = [cluster.node("fra"), cluster.node("iad")];
    await fra.log("a/log").create();
    await fra.log("a/log").append("old");
    await cluster.sleep(200);
    {
      using _ = missing(lagging);
      await move(cluster, "sin", "a/");
      await fra.kv.put("a/key", "new");
      await fra.log("a/log").append("new");
      await fra.log("created").create({ group: "sin" });
      await fra.log("created").append("new");
      await cluster.sleep(200);
      cluster.kill("fra", "sin");
      await cluster.sleep(4_000);
    }
    const recover = async () =>
      expect(await cluster.carillon("iad", ["recover", "--lose", "fra,sin", ...flags])).toMatchObject({
        code: 0,
        stderr: expect.stringContaining("The configuration has lost its latest key moves"),
      });
    const sourceLags = lagging.includes(1);
    await (sourceLags ? reaching(["recovery: only the target remembers a move"], recover) : recover)();
    await expectFine(cluster);
    const texts = async (log: string) => (await iad.log(log).read()).records.map((record) => record.text());
    expect((await cluster.carillon("iad", ["keys", "move", "iad", "--prefix", "a/"])).code).toBe(0);
    expect([
      (await iad.kv.get("a/key"))?.text(),
      await texts(flags.length > 0 ? "a/log.recovered-1" : "a/log"),
      await texts("created"),
    ])
      .toEqual(["new", ["old", "new"], ["new"]]);
  },
);

slow.test.each([
  ["its target is lost too", "sin", "all"],
  ["the survivors have missed its commit", "sin", "end"],
  ["only another node has seen its end", "other", "all"],
])("a key that is deleted during a recovery stays deleted after a move, if %s", async (_, target, missed) => {
  await using cluster = await start(["fra", "iad"], target === "other" ? ["other"] : []);
  const [fra, iad] = [cluster.node("fra"), cluster.node("iad")];
  await cluster.sleep(200);
  const handOver = before(cluster, kvService, opHandOver);
  const begin = () => fra.admin.moveKeys(target, { prefix: "a/" });
  if (missed === "end") await begin().then(() => handOver).then(() => cluster.sleep(200));
  {
    using _ = missing([metaId, 1]);
    if (missed === "all") await begin();
    (await handOver)();
    await movesEnded(cluster);
    await cluster.sleep(200);
    cluster.kill("fra", "sin");
    await cluster.sleep(4_000);
  }
  let deleted: Promise<unknown>;
  {
    using _ = missing(target === "other" ? [metaId] : []);
    await iad.admin.forceRecovery(["fra", "sin"]);
    await until("the group serves", () => iad.kv.put("b/stays", "").catch(() => null));
    deleted = until("the deletion", () => iad.kv.delete("a/key").then(() => true, () => null));
    await cluster.sleep(500);
  }
  expect(await cluster.carillon("iad", ["recover", "--lose", "fra,sin"])).toMatchObject({ code: 0 });
  await deleted;
  await movesEnded(cluster, "iad");
  expect(await iad.kv.get("a/key")).toBeNull();
  await expectFine(cluster);
});

// The lost nodes have also begun a comparison of state hashes, which the survivor completes after its recovery.
test("the copies of an unfinished move are kept if its source is given up", async () => {
  await using cluster = await start(["fra"]);
  // The first group can be given up only once the catalog has left it.
  await catalogMoved(cluster.at("iad"));
  {
    using _ = missing([metaId]);
    const own = before(cluster, kvService, opOwn);
    await cluster.node("fra").admin.moveKeys("sin", { prefix: "a/" });
    await own;
    await cluster.sleep(200);
    cluster.kill("fra", "sin");
    (await own)("lost");
    await cluster.sleep(4_000);
  }
  expect(await cluster.carillon("iad", ["recover", "--lose", "fra,sin", "--give-up", "fra"]))
    .toMatchObject({ code: 0 });
  expect((await cluster.node("iad").kv.get("a/key"))?.text()).toBe("old");
});

slow.test("a job reuses no numbers of lost moves, and every key keeps its latest value", async () => {
  await using cluster = await start(["fra", "iad"]);
  const [fra, iad] = [cluster.node("fra"), cluster.node("iad")];
  const prefixes = Array.from({ length: 24 }, (_, at) => `j/${10 + at}/`);
  // These cut the job's range into 25 parts.
  await Promise.all(prefixes.map((prefix) => fra.place(`${prefix}m/`, "sin")));
  const keys = [...prefixes, "a/", "b/"].map((prefix) => `${prefix}key`);
  const putAll = (value: string) => Promise.all(keys.map((key) => fra.kv.put(key, value)));
  await putAll("old");
  await cluster.sleep(2_000);
  await fra.admin.moveKeys("sin", { prefix: "j/" });
  // These moves can end after the recovery, and the job then starts the next.
  const hasCommitted = () =>
    cluster.control("iad").config().moves!.filter((one) => !one.cancellable).length === 16;
  while (!hasCommitted()) await cluster.sleep(1);
  {
    using _ = missing([metaId]);
    // These take numbers that the job would give to other keys.
    await Promise.all(["a/", "b/", "j/"].map((prefix) => fra.place(prefix, "sin")));
    await putAll("new");
    await cluster.sleep(1_000);
    cluster.kill("fra", "sin");
    await cluster.sleep(4_000);
  }
  expect(await cluster.carillon("iad", ["recover", "--lose", "fra,sin"])).toMatchObject({
    code: 0,
    stderr: expect.not.stringContaining("is cancelled"),
  });
  await until("the moves have ended", () => cluster.control("iad").config().pending.length === 0, 30_000);
  expect((await iad.locate("j/")).homes).toMatchObject([{ group: "sin" }]);
  await expectFine(cluster);
  const values = await Promise.all(keys.map(async (key) => (await iad.kv.get(key))?.text()));
  expect(values).toEqual(keys.map(() => "new"));
});
