/** A replica that gets heartbeats but no entries knows its lag, and other replicas serve its calls meanwhile. */
import { expect, test } from "bun:test";
import type { GroupId } from "../../../core/ids.ts";
import { metaId, parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { startMove } from "../../../edge/cluster/changes/keys.ts";
import { startLogMoves } from "../../../edge/cluster/changes/log_moves.ts";
import { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

/** n1 sends no entries of the group until the returned function is called. */
function withhold(cluster: Cluster, group: GroupId): () => void {
  const link = cluster.running(1).link!;
  const send = link.send.bind(link);
  link.send = ({ to, message }) =>
    "group" in message && message.group === group ? undefined : send({ to, message });
  return () => link.send = send;
}

slow.test("calls avoid lagging replicas, however near they are, until these have caught up", async () => {
  // n2 and n3 are far replicas of n1's group. n4 is beside them, and has none.
  const topology = withMeta(parseTopology({
    nodes: [1, 2, 3, 4].map((id) => ({
      name: `n${id}`,
      region: id === 1 ? "fra" : "sin",
    })),
    groups: [{
      name: "fra",
      acceptors: ["n1"],
      learners: ["n1", "n2", "n3"],
      keys: [{ from: "", to: null }],
    }],
  }));
  await using cluster = await Cluster.start(topology, {
    delayMs: (from, to) => from === 1 || to === 1 ? 40 : 1,
  });
  const behind = () => cluster.running(2).view().groups[0]!.behind!;
  await cluster.sleep(4_000);
  await cluster.at(1).log("l").create();
  await cluster.at(2).kv.put("k", "old");
  const release = withhold(cluster, 1);
  await cluster.at(1).kv.put("k", "new");
  await cluster.at(1).log("l").append("record");
  await cluster.sleep(3_000);
  expect([behind().entries, Math.round(behind().ms / 1_000)]).toEqual([2, 3]);

  expect((await cluster.at(2).kv.get("k", { consistency: "local" }))!.text()).toBe("old");
  for (const node of [cluster.at(2), cluster.at(4)]) {
    expect((await node.kv.get("k"))!.text()).toBe("new");
    expect((await node.kv.scan({ prefix: "k" })).entries.map((entry) => entry.text())).toEqual(["new"]);
    expect(await node.kv.count({ prefix: "k" })).toMatchObject({ count: 1 });
    expect((await node.log("l").read()).records).toHaveLength(1);
    expect(await node.logs()).toMatchObject([{ name: "l" }]);
    expect(await node.txn().get("k").put("a", "1").commit()).toMatchObject({ ok: true });
    expect(await node.kv.put("b", "1")).toMatchObject({ ok: true });
  }

  release();
  await cluster.sleep(10_000);
  expect([behind(), cluster.running(2).orderer.laggingGroups()!.size]).toEqual([{ entries: 0, ms: 0 }, 0]);
});

/** n1 orders both groups, and n2 replicates them. */
function startMirrored(): Promise<Cluster> {
  const group = { acceptors: ["n1"], learners: ["n1", "n2"] };
  return Cluster.start(
    withMeta(parseTopology({
      nodes: [{ name: "n1" }, { name: "n2" }],
      groups: [
        { ...group, name: "low", keys: [{ from: "", to: "m" }] },
        { ...group, name: "high", keys: [{ from: "m", to: null }] },
      ],
    })),
    { delayMs: () => 40 },
  );
}

test("an idle tail moves to another replica when its own starts to lag", async () => {
  await using cluster = await startMirrored();
  await cluster.sleep(4_000);
  await cluster.at(1).log("l").create({ group: "low" });
  const records = cluster.at(2).log("l").tail()[Symbol.asyncIterator]();
  const next = async () => (await Promise.race([records.next(), cluster.sleep(5_000)]))?.value?.text();
  const first = next();
  await cluster.sleep(1_000);
  const release = withhold(cluster, 1);
  await cluster.at(1).log("l").append("first");
  expect(await first).toBe("first");
  release();
  await cluster.sleep(10_000);
  await cluster.at(1).log("l").append("second");
  expect(await next()).toBe("second");
});

slow.test("an idle watch moves to another replica when its own starts to lag", async () => {
  await using cluster = await startMirrored();
  await cluster.sleep(4_000);
  const changes = cluster.at(2).kv.watch({ prefix: "" });
  const seen: string[] = [];
  void (async () => {
    for await (const change of changes) if (change.kind === "put") seen.push(change.entry.key);
  })();
  const put = async (...keys: string[]): Promise<void> => {
    for (const key of keys) await cluster.at(1).kv.put(key, "");
    await cluster.sleep(5_000);
  };
  await put("a1", "z1");
  const release = withhold(cluster, 1);
  await put("a2", "z2", "a3");
  expect(seen).toEqual(["a1", "z1", "a2", "z2", "a3"]);
  release();
  await put("z3", "a4");
  expect(seen.slice(5)).toEqual(["z3", "a4"]);
});

slow.test(
  "an idle listener moves to another replica when its own starts to lag",
  reaching(["deliveries: leave a lagging replica"], async () => {
    await using cluster = await startMirrored();
    await cluster.sleep(4_000);
    const seen: string[] = [];
    void (async () => {
      for await (const event of cluster.at(2).deliveries(["low", "high"])) {
        if (event.kind !== "stalled") seen.push(event.kind === "message" ? event.text() : event.kind);
      }
    })().catch(() => {});
    await cluster.sleep(1_000);
    const send = async (...texts: string[]): Promise<void> => {
      for (const text of texts) await cluster.at(1).multicast([text.slice(0, -1)], text);
      await cluster.sleep(5_000);
    };
    await send("low1", "high1");
    let release = withhold(cluster, 1);
    await send("low2", "high2", "low3");
    expect(seen).toEqual(["caught-up", "low1", "high1", "low2", "high2", "low3"]);
    release();
    // This group is still read from the node's own replica.
    release = withhold(cluster, 2);
    await send("high3", "low4");
    expect(seen.slice(6)).toEqual(["high3", "low4"]);
    release();
  }),
);

test("a transaction over several groups does not take its numbers from a lagging replica", async () => {
  await using cluster = await startMirrored();
  await cluster.sleep(4_000);
  withhold(cluster, 1);
  await cluster.at(1).kv.put("a", "5");
  await cluster.sleep(3_000);
  const result = await Promise.race([
    cluster.at(2).txn().checkValue("a", "5").sum("a", 1).sum("z", 1).commit(),
    cluster.sleep(5_000),
  ]);
  expect(result).toMatchObject({ ok: true, results: [{ value: 6 }, { value: 1 }] });
  await cluster.at(1).kv.put("a", "8");
  expect(await Promise.race([cluster.at(2).txn().sum("a", 1).sum("z", 1).commit(), cluster.sleep(5_000)]))
    .toMatchObject({ ok: true, results: [{ value: 9 }, { value: 2 }] });
});

slow.test("a transaction whose key has moved waits for the move, although a lagging replica still has the key", async () => {
  await using cluster = await startMirrored();
  await cluster.sleep(4_000);
  withhold(cluster, 1);
  withhold(cluster, metaId);
  await cluster.control(1).change(startMove("a", "b", "high"), false);
  await cluster.sleep(4_000);
  const commit = cluster.at(2).txn().put("a", "").put("z", "").commit({ timeoutMs: 1_000 });
  expect(await Promise.race([commit.catch((error) => error), cluster.sleep(5_000)]))
    .toMatchObject({ code: "timeout", outcome: "none" });
});

/** Only n2 replicates both groups, so it drives moves. */
function startPair(): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: [1, 2].map((id) => ({ name: `n${id}` })),
    groups: [
      { name: "source", acceptors: ["n1"], learners: ["n1", "n2"], keys: [{ from: "", to: "z" }] },
      { name: "target", acceptors: ["n1"], learners: ["n2"], keys: [{ from: "z", to: null }] },
    ],
  }));
  return Cluster.start(topology, { delayMs: () => 1 });
}

slow.test("a move that a lagging replica drives loses no record", async () => {
  await using cluster = await startPair();
  await cluster.sleep(4_000);
  const log = cluster.at(1).log("l");
  await log.create({ group: "source" });
  await log.append("first");
  await cluster.sleep(500);
  const release = withhold(cluster, 1);
  await log.append("second");
  await cluster.sleep(3_000);
  await cluster.control(1).change(startLogMoves({ prefix: "l" }, [1], "target"), false);
  await cluster.sleep(3_000);
  release();
  await cluster.sleep(10_000);
  expect(await log.info()).toMatchObject({ group: "target" });
  expect((await log.read()).records.map((record) => record.text())).toEqual(["first", "second"]);
});

test("a node that lags in the configuration group does not take users' keys for its entries", async () => {
  await using cluster = await startPair();
  await cluster.sleep(4_000);
  await cluster.at(1).kv.put("audit/user", "");
  const release = withhold(cluster, metaId);
  await cluster.at(1).cluster!.put("audit/cluster", "");
  await cluster.sleep(3_000);
  const page = cluster.at(2).cluster!.scan({ prefix: "audit/" });
  await cluster.sleep(100);
  release();
  expect((await page).entries.map(({ key }) => key)).toEqual(["audit/cluster"]);
});

/** n1 orders a group in fra. n2 has a replica in sin, beside n3, which has none. n2 is back, but lacks a write. */
async function afterReturn(
  mode: "killed" | "paused" | "cut",
  meanwhile: (cluster: Cluster) => Promise<unknown>,
): Promise<{ cluster: Cluster; release: () => void }> {
  const topology = withMeta(parseTopology({
    nodes: [1, 2, 3].map((id) => ({ name: `n${id}`, region: id === 1 ? "fra" : "sin" })),
    groups: [{ name: "fra", acceptors: ["n1"], learners: ["n1", "n2"], keys: [{ from: "", to: null }] }],
  }));
  const cluster = await Cluster.start(topology, {
    delayMs: (from, to) => from === 1 || to === 1 ? 40 : 1,
    durability: "sync",
    hasPageCache: true,
  });
  await cluster.settled();
  await cluster.at(3).kv.put("k", "old");
  if (mode === "killed") cluster.kill(2);
  const bringBack = mode === "killed"
    ? () => cluster.open(2)
    : mode === "paused"
    ? cluster.pause(2)
    : cluster.partition([2]);
  const release = withhold(cluster, 1);
  await cluster.sleep(3_000);
  await cluster.at(1).kv.put("k", "new");
  await meanwhile(cluster);
  await bringBack();
  return { cluster, release };
}

const modes = ["killed", "paused", "cut"] as const;

slow.test.each(modes)(
  "calls go back to a replica that returns only once it has caught up (%s)",
  async (mode) => {
    const returned = await afterReturn(mode, (cluster) => cluster.at(3).kv.get("k"));
    await using cluster = returned.cluster;
    const read = async (): Promise<number> => {
      await cluster.sleep(10);
      return Math.round(await cluster.time(() => cluster.at(3).kv.get("k")));
    };
    const durations = new Set<number>();
    // Longer than a refusal is remembered.
    for (let turn = 0; turn < 70; turn++) durations.add(await read());
    expect([...durations]).toEqual([80]);

    returned.release();
    await cluster.sleep(2_000);
    await read();
    await cluster.sleep(300);
    expect(await cluster.time(() => cluster.at(3).kv.get("k", { consistency: "local" }))).toBeLessThan(5);
  },
);

slow.test.each(modes)(
  "a replica that returns passes calls on from the first news of its lag (%s)",
  async (mode) => {
    const returned = await afterReturn(mode, () => Promise.resolve());
    await using cluster = returned.cluster;
    await until("n2 knows of the write", () => cluster.running(2).view().groups[0]!.behind!.entries > 0);
    for (const node of [2, 3]) {
      expect(await cluster.time(() => cluster.at(node).kv.get("k"))).toBeLessThan(
        400,
      );
    }
  },
);

slow.test("a listener leaves a lagging replica that has yet to reach its position", async () => {
  await using cluster = await startMirrored();
  await cluster.sleep(4_000);
  withhold(cluster, 1);
  const { position: after } = await cluster.at(1).multicast(["low"], "seen");
  await cluster.at(1).multicast(["low"], "next");
  const first = cluster.at(2).deliveries(["low"], { after })[Symbol.asyncIterator]().next();
  let text = "";
  void first.then(({ value }) => text = value?.kind === "message" ? value.text() : "", () => {});
  await cluster.sleep(5_000);
  expect(text).toBe("next");
});
