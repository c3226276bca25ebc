/** Listeners keep their place while the journal is trimmed, erased or replaced, on whole nodes. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Carillon } from "../../../mod.ts";
import { parkingService } from "../../../services/machines/command.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

/** The first `replicas` nodes have the group `a`, and by default `b`. Their journals keep nothing that is checkpointed. */
async function start(nodes: number, replicas = nodes, serviceLimits = {}, ofB?: string[]): Promise<Cluster> {
  const names = Array.from({ length: nodes }, (_, n) => `n${n + 1}`);
  const members = { acceptors: names.slice(0, replicas), learners: names.slice(0, replicas) };
  const topology = parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [
      { name: "a", ...members, keys: [{ from: "", to: "b" }] },
      { name: "b", ...ofB ? { acceptors: ofB, learners: ofB } : members, keys: [{ from: "b", to: null }] },
    ],
  });
  const checkpoints = { everyMs: 500, restMs: 100, wantedMs: 200, reclaimMs: 200, lookMs: 100 };
  const cluster = await Cluster.start(withMeta(topology), {
    durability: "async",
    segmentBytes: 64 << 10,
    limits: { sparseIndexEvery: 2, retainBytes: 0, retainEntries: 0, suffixBytes: 0 },
    serviceLimits: { dataFileBytes: 2_000, historyBytes: 1_000, ...serviceLimits },
    options: () => ({ checkpoints: { ...checkpoints, eraseAfterMs: 1_000, cacheBytes: 0 } }),
  });
  await cluster.ready();
  await until("all nodes have command level 4", () => names.every((n) => cluster.at(n).commandLevel() >= 4));
  return cluster;
}

/** Overwrites keys until the journals have nothing that was ordered before. */
async function trim(cluster: Cluster, keys = ["a", "b"]): Promise<void> {
  for (let round = 0; round < 4; round++) {
    for (const key of [...keys, ...keys]) await cluster.node("n1").kv.put(key, "x".repeat(700));
    await cluster.sleep(700);
  }
}

async function heard(at: Pick<Carillon, "deliveries">, groups: string[], after: string): Promise<string[]> {
  const texts: string[] = [];
  for await (const event of at.deliveries(groups, { after })) {
    if (event.kind === "caught-up") break;
    if (event.kind === "message") texts.push(event.text().trim());
  }
  return texts;
}

function filesWith(cluster: Cluster, text: string): string[] {
  const paths = readdirSync(cluster.directory("n1")).map((name) => join(cluster.directory("n1"), name));
  return paths.filter((path) => statSync(path).isFile() && readFileSync(path).includes(text));
}

slow.test(
  "messages outlast trims, compaction, restarts and a lost disk, wherever a listener resumes",
  reaching([
    "deliveries: cross a trimmed part of the journal",
    "deliveries: a retained message is read from disk",
  ], async () => {
    await using cluster = await start(4, 3);
    await trim(cluster);
    const n1 = cluster.node("n1");
    const { position: first } = await n1.multicast(["a"], "1");
    for (let n = 0; n < 2; n++) await n1.multicast(["a", "b"], "2", { idempotencyKey: "k" });
    for (let n = 0; n < 2; n++) await n1.multicast(["b"], "3", { idempotencyKey: "l" });
    const { position: last } = await n1.multicast(["a"], "4");
    await trim(cluster);
    expect(await heard(n1, ["a", "b"], first)).toEqual(["2", "3", "4"]);
    await cluster.restart(cluster.names);
    await cluster.ready();
    await cluster.restart(["n3"], wipe);
    await cluster.ready();
    expect(cluster.notices.join()).toContain('"a" resumes from a checkpoint of another node');
    await cluster.node("n2").multicast(["b"], "5");
    for (
      const at of [cluster.node("n1"), cluster.node("n3"), cluster.node("n4"), await cluster.client("n4")]
    ) {
      expect(await heard(at, ["a", "b"], "start")).toEqual(["1", "2", "3", "4", "5"]);
      expect(await heard(at, ["b"], first)).toEqual(["2", "3", "5"]);
      expect(await heard(at, ["a", "b"], last)).toEqual(["5"]);
    }
  }),
);

test("only a listener that has missed a message gets `compacted`, and `start` leaves no gap", async () => {
  await using cluster = await start(2, 1, { retainedMessages: 2 });
  const positions: string[] = [];
  for (const text of ["b1", "a2", "a3", "b4", "a5", "a6"]) {
    positions.push((await cluster.node("n1").multicast([text[0]!], text)).position);
  }
  await trim(cluster);
  for (const at of [cluster.node("n1"), cluster.node("n2"), await cluster.client("n1")]) {
    expect(await heard(at, ["a", "b"], "start")).toEqual(["b4", "a5", "a6"]);
    expect(await heard(at, ["b"], "start")).toEqual(["b1", "b4"]);
    expect(await heard(at, ["a", "b"], positions[2]!)).toEqual(["b4", "a5", "a6"]);
    const { code, facts } = await failure(heard(at, ["a", "b"], positions[1]!));
    expect(code).toBe("compacted");
    expect(await heard(at, ["a", "b"], facts["oldest"] as string)).toEqual(["b4", "a5", "a6"]);
  }
  // A browser that reconnects before its first event sends this id.
  const request = new Request("http://node/v1/deliveries?groups=a&after=start&limit=1", {
    headers: { accept: "text/event-stream" },
  });
  const events = await (await (await cluster.client("n1")).fetch(request)).text();
  expect(events.match(/^id: .*/gm)).toEqual(["id: start", `id: ${positions[4]}`]);
});

slow.test("`start` begins again if one group evicts messages while the stream waits for another", async () => {
  await using cluster = await start(3, 1, { retainedMessages: 2 }, ["n2"]);
  await cluster.stop("n2");
  const texts = heard(cluster.node("n3"), ["a", "b"], "start");
  await cluster.sleep(500);
  const heal = cluster.cut(["n3"], ["n1"]);
  await cluster.sleep(5_000);
  for (const text of ["1", "2", "3"]) await cluster.node("n1").multicast(["a"], text);
  await trim(cluster, ["a"]);
  heal();
  await cluster.sleep(5_000);
  await cluster.open("n2");
  expect(await texts).toEqual(["2", "3"]);
});

test("a trimmed message is not delivered before an earlier one that is undecided", async () => {
  await using cluster = await start(1);
  const { orderer } = cluster.at("n1").context;
  const propose = orderer.propose.bind(orderer);
  const decisions: (() => void)[] = [];
  orderer.propose = (group, payload, ...rest) => {
    const copy = payload.slice();
    if (payload[0] === parkingService) decisions.push(() => propose(group, copy, ...rest));
    else propose(group, payload, ...rest);
  };
  const n1 = cluster.node("n1");
  await n1.multicast(["a"], "1");
  const sent = [n1.multicast(["a", "b"], "2").catch(() => {})];
  await until("the decision is held back", () => decisions.length > 0);
  // Its sender is told that the outcome is unknown.
  sent.push(n1.multicast(["a"], "3").catch(() => {}));
  await trim(cluster);
  const texts = heard(n1, ["a"], "start");
  await cluster.sleep(200);
  orderer.propose = propose;
  for (const decide of decisions) decide();
  await Promise.all(sent);
  expect(await texts).toEqual(["1", "2", "3"]);
});

test("an erasure keeps the messages that share entries and data files with moved values", async () => {
  await using cluster = await start(1, 1, { historyBytes: 1 << 20 });
  const n1 = cluster.node("n1");
  const texts = Array.from({ length: 30 }, (_, n) => `message ${n}`);
  for (const text of texts) {
    await Promise.all([n1.kv.put("a/tenant/key", "SECRET".repeat(30)), n1.multicast(["a"], text)]);
  }
  await n1.admin.moveKeys("b", { prefix: "a/tenant/" });
  await until("the move has ended", () => (cluster.control("n1").config().moves ?? []).length === 0);
  // The new group is on this node too, and has only the last version.
  expect(filesWith(cluster, "SECRET")).not.toEqual([]);
  await until("the erasure has begun", () => n1.components.checkpoints.erasure() !== null);
  await until("the erasure has ended", () => n1.components.checkpoints.erasure() === null);
  const copies = filesWith(cluster, "SECRET").map((path) => [path, `${readFileSync(path)}`] as const);
  expect(copies.filter(([path, text]) => /journal/.test(path) || text.includes("message "))).toEqual([]);
  await cluster.restart(["n1"]);
  await cluster.ready();
  expect(await heard(cluster.node("n1"), ["a"], "start")).toEqual(texts);
});

slow.test.each(["damaged", "missing"])(
  "a message whose data file is %s is not skipped silently",
  async (fate) => {
    await using cluster = await start(1);
    const positions: string[] = [];
    for (const text of ["<1>", "<2>", "<3>"]) {
      positions.push((await cluster.node("n1").multicast(["a"], text.padEnd(2_000))).position);
    }
    await trim(cluster);
    const file = filesWith(cluster, "<2>").find((path) => path.includes("data-"))!;
    await cluster.restart(["n1"], () => {
      if (fate === "missing") return rmSync(file);
      const bytes = readFileSync(file);
      writeFileSync(file, bytes.fill("?", bytes.indexOf("<2>"), bytes.indexOf("<2>") + 1));
    });
    await cluster.ready();
    expect(await failure(heard(cluster.node("n1"), ["a"], positions[0]!))).toMatchObject({
      code: "compacted",
    });
    await cluster.node("n1").multicast(["a"], "<4>");
    expect(await heard(cluster.node("n1"), ["a"], "start")).toEqual(
      fate === "missing" ? ["<4>"] : ["<3>", "<4>"],
    );
  },
);

test("a listener at a trimmed position gets a burst that only the journal still has", async () => {
  await using cluster = await start(1, 1, { retainedMessages: 2 });
  const n1 = cluster.node("n1");
  const { position: first } = await n1.multicast(["a"], "1");
  const { position: last } = await n1.multicast(["a"], "2");
  await n1.multicast(["b"], "3");
  await trim(cluster);
  await Promise.all([..."4567"].map((text) => n1.multicast(["a"], text)));
  expect(await heard(n1, ["a", "b"], last)).toEqual([..."34567"]);
  expect((await failure(heard(n1, ["a"], first))).code).toBe("compacted");
});
