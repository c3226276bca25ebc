/** A wide command that queues behind a blocked transaction is withdrawn, so that its other keys stay available. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { voteStatusOf } from "../../../services/commit/votes.ts";
import { kvService } from "../../../services/machines/command.ts";
import { isMisrouted, type Parked } from "../../../services/machines/parking/parked.ts";
import { opHandOver } from "../../../services/machines/kv/moves.ts";
import { baseLevel } from "../../../services/call/levels/command_levels.ts";
import type { Services } from "../../../services/services.ts";
import { before } from "../../edge/cluster/lagging.ts";
import { arbiters, withArbiters } from "../../harness/arbiter.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { atLevel, levels } from "../../harness/held.ts";
import { reaching } from "../../harness/marks.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";

const outcomeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(() => "done", ({ code, outcome }) => `${code} ${outcome}`);

/** n1, n2 and n3 order the keys that begin with a, b and c. n2 and the arbiter have failed during a transaction on `a/held`. */
async function withLostRegion(options: ClusterOptions = {}): Promise<{ cluster: Cluster; heal: () => void }> {
  const names = ["n1", "n2", "n3"];
  const groups = [{ to: "b" }, { from: "b", to: "c" }, { from: "c" }].map((range, index) => (
    { name: "abc"[index]!, acceptors: [names[index]!], learners: names, keys: [range] }
  ));
  const topology = withArbiters(parseTopology({ nodes: names.map((name) => ({ name })), groups }));
  const cluster = await Cluster.start(topology, { delayMs: () => 20, ...options });
  await cluster.sleep(4_000);
  await cluster.at(1).txn().put("a/kept", "old").put("b", "").put("c/kept", "old").commit();
  await cluster.sleep(500);
  const heal = cluster.isolate([2, ...arbiters]);
  void outcomeOf(cluster.at(1).txn().put("a/held", "").put("b", "").commit());
  await cluster.sleep(200);
  return { cluster, heal };
}

const wide: Readonly<Record<string, (node: Services) => Promise<unknown>>> = {
  "a range deletion": ({ kv }) => kv.deleteRange({ prefix: "a/" }),
  "a transaction that deletes a range": ({ txn }) => txn().deleteRange({ prefix: "a/" }).commit(),
  "a transaction that reads a range": ({ txn }) => txn().list("a/").put("a/kept", "new").commit(),
  "a transaction of many keys": ({ txn }) =>
    ["held", "kept", "other", "x", "y"].reduce((all, key) => all.put(`a/${key}`, "new"), txn()).commit(),
  "a transaction that deletes ranges in two groups": ({ txn }) =>
    txn().deleteRange({ prefix: "a/" }).deleteRange({ prefix: "c/" }).commit(),
  "a transaction that deletes a range, and waits in another group": ({ txn }) =>
    txn().put("a/held", "").deleteRange({ prefix: "c/" }).commit(),
  "a transaction that reads a range, and waits in another group": ({ txn }) =>
    txn().list("c/").put("a/held", "").put("a/kept", "new").commit(),
  "a keyed transaction that deletes a range, and waits in another group": ({ txn }) =>
    txn().put("a/held", "").deleteRange({ prefix: "c/" }).commit({ idempotencyKey: "once" }),
};

for (const [name, send] of Object.entries(wide)) {
  slow.test(
    `${name} is withdrawn, and the calls behind it succeed`,
    reaching(["commit: a wide command is withdrawn"], async () => {
      const { cluster, heal } = await withLostRegion();
      await using _ = cluster;
      const { kv } = cluster.at(1);
      const sent = outcomeOf(send(cluster.at(1)));
      await cluster.sleep(200);
      const behind = [kv.put("a/other", "put"), kv.get("a/kept"), kv.put("c/other", "put")].map(outcomeOf);
      expect(await Promise.all([sent, ...behind])).toEqual(["no-quorum none", "done", "done", "done"]);
      heal();
      await cluster.sleep(5_000);
      const values = await Promise.all(["a/kept", "a/other", "c/kept", "c/other"].map((key) => kv.get(key)));
      expect(values.map((entry) => entry?.text())).toEqual(["old", "put", "old", "put"]);
      expect(cluster.at(2).digest()).toEqual(cluster.at(1).digest());
    }),
  );
}

slow.test("a write behind a withdrawn command still follows the blocked one", async () => {
  const { cluster, heal } = await withLostRegion();
  await using _ = cluster;
  const { txn, kv, context } = cluster.at(1);
  const withdrawn = outcomeOf(txn().deleteRange({ prefix: "a/" }).put("a/held", "wide").commit());
  const put = kv.put("a/held", "last", { timeoutMs: 20_000 });
  expect(await withdrawn).toBe("no-quorum none");
  const [blocked, last] = context.replicas.kv(1).replica.parking.all;
  expect([...last?.waitsFor ?? []].map(({ name }) => name)).toEqual([blocked!.name]);
  heal();
  await put;
  expect((await kv.get("a/held"))?.text()).toBe("last");
});

slow.test("a vote names the commands before one that may be withdrawn", async () => {
  const { cluster } = await withLostRegion();
  await using _ = cluster;
  const { txn, context } = cluster.at(1);
  void outcomeOf(txn().list("a/z").put("a/held", "").put("c/1", "").commit());
  await cluster.sleep(200);
  void outcomeOf(txn().put("a/held", "").put("c/2", "").commit());
  await cluster.sleep(200);
  const { parking, applied } = context.replicas.kv(1).replica;
  const [blocked, ranged, last] = parking.all;
  const { predecessors = [] } = voteStatusOf(parking, applied, last!, 3);
  expect(predecessors.map(({ name }) => name)).toEqual([ranged!.name, blocked!.name]);
});

slow.test("no vote rests on the effect of a command that may be withdrawn", async () => {
  const { cluster } = await withLostRegion();
  await using _ = cluster;
  const { context } = cluster.at(1);
  void outcomeOf(wide["a transaction of many keys"]!(cluster.at(1)));
  await cluster.sleep(200);
  const { parking } = context.replicas.kv(1).replica;
  const [blocked, many] = parking.all;
  parking.decide(blocked!, false, true);
  expect([blocked!.isSpeculated, many!.isSpeculated]).toEqual([true, false]);
});

slow.test("a transaction waits for the head of its queues only if it has a range", async () => {
  const { cluster } = await withLostRegion();
  await using _ = cluster;
  const { txn, context } = cluster.at(1);
  const plain = () => txn().put("a/held", "").put("c/1", "");
  void outcomeOf(plain().commit());
  void outcomeOf(plain().list("c/x").commit());
  await cluster.sleep(200);
  const { parking, applied } = context.replicas.kv(1).replica;
  const kinds = [...parking.all].slice(1).map((parked) => voteStatusOf(parking, applied, parked, 3).kind);
  expect(kinds).toEqual(["yes", "waiting"]);
});

test("only a part that has read nothing is aborted without the other votes", () => {
  const kinds = ["moved", "gone", "refused", "stale"].filter((kind) =>
    isMisrouted({ waitsFor: new Set(), vote: { isYes: false, result: { kind } } } as unknown as Parked)
  );
  expect(kinds).toEqual(["moved", "gone"]);
});

/** Group b is lost just before group a hands "a/" over to group c. `send` runs in between. */
async function expectMoveToEnd(
  level: number,
  send: (node: Services, cluster: Cluster, handOver: () => void) => Promise<void>,
) {
  const names = ["n1", "n2", "n3"];
  const groups = [{ to: "b" }, { from: "b", to: "c" }, { from: "c" }].map((range, index) => (
    { name: "abc"[index]!, acceptors: index === 1 ? ["n2"] : names, learners: names, keys: [range] }
  ));
  const topology = withMeta(parseTopology({ nodes: names.map((name) => ({ name })), groups }));
  await using cluster = await Cluster.start(topology, { delayMs: () => 20, ...atLevel(level) });
  await cluster.sleep(4_000);
  const { kv, txn } = cluster.at(1);
  await txn().put("a/held", "old").put("b", "old").put("c", "old").commit();
  const held = before(cluster, kvService, opHandOver);
  await cluster.node("n1").admin.moveKeys("c", { prefix: "a/" });
  const handOver = await held;
  const heal = cluster.isolate([2]);
  await send(cluster.at(1), cluster, handOver);
  await cluster.sleep(3_000);
  expect(await outcomeOf(kv.put("a/other", "", { timeoutMs: 500 }))).toBe("done");
  heal();
  await cluster.sleep(4_000);
  expect(cluster.at(2).digest()).toEqual(cluster.at(1).digest());
  return Object.fromEntries((await kv.scan()).entries.map((entry) => [entry.key, entry.text()]));
}

for (const level of levels) {
  slow.test(
    `transactions that follow a hand-over do not stall the move (level ${level})`,
    reaching(["commit: a part on moved data is given up"], async () => {
      const values = await expectMoveToEnd(level, ({ txn }, _, handOver) => {
        // Their timestamps are in the future, so the hand-over precedes them.
        for (let i = 0; i < 8; i++) void outcomeOf(txn().put("a/held", "new").put("b", "new").commit());
        return Promise.resolve(handOver());
      });
      expect(values["a/held"]).toBe(values.b!);
    }),
  );
}

// A move needs the configuration group, so the key stays blocked only during a hold.
slow.test.each(levels.flatMap((level) => [["a2", level], ["c", level]] as const))(
  "nor does one that queues behind a blocked key (it also writes %s, level %d)",
  async (key, level) => {
    let outcome: Promise<string> | undefined;
    const values = await expectMoveToEnd(level, async ({ txn }, cluster, handOver) => {
      void outcomeOf(txn().put("a1", "").put("b", "").commit());
      await cluster.sleep(200);
      handOver();
      await cluster.sleep(30);
      outcome = outcomeOf(txn().put("a1", "new").put("a/held", "new").put(key, "new").commit());
      await cluster.sleep(200);
      // A withdrawal must not make a later command ready before the blocked one.
      void outcomeOf(txn().put("a1", "").put("c2", "").commit());
      await cluster.sleep(200);
      const { parking, applied } = cluster.at(1).context.replicas.kv(1).replica;
      const [blocked, , later] = parking.all;
      const { predecessors } = voteStatusOf(parking, applied, later!, 3);
      expect(predecessors!.map(({ name }) => name)).toContain(blocked!.name);
    });
    expect([await outcome, values["a/held"], values[key] === "new"]).toEqual(
      level === baseLevel ? ["no-quorum none", "old", false] : ["done", "new", true],
    );
  },
);

for (const afterMs of [0, 500, 1_200]) {
  slow.test(`a range deletion ${afterMs} ms into an outage blocks no other key of a healthy region`, async () => {
    await using cluster = await startRegional({ delayMs: () => 20, hasArbiters: true });
    const { kv, txn } = cluster.at("eu1");
    const write = () => txn().put("eu/cache/shared", "").put("us/k", "").commit();
    await write();
    await cluster.sleep(500);
    cluster.kill("us1", ...arbiters);
    void outcomeOf(write());
    await cluster.sleep(afterMs + 100);
    expect(await outcomeOf(kv.deleteRange({ prefix: "eu/cache/" }))).toBe("no-quorum none");
    expect(await outcomeOf(kv.put("eu/cache/other", ""))).toBe("done");
    expect(await outcomeOf(kv.get("eu/cache/other"))).toBe("done");
  });
}
