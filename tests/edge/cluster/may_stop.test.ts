/** Whether nodes may stop, and the drain and removal of whole hosts. */
import { expect, test } from "bun:test";
import { allGroups, parseTopology } from "../../../core/topology.ts";
import { obstacleTo } from "../../../edge/cli/rollout/quorum.ts";
import type { Survey } from "../../../edge/cli/rollout/survey.ts";
import { dismiss, drainNode, removeNode, setGroup } from "../../../edge/cluster/changes/membership.ts";
import { type ClusterDocument, initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { nodesCalled, selectedNodes } from "../../../edge/cluster/document/selection.ts";
import { answerTo } from "../../../edge/cluster/stop/answer.ts";
import type { Fitness, GroupFitness } from "../../../edge/cluster/stop/report.ts";
import { open } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { fake } from "../../harness/fakes.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { founded } from "./regional.ts";

/** Node `a1` is on host `a`. The first three vote. */
function topologyOf(names: string, learners?: string[]) {
  const nodes = names.split(" ").map((name) => ({ name }));
  const acceptors = names.split(" ").slice(0, 3);
  return withMeta(
    parseTopology({ nodes, groups: [{ name: "main", keys: [{}], acceptors, ...learners && { learners } }] }),
  );
}

function documentOf(...given: Parameters<typeof topologyOf>): ClusterDocument {
  const document = initialDocument(topologyOf(...given), {});
  return { ...document, nodes: document.nodes.map((node) => ({ ...node, host: node.name[0]! })) };
}

const four = documentOf("a1 b1 c1 d1");

/** `states`: by node or `all`, how it differs from a healthy one in the first group; null if it is silent. */
function ask(
  document: ClusterDocument,
  names: string,
  states: Record<string, Partial<Fitness & GroupFitness> | null> = {},
): string {
  const reports = document.nodes.filter(({ name }) => states[name] !== null).map((
    { id, name },
  ): [number, Fitness] => [id, {
    version: 0,
    trouble: null,
    reaches: document.nodes.map(({ id }) => id),
    ...states[name],
    groups: allGroups(document).map(({ id, epoch, acceptors }) => ({
      id,
      hasCoordinator: true,
      decided: 20_000,
      trimmed: 0,
      voting: true,
      isBehind: false,
      epoch: { number: epoch?.number ?? 0, acceptors, isSettled: true },
      ...id === 1 && { ...states["all"], ...states[name] },
    })),
  }]);
  const stopping = selectedNodes(document, names).map(({ id }) => id);
  const { answer, reasons } = answerTo({ document, stopping, reports: new Map(reports), isDiskless: false });
  return [answer, ...new Set(reasons.map(({ kind }) => kind))].join(" ");
}

test("only acceptors that can vote now count", () => {
  expect([ask(four, "a"), ask(four, "a", { a1: null, d1: null }), ask(four, "d", { a1: null })]).toEqual([
    "yes",
    "yes",
    "yes",
  ]);
  for (
    const b1 of [null, { voting: false }, { isBehind: true }, { decided: 1 }, { trouble: "is sick" }, {
      reaches: [1, 2],
    }]
  ) {
    expect(ask(four, "a", { b1 }), JSON.stringify(b1)).toBe("not-yet quorum-at-risk");
  }
  expect(ask(four, "a", { a1: { trimmed: 19_999 }, b1: { decided: 19_990 } })).toBe("not-yet quorum-at-risk");
  expect(ask(four, "a", { all: { hasCoordinator: false } })).toBe("not-yet no-coordinator");
  expect(ask(four, "a", { b1: { version: 1 } })).toBe("not-yet outdated");
});

test("while votes move, the old and the new acceptors both keep a quorum", () => {
  const six = documentOf("a1 b1 c1 d1 e1 f1");
  const moving = setGroup("main", { acceptors: ["a1", "d1", "e1"] })(six);
  const all = { epoch: { number: 0, acceptors: [1, 2, 3], isSettled: true } };
  expect(ask(moving, "a", { all, d1: { voting: false } })).toBe("yes");
  expect(ask(moving, "a", { all, b1: { voting: false } })).toBe("not-yet quorum-at-risk");
  expect(ask(moving, "a", { all, d1: null })).toBe("not-yet quorum-at-risk");
  expect(ask(moving, "a", { d1: all })).toBe("not-yet quorum-at-risk");
  expect(ask(moving, "b", { all: { epoch: { number: 1, acceptors: [1, 4, 5], isSettled: false } } })).toBe(
    "not-yet roles-changing",
  );
});

test("a pause is the answer only if waiting cannot help", () => {
  expect([ask(documentOf("a1 b1"), "a"), ask(documentOf("a1 a2 b1"), "a"), ask(four, "a,b")]).toEqual(
    Array(3).fill("pause needed"),
  );
  expect(ask(documentOf("a1 b1"), "a", { b1: null })).toBe("not-yet quorum-at-risk needed");
  const region = founded({ fra: 4 }, { regions: [{ name: "fra", shards: 1 }] });
  const crowded = {
    ...region,
    version: 1,
    nodes: region.nodes.map((node, at) => ({ ...node, host: "aabc"[at]! })),
  };
  expect(ask(crowded, "a")).toBe("not-yet roles-changing");
});

test("a current replica remains", () => {
  const single = { ...documentOf("a1 b1 c1 d1", ["d1"]), version: 1 };
  expect(ask(single, "d")).toBe("pause needed");
  expect(ask(setGroup("main", { learners: ["a1", "b1", "c1"] })(single), "d")).toBe("not-yet roles-changing");
  expect(ask(documentOf("a1 b1 c1 d1", ["a1", "d1"]), "a", { d1: { isBehind: true } })).toBe(
    "not-yet replica-at-risk",
  );
});

test("a drained node counts as stopped, and stops only without a lease", () => {
  const drained = drainNode("b", true)(four);
  expect(["a", "b", "d"].map((host) => ask(drained, host))).toEqual(["not-yet others-drained", "yes", "yes"]);
  expect(ask(drained, "b", { a1: { leaseHolders: [2] } })).toBe("not-yet holds-lease");
});

test("a name means a node, then a host, then a zone, and never two regions", () => {
  const nodes = [
    { name: "a", region: "fra", host: "a", zone: "z" },
    { name: "a2", region: "fra", host: "a" },
    { name: "b1", region: "fra", host: "b", zone: "z" },
    { name: "far", region: "iad", host: "b" },
  ];
  const called = (name: string) => nodesCalled(nodes, name).map(({ name }) => name).join();
  expect(["a", "host:a", "z", "host:iad:b", "x"].map(called)).toEqual(["a", "a,a2", "a,a2,b1", "far", ""]);
  expect(() => called("b")).toThrow("name host:fra:b or host:iad:b");
});

test("a removal takes neither the last copies, nor the host of a node that has left", () => {
  const removed = dismiss([4])(removeNode("d")(documentOf("a1 b1 c1 d d2")));
  expect(removeNode("d")(removed)).toBe(removed);
  expect(removeNode("host:d")(removed).nodes.at(-1)).toMatchObject({ name: "d2", isLeaving: true });
  expect(() => removeNode("a")(documentOf("a1 a2"))).toThrow("a1, a2 are the only nodes");
  expect(() => removeNode("a")(documentOf("a1 a2 a3 b1"))).toThrow("are the only acceptors");
  expect(() => removeNode("d")(documentOf("a1 b1 c1 d1 d2", ["d1", "d2"]))).toThrow("are the only learners");
});

test("a standalone node stops only with a pause", async () => {
  await using node = await open({});
  const { answer, reasons } = await node.admin.mayStop((await node.status()).node);
  expect([answer, reasons[0]!.text]).toEqual(["pause", expect.stringContaining("only in memory")]);
});

slow.test("an operator and a rollout service hosts in turn, and remove one", async () => {
  await using cluster = await Cluster.start(topologyOf("a1 b1 c1 a2"), {
    durability: "sync",
    hasPageCache: true,
    options: (name) => ({ host: name[0]! }),
  });
  await cluster.settled();
  const run = (line: string) => cluster.carillon("c1", line.split(" "));
  const rollout = async (node: string, warn?: (text: string) => void) => {
    const seen = new Map([["c1", { kind: "responds", status: await cluster.node("c1").status() }]]);
    const found = fake<Survey>({ seen, responding: [{ name: "c1" }] });
    return await obstacleTo(node, found, {
      exec: async (_, line) => fake(await run(line.replace(/carillon |'/g, ""))),
    }, warn);
  };
  expect(await run("nodes drain a --ask --wait 5s")).toMatchObject({
    code: 0,
    stdout: "a1, a2 may stop\n",
  });
  expect((await run("nodes drain a b --ask")).code).toBe(4);
  expect((await run("nodes drain x --ask")).code).toBe(2);
  expect((await run("nodes remove x")).code).toBe(0);
  expect((await cluster.node("c1").admin.config()).nodes.map(({ state }) => state)).toEqual(
    Array(4).fill("member"),
  );

  expect(await run("nodes drain a --wait 1m")).toMatchObject({
    code: 0,
    stdout: "Drained nodes a1, a2; to undo: carillon nodes drain a1 a2 --undo\n",
  });
  expect(await run("nodes drain b")).toMatchObject({
    code: 0,
    stderr: expect.stringContaining("b1 may not stop yet"),
  });
  await run("nodes drain b --undo");
  const warnings: string[] = [];
  await until(
    "a restart relies on drained nodes",
    async () => await rollout("b1", (text) => warnings.push(text)) === null,
  );
  expect([...warnings, await rollout("b1")]).toEqual(Array(2).fill(expect.stringContaining("drained nodes")));
  cluster.kill("a1", "a2");
  expect(await rollout("b1")).toBe("group main would lose its quorum: a1 does not respond");
  await run("nodes drain a --undo");
  expect((await run("nodes drain b --ask")).code).toBe(5);
  const waiting = run("nodes drain b --ask --wait 1m");
  await cluster.open("a1", "a2");
  expect((await waiting).code).toBe(0);

  cluster.machine("a1").disk.full = true;
  await until("the full disk counts", async () => {
    await cluster.node("c1").kv.put("key", "x".repeat(500_000));
    return (await rollout("b1"))?.includes("full");
  }, 3_000);
  expect(await run("nodes remove a")).toMatchObject({ code: 0, stdout: "Removed nodes a1, a2\n" });
  expect((await run("nodes remove a")).stdout).toBe("The cluster has no node a; it has b1, c1\n");
  expect([(await run("nodes drain b --ask --wait 5s")).code, await rollout("b1")]).toEqual([4, null]);
});

slow.test("a node that keeps freezing does not count while it is awake", async () => {
  await using cluster = await Cluster.start(topologyOf("a1 b1 c1"));
  await cluster.settled();
  for (let round = 0; round < 3; round++) {
    const resume = cluster.pause("c1");
    await cluster.sleep(6_000);
    resume();
    await cluster.sleep(1_000);
  }
  const { admin } = cluster.node("b1");
  expect((await admin.mayStop("a1")).reasons[0]?.text).toEndWith("c1 keeps falling silent");
  expect((await admin.mayStop("c1")).answer).toBe("yes");
});

test("a name that a node shares with its host is answered for the host", async () => {
  await using cluster = await Cluster.start(topologyOf("a a2"), { options: () => ({ host: "a" }) });
  await cluster.settled();
  const { admin } = cluster.node("a");
  expect([(await admin.mayStop("a")).nodes, (await admin.mayStop("node:a")).nodes]).toEqual([["a", "a2"], [
    "a",
  ]]);
  expect((await cluster.carillon("a", ["nodes", "drain", "a", "--wait", "5s"])).stdout).toStartWith(
    "Drained nodes a, a2",
  );
  await until("the hosts are stored", async () => (await admin.config()).nodes.every(({ host }) => host));
  expect((await cluster.carillon("a", ["nodes", "drain", "a", "--undo"])).stderr).toContain("write host:a");
});

test("a node that has yet to learn the hosts does not call one unknown", async () => {
  await using cluster = await Cluster.start(topologyOf("a1 b1 c1"), {
    options: (name) => ({ host: name[0]! }),
  });
  cluster.kill("b1", "c1");
  expect(await cluster.node("a1").admin.mayStop("b")).toMatchObject({
    answer: "not-yet",
    reasons: [{ kind: "outdated" }],
  });
});
