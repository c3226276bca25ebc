/** The message of a transaction, on whole nodes. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Carillon } from "../../../mod.ts";
import { baseLevel } from "../../../services/call/levels/command_levels.ts";
import { fenceMessages } from "../../../services/multicast/fence.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { heldAtLevel } from "../../harness/held.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";

/** Each of the groups a, b and c has the keys that begin with its name, and a node of that name. The node `all` learns them all. */
async function start(options: ClusterOptions = {}): Promise<Cluster> {
  const ranges = { a: { from: "", to: "b" }, b: { from: "b", to: "c" }, c: { from: "c", to: null } };
  const groups = Object.entries(ranges)
    .map(([name, range]) => ({ name, acceptors: [name], learners: [name, "all"], keys: [range] }));
  const nodes = ["a", "b", "c", "all"].map((name) => ({ name }));
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), options);
  await cluster.ready();
  await cluster.sleep(2_000);
  return cluster;
}

/** Each message as its text and position. */
async function heard(at: Pick<Carillon, "deliveries">, groups: string[], after = "start"): Promise<string[]> {
  const messages: string[] = [];
  for await (const event of at.deliveries(groups, { after })) {
    if (event.kind === "caught-up") break;
    if (event.kind === "message") messages.push(`${event.text()} ${event.position}`);
  }
  return messages;
}

function expectSameState(cluster: Cluster): void {
  for (const name of ["a", "b", "c"]) {
    expect(cluster.at("all").digest()).toMatchObject(cluster.at(name).digest());
  }
}

test("listeners get a message once, at its transaction's position, whichever group's part their merge delivers", async () => {
  await using cluster = await start();
  const sent: { groups: string[]; line: string }[] = [];
  for (const at of [cluster.node("a"), cluster.node("all"), await cluster.client("c")]) {
    for (const groups of [["a"], ["b"], ["a", "b"], ["c", "b"]]) {
      for (const key of ["a", "b"]) {
        const text = String(sent.length);
        const result = await at.txn().put(key, text).multicast(groups, text).commit();
        expect(result.ok && result.results).toEqual([{ kind: "put" }, { kind: "multicast" }]);
        sent.push({ groups, line: `${text} ${result.position}` });
      }
    }
    sent.push({ groups: ["a"], line: `plain ${(await at.multicast(["a"], "plain")).position}` });
  }
  for (const at of [cluster.node("all"), cluster.node("a"), await cluster.client("b")]) {
    for (const listened of [["a"], ["b"], ["c"], ["a", "b"], ["b", "a"], ["a", "b", "c"]]) {
      const lines = sent.filter(({ groups }) => groups.some((name) => listened.includes(name))).map((
        { line },
      ) => line);
      expect(await heard(at, listened)).toEqual(lines);
      expect(await heard(at, listened, lines[1]!.split(" ")[1])).toEqual(lines.slice(2));
    }
  }
  expectSameState(cluster);
});

test.each([[["a"]], [["b"]], [["a", "b"]]])(
  "a failed check and a repeat send nothing to %j",
  async (groups) => {
    await using cluster = await start();
    const send = (text: string, idempotencyKey?: string) =>
      cluster.node("a").txn().check("a", null).put("a", "1").multicast(groups, text)
        .commit(idempotencyKey === undefined ? {} : { idempotencyKey });
    const first = await send("first", "k");
    expect(await send("first", "k")).toEqual({ ...first, replayed: true });
    expect((await failure(send("other", "k"))).code).toBe("key-reused");
    for (const key of [undefined, "l", "l"]) expect((await send("refused", key)).ok).toBe(false);
    expect(await heard(cluster.node("all"), ["a", "b"])).toEqual([`first ${first.position}`]);
    expectSameState(cluster);
  },
);

test("transact sends the message of the run that commits", async () => {
  await using cluster = await start();
  let runs = 0;
  const rival = await cluster.client("b");
  await (await cluster.client("a")).transact(async (tx) => {
    await tx.get("a");
    if (++runs === 1) await cluster.at("a").kv.put("a", "changed");
    const groups = ["b"];
    tx.multicast(groups, `run ${runs}`);
    groups.pop();
  });
  expect(await heard(rival, ["b"])).toEqual([expect.stringMatching(/^run 2 /)]);
});

test(
  "listeners wait for a transaction of one group that is parked",
  reaching(
    ["commit: a command is parked behind another"],
    async () => {
      await using cluster = await start({ delayMs: (from, to) => from === to ? 0 : 50 });
      const node = cluster.node("a");
      await node.txn().put("a", "warm").put("b", "warm").commit();
      await cluster.sleep(1_000);
      const { parking } = cluster.at("a").context.replicas.messages(1).replica;
      const crossing = node.txn().delete("a").put("b", "1").commit();
      while (parking.isEmpty) await cluster.sleep(1);
      const parked = node.txn().check("a", null).multicast(["a"], "parked").commit();
      const failing = node.txn().check("a", await cluster.at("a").kv.get("a", { consistency: "local" }))
        .multicast(["a"], "failed").commit();
      const plain = node.multicast(["a"], "plain");
      await cluster.sleep(5);
      expect([...parking.all]).toHaveLength(3);
      expect(await heard(node, ["a"])).toEqual([
        `parked ${(await parked).position}`,
        `plain ${(await plain).position}`,
      ]);
      expect([(await crossing).ok, (await failing).ok]).toEqual([true, false]);
    },
  ),
);

test("transactions with messages to the same groups overlap", async () => {
  await using cluster = await start({ delayMs: (from, to) => from === to ? 0 : 50 });
  const send = (at: string) =>
    cluster.node(at).txn().sum("a").sum("b").multicast(["a", "b"], "sold").commit();
  for (const at of ["a", "b"]) await send(at);
  const ms = await cluster.time(() =>
    Promise.all(
      Array.from({ length: 40 }, (_, n) => cluster.sleep(3 * n).then(() => send(n % 2 ? "a" : "b"))),
    )
  );
  // If each vote waited for the decision before it, they would take 700 ms or more.
  expect(ms).toBeLessThan(500);
  expect(await heard(cluster.node("a"), ["a"])).toHaveLength(42);
});

slow.test(
  "a message is stored only in its groups, and outlasts a trim and a restart",
  reaching(
    ["deliveries: cross a trimmed part of the journal"],
    async () => {
      const checkpoints = { everyMs: 500, restMs: 100, wantedMs: 200, reclaimMs: 200, lookMs: 100 };
      await using cluster = await start({
        durability: "sync",
        segmentBytes: 64 << 10,
        limits: { sparseIndexEvery: 2, retainBytes: 0, retainEntries: 0, suffixBytes: 0 },
        options: () => ({ checkpoints }),
      });
      const send = (key: string, text: string) =>
        cluster.node("c").txn().check(key, null).put(key, "VALUE").multicast(["b"], text).commit();
      const lines = [`MESSAGE ${(await send("a", "MESSAGE")).position}`];
      const holders = (text: string): string[] =>
        ["a", "b", "c"].filter((node) =>
          readdirSync(cluster.directory(node)).map((name) => join(cluster.directory(node), name))
            .some((path) => statSync(path).isFile() && readFileSync(path).includes(text))
        );
      expect([holders("VALUE"), holders("MESSAGE")]).toEqual([["a"], ["b"]]);
      lines.push(`local ${(await send("b", "local")).position}`);
      for (const key of ["a", "b"]) await send(key, "refused");
      for (let round = 0; round < 4; round++) {
        for (const key of ["a", "b", "a", "b"]) await cluster.node("a").kv.put(key, "x".repeat(700));
        await cluster.sleep(700);
      }
      await cluster.restart(cluster.names);
      await cluster.ready();
      for (const at of ["a", "b", "all"]) expect(await heard(cluster.node(at), ["a", "b"])).toEqual(lines);
      expectSameState(cluster);
    },
  ),
);

test("a group without the message refuses it too, if it has a fence for one that gets it", async () => {
  await using cluster = await start();
  const { context } = cluster.at("all");
  // As if all nodes had yet to learn of this configuration.
  await fenceMessages(context, 2, { ...context.orderer.topology, version: 1 });
  expect(await failure(cluster.node("a").txn().put("a", "1").multicast(["b"], "x").commit())).toMatchObject({
    code: "joining",
    outcome: "none",
    message: 'Cannot commit a transaction: group "b" is being removed; nothing was written',
  });
  expect([await cluster.node("a").kv.get("a"), await heard(cluster.node("b"), ["b"])]).toEqual([null, []]);
});

test("a held upgrade refuses a message before any node gets it", async () => {
  await using cluster = await start(heldAtLevel(baseLevel));
  let calls = 0;
  cluster.interceptPeerCalls("b", (send) => (...args) => (calls++, send(...args)));
  for (const at of ["a", "b"]) {
    expect(await failure(cluster.node(at).txn().put("a", "1").multicast(["a"], "x").commit())).toMatchObject({
      code: "joining",
      outcome: "none",
      message: expect.stringContaining("carillon upgrade finish"),
    });
  }
  expect(calls).toBe(0);
});

test("HTTP and the CLI send a message, and the stream of commands shows its groups", async () => {
  await using cluster = await start();
  const post = async (...ops: object[]) => {
    const response = await fetch(`${cluster.url("a")}/v1/txn`, {
      method: "POST",
      body: JSON.stringify({ ops }),
    });
    return await response.json();
  };
  const { position: before } = await cluster.node("all").multicast(["a"], "before");
  const { position, results } = await post({ put: "a", text: "1" }, {
    multicast: ["b", "c", "b"],
    json: [1],
  });
  expect(results).toEqual([{}, {}]);
  const { stdout } = await cluster.carillon("a", ["txn", "--multicast", "b, c=x=y", "--put", "a=2"]);
  expect(stdout).toContain("multicast b, c\tsent");
  expect(await heard(cluster.node("b"), ["b"])).toEqual([`[1] ${position}`, `x=y ${stdout.split("\n")[0]}`]);
  const listed = await fetch(`${cluster.url("all")}/v1/order?after=${before}&limit=1`);
  const command = (await listed.text()).split("\n").find((line) => line.includes(position));
  expect(JSON.parse(command!).ops).toEqual([
    { op: "put", key: "a" },
    { op: "multicast", group: "b" },
    { op: "multicast", group: "c" },
  ]);
  const one = { multicast: ["a"], text: "x" };
  for (
    const [ops, detail] of [
      [[one, one], "it can send only one"],
      [[{ ...one, multicast: "a" }], '"multicast" must be a list of names'],
      [[{ ...one, multicast: [1] }], '"multicast" must be a list of names'],
      [[{ ...one, multicast: [] }], "at least one name"],
      [[{ ...one, multicast: ["sales"] }], "groups are not topics"],
    ] as const
  ) expect(JSON.stringify(await post(...ops))).toContain(JSON.stringify(detail).slice(1, -1));
});

test.each(["ts", "rr"] as const)(
  "under the merge %s, a spanning group gets no message of a transaction",
  async (merge) => {
    const groups = [{ name: "a", keys: [{}] }, { name: "b" }, { name: "both", spans: ["a", "b"] }];
    await using cluster = await Cluster.start(
      withMeta(parseTopology({ nodes: [{ name: "n" }], groups, merge })),
    );
    await cluster.ready();
    const send = (...groups: string[]) =>
      cluster.node("n").txn().put("a", "1").multicast(groups, "x").commit();
    expect(await failure(send("both"))).toMatchObject({ code: "config", outcome: "none" });
    const lines = [`x ${(await send("a")).position}`];
    if (merge === "ts") lines.push(`x ${(await send("a", "b")).position}`);
    else expect((await failure(send("a", "b"))).code).toBe("no-spanning-group");
    expect(await heard(cluster.node("n"), ["a", "b"])).toEqual(lines);
  },
);
