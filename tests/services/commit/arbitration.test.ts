/** What becomes of one command when a participant is lost at each of its steps. Regions are 20 ms apart. */
import { expect, spyOn } from "bun:test";
import { crc32 } from "node:zlib";
import type { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { StateHasher } from "../../../services/integrity/state_hash.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { startThreeRegions } from "../../harness/three_regions.ts";
import { until } from "../../harness/until.ts";

const transfer = (cluster: Cluster, entry: string, groups: string) =>
  [...groups].reduce((txn, group) => txn.sum(`${group}/n`, 1), cluster.node(entry).txn()).commit()
    .then(() => "done", ({ code, outcome }: CarillonError) => `${code} ${outcome}`);

const parkedAt = (cluster: Cluster, node: string) =>
  cluster.at(node).replicas.flatMap(({ parking }) => [...parking.all]);
const recordsAt = (cluster: Cluster, node: string): unknown[] =>
  [...cluster.at(node).context.replicas.arbiter!.machine.records.values()].map((
    { ending, participants },
  ) => [ending, participants]);
const sumAt = async (cluster: Cluster, group: string) =>
  (await cluster.node(group).kv.get(`${group}/n`))?.json() ?? 0;

slow.test("a lone command takes one and a half round trips, and the arbiter takes no part", async () => {
  await using cluster = await startThreeRegions("a");
  const commands = () => cluster.at("a").context.replicas.arbiter!.replica.commands;
  const before = commands();
  expect(await cluster.time(() => transfer(cluster, "a", "ab"))).toBeWithin(1.5 * 40, 1.6 * 40);
  await cluster.sleep(5_000);
  expect(commands()).toBe(before);
});

slow.test("transactions that read a counter do not wait for each other", async () => {
  await using cluster = await startThreeRegions("a");
  const sell = () => cluster.node("a").txn().get("a/n").get("b/n").sum("a/n", 1).sum("b/n", 1).commit();
  const seen: unknown[] = [];
  const tookMs = await cluster.time(async () => {
    for (const result of await Promise.all(Array.from({ length: 50 }, sell))) {
      if (result.ok && result.results[1]!.kind === "get") seen.push(result.results[1]!.entry?.json() ?? 0);
    }
  });
  expect(seen).toEqual(Array.from({ length: 50 }, (_, at) => at));
  expect(tookMs).toBeLessThan(4 * 40);
});

slow.test.each([
  ["before its part", 10, "no-quorum none", "void", 0],
  ["before its vote arrives", 30, "no-quorum none", "void", 0],
  ["before its being prepared is known", 50, "done", "commit", 1],
])("a group is cut off %s", async (_, afterMs, response, ending, sum) => {
  await using cluster = await startThreeRegions("a");
  const decide = spyOn(cluster.at("a").context.replicas.kv(1).replica.parking, "decide");
  const outcome = transfer(cluster, "a", "ab");
  await cluster.sleep(afterMs);
  const repair = cluster.partition(["b"]);
  await cluster.sleep(15);
  expect(await cluster.time(() => transfer(cluster, "a", "a"))).toBeWithin(900, 1_300);
  expect([await outcome, await sumAt(cluster, "a")]).toEqual([response, sum + 1]);
  // The log could have ignored the arbiter's outcome.
  expect(decide).not.toHaveBeenCalled();

  await cluster.sleep(10_000);
  expect(recordsAt(cluster, "c")).toEqual([[ending, [2]]]);
  repair();
  await until("the arbiter has forgotten it", () => recordsAt(cluster, "c").length === 0);
  expect([await sumAt(cluster, "b"), parkedAt(cluster, "b")]).toEqual([sum, []]);
});

slow.test("the entry node does not respond while the command can still become void", async () => {
  await using cluster = await startThreeRegions("c");
  // The entry node gets both votes, but the groups never get each other's, not even through it.
  const outcome = transfer(cluster, "c", "ab");
  await cluster.sleep(30);
  cluster.cut(["a"], ["b"]);
  await cluster.sleep(20);
  cluster.partition(["b"]);
  expect([await outcome, await sumAt(cluster, "a")]).toEqual(["no-quorum none", 0]);
});

slow.test("a caller learns that its command has committed, although the results of a lost group are missing", async () => {
  await using cluster = await startThreeRegions("c");
  const outcome = transfer(cluster, "c", "ab");
  const put = cluster.node("c").txn().put("a/k", "").put("b/k", "").commit();
  const session = cluster.node("c").session();
  const transacted = session.transact((tx) => (tx.put("a/t", ""), tx.delete("b/t"), "result"));
  await cluster.sleep(10);
  cluster.cutOneWay(["b"], ["c"]);
  await cluster.sleep(40);
  cluster.kill("b");
  expect([await outcome, await sumAt(cluster, "a")]).toEqual(["no-quorum applied", 1]);
  // These results follow from the request.
  expect(await put).toMatchObject({ ok: true, position: (await cluster.node("a").kv.get("a/k"))!.version });
  expect(await transacted).toBe("result");
  expect(session.sessionToken()).toBe((await cluster.node("a").kv.get("a/t"))!.version);
});

slow.test("a command behind a void one needs no timeout of its own", async () => {
  await using cluster = await startThreeRegions("a");
  void transfer(cluster, "a", "abc");
  await cluster.sleep(10);
  cluster.kill("b");
  // Its groups then ask for overdue votes well after the first command has ended.
  await cluster.sleep(380);
  const later = transfer(cluster, "a", "ac");
  await until("the first is void", () => recordsAt(cluster, "a").length > 0);
  expect(await cluster.time(() => later)).toBeLessThan(100);
  expect([await later, recordsAt(cluster, "a").length]).toEqual(["done", 1]);
});

slow.test("groups that are cut off from the arbiter end a fenced command together", async () => {
  const names = ["a", "b", "x", "y", "z"];
  const groups = ["a", "b"].map((name, index) => ({
    name,
    keys: [{ from: index === 0 ? "" : name, to: index === 0 ? "b" : "x" }],
    acceptors: [name],
    learners: [name],
  }));
  const far = {
    name: "x",
    keys: [{ from: "x", to: null }],
    acceptors: ["x", "y", "z"],
    learners: ["x", "y", "z"],
  };
  const topology = withMeta(
    parseTopology({ nodes: names.map((name) => ({ name })), groups: [...groups, far] }),
  );
  await using cluster = await Cluster.start(topology, { delayMs: () => 20 });
  await cluster.settled();
  await transfer(cluster, "a", "ab");
  await cluster.sleep(200);

  const outcome = transfer(cluster, "a", "ab");
  await cluster.sleep(30);
  cluster.partition(["a", "b"]);
  const repair = cluster.cut(["a"], ["b"]);
  await cluster.sleep(1_500);
  expect(["a", "b"].map((node) => parkedAt(cluster, node)[0]!.stage.phase)).toEqual(["fenced", "fenced"]);
  repair();
  // The entry node repeats the void attempt.
  expect([await outcome, await sumAt(cluster, "a"), await sumAt(cluster, "b")]).toEqual(["done", 2, 2]);
});

slow.test("an attempt that one group refuses is not repeated while the other's vote waits", async () => {
  await using cluster = await startThreeRegions("a");
  const refused = () =>
    cluster.node("a").txn().check("b/0", null).put("a/n", "").commit({ idempotencyKey: "once" });
  expect((await refused()).ok).toBe(false);
  await cluster.sleep(200);
  void cluster.node("a").txn().put("a/n", "1").put("c/n", "1").commit().catch(() => {});
  await cluster.sleep(30);
  cluster.kill("c");
  const commands = () => cluster.at("b").context.replicas.kv(2).replica.commands;
  const before = commands();
  expect([await refused(), commands() - before]).toMatchObject([{ ok: false, replayed: true }, 1]);
});

slow.test("the state hash covers the arbiter only while it has records, since 0.5.0 has none", async () => {
  await using cluster = await startThreeRegions("a");
  const { replica } = cluster.at("a").context.replicas.arbiter!;
  const parts = async () =>
    Object.keys(await new StateHasher(replica, replica.applied, crc32, async () => {}).hash());
  const before = await parts();
  void transfer(cluster, "a", "ab");
  await cluster.sleep(10);
  cluster.kill("b");
  await until("it has a record", () => recordsAt(cluster, "a").length > 0);
  expect((await parts()).filter((part) => !before.includes(part))).toEqual(["arbitrated commands"]);
});
