/** The id of a cluster: how nodes get it, and what keeps a cluster apart from one that was begun from the same files. */
import { expect, spyOn, test } from "bun:test";
import { renameSync } from "node:fs";
import { reasonOf } from "../../../core/reasons.ts";
import { parseTopology } from "../../../core/topology.ts";
import { ClusterIdentity } from "../../../edge/node/membership/cluster_identity.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { NodeOptions } from "../../../mod.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

const otherId = "ab".repeat(16);
const acceptors = [1, 2, 3];

interface Site extends AsyncDisposable {
  readonly cluster: Cluster;
  /** For the next start of any node. */
  readonly settings: { clusterId?: string };
  readonly crashes: string[];
}

/** Up to three acceptors. Further nodes are learners. */
async function start(count: number, options: Partial<NodeOptions> = {}): Promise<Site> {
  const names = Array.from({ length: count }, (_, at) => `n${at + 1}`);
  const [settings, crashes] = [{}, [] as string[]];
  const topology = withMeta(parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [{ name: "main", acceptors: names.slice(0, 3), keys: [{}] }],
  }));
  const cluster = await Cluster.start(topology, {
    delayMs: () => 1,
    durability: options.durability ?? "sync",
    segmentBytes: 1 << 18,
    options: (name) => ({
      ...options,
      ...settings,
      onCrash: ({ message }) => void crashes.push(`${name}: ${message}`),
    }),
  });
  await write(cluster);
  return { cluster, settings, crashes, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

async function write(cluster: Cluster, nodes = cluster.ids): Promise<void> {
  await cluster.ready(...nodes);
  await cluster.node(1).kv.put("paid", "yes");
  await cluster.sleep(2_000);
}

/** Begins the cluster anew, without an id, as releases before 0.4.0 did. */
async function beginWithoutId(cluster: Cluster, nodes = cluster.ids): Promise<void> {
  using _ = spyOn(ClusterIdentity.prototype, "start").mockImplementation(() => {});
  await cluster.restart(nodes, wipe);
  await write(cluster, nodes);
}

async function idOf(cluster: Cluster, node: number): Promise<string> {
  return (await until(`n${node} has an id`, async () => (await cluster.node(node).status()).clusterId))!;
}

function read(cluster: Cluster, node: number): Promise<string> {
  return cluster.node(node).kv.get("paid", { timeoutMs: 3_000 })
    .then((entry) => entry?.text() ?? "absent", () => "unavailable");
}

/** While n4 is off, the acceptors begin an empty cluster, which has several elections. */
async function beginAgain(cluster: Cluster): Promise<void> {
  cluster.kill(4);
  for (const change of [wipe, undefined, undefined, undefined]) {
    await cluster.restart(acceptors, change);
    await cluster.sleep(3_000);
  }
  expect(await read(cluster, 1)).toBe("absent");
}

async function recoverFromSurvivor(cluster: Cluster): Promise<void> {
  cluster.kill(...acceptors);
  await cluster.restart([4]);
  await cluster.restart(acceptors, wipe);
  await cluster.sleep(4_000);
  expect(await cluster.carillon(4, ["recover", "--lose", "n1,n2,n3"])).toMatchObject({ code: 0 });
  expect(await read(cluster, 1)).toBe("yes");
}

slow.test.each([["udp", "sync"], ["h2", "async"]] as const)(
  "the last copy stays out of an empty cluster, and both sides say why: %s, %s",
  async (driver, durability) => {
    const refusing = new Set<string>();
    await using site = await start(4, {
      links: { driver },
      durability,
      onEvent: ({ kind, node }) => void (kind === "other-cluster" && refusing.add(node)),
    });
    const { cluster, crashes } = site;
    const old = await idOf(cluster, 4);
    await beginAgain(cluster);
    const young = await idOf(cluster, 1);
    await cluster.open(4);
    await cluster.sleep(1_200);
    expect((await cluster.node(4).status()).nodes.map(({ connected }) => connected)).toEqual([
      false,
      false,
      false,
      true,
    ]);
    expect((await fetch(`${cluster.url(1)}/v1/cluster?node=n4`)).ok).toBe(false);
    await cluster.sleep(3_000);
    expect(crashes).toEqual([
      expect.stringMatching(`^n4: .*cluster ${old}, and its peers to cluster ${young}`),
    ]);
    expect(refusing.size).toBe(4);
    expect(await (await cluster.client(1)).admin.metrics()).toContain("carillon_other_cluster_peers 1");
    expect((await cluster.carillon(1, ["doctor"])).stdout).toContain(`n4 to ${old}; n1, n2, n3 to ${young}`);
    await recoverFromSurvivor(cluster);
    expect(await idOf(cluster, 1)).toBe(old);
  },
);

slow.test.each(["udp", "h2"] as const)(
  "the handshake alone keeps another cluster out: %s",
  async (driver) => {
    await using site = await start(3, { links: { driver } });
    const { cluster, settings } = site;
    settings.clusterId = otherId;
    const heal = cluster.isolate([3]);
    await cluster.restart([3], wipe);
    for (const node of [1, 3]) cluster.running(node).link!.send = () => {};
    cluster.kill(2);
    heal();
    await cluster.sleep(3_000);
    expect([1, 3].map((node) => [...cluster.running(node).cluster.foreigners().keys()])).toEqual([[3], [1]]);
  },
);

slow.test.each(["udp", "h2"] as const)(
  "an open channel serves no peer that turns out to be foreign: %s",
  async (driver) => {
    await using site = await start(2, { links: { driver } });
    const { cluster } = site;
    const ask = async () => (await fetch(`${cluster.url(1)}/v1/cluster?node=n2`)).ok;
    expect(await ask()).toBe(true);
    // Only the serving side knows, as just after it has stored its id.
    cluster.running(2).cluster.gate.refuses = (peer) => peer === 1;
    expect(await ask()).toBe(false);
  },
);

slow.test("a node that has missed the id stays out of an empty cluster", async () => {
  await using site = await start(4);
  const { cluster, crashes } = site;
  await beginWithoutId(cluster);
  await beginAgain(cluster);
  await cluster.open(4);
  await cluster.sleep(3_000);
  expect(crashes).toEqual([expect.stringMatching(/^n4: .*have begun an empty cluster/)]);
  const metrics = await Promise.all(
    acceptors.map(async (node) => (await cluster.client(node)).admin.metrics()),
  );
  expect(metrics.join()).toContain("carillon_other_cluster_peers 1");
  expect((await cluster.carillon(1, ["doctor"])).stdout).toContain(`n4 to ${"f".repeat(32)}`);
  await recoverFromSurvivor(cluster);
});

slow.test.each(["udp", "h2"] as const)(
  "an empty cluster reports a survivor that its files do not list: %s",
  async (driver) => {
    await using site = await start(4, { links: { driver } });
    const { cluster } = site;
    const { topology } = cluster;
    cluster.kill(4);
    const groups = [{ name: "main", keys: [{}] }];
    Object.assign(cluster, {
      topology: withMeta(parseTopology({ nodes: topology.nodes.slice(0, 3), groups })),
    });
    await cluster.restart(acceptors, wipe);
    await cluster.ready();
    Object.assign(cluster, { topology });
    await cluster.open(4);
    await cluster.sleep(12_000);
    expect(await (await cluster.client(1)).admin.metrics()).toContain(
      'carillon_unmet_goals{kind="unknown-peer"} 1',
    );
    expect((await cluster.carillon(1, ["doctor"])).stdout).toContain(
      "a node with id 4, which this cluster does not list",
    );
  },
);

slow.test("without any id, the first ballots keep a survivor out of an empty cluster", async () => {
  await using site = await start(4);
  const { cluster, crashes } = site;
  await beginWithoutId(cluster);
  cluster.kill(4);
  await beginWithoutId(cluster, acceptors);
  await cluster.open(4);
  await cluster.sleep(3_000);
  expect(crashes).toEqual([expect.stringMatching(/^n4: .*have begun an empty cluster/)]);
});

slow.test("a survivor does not roll back to a cluster that has no id yet", async () => {
  await using site = await start(4);
  const { cluster, crashes } = site;
  cluster.kill(4);
  await beginWithoutId(cluster, acceptors);
  await cluster.node(1).kv.delete("paid");
  await cluster.open(4);
  await cluster.sleep(3_000);
  await cluster.restart(acceptors);
  await cluster.sleep(6_000);
  expect(crashes).toEqual([expect.stringMatching(/^n4: .*have begun an empty cluster/)]);
  await recoverFromSurvivor(cluster);
});

slow.test("an upgraded cluster gets an id, and a recovery from a copy without it keeps it", async () => {
  await using site = await start(5);
  const { cluster, settings, crashes } = site;
  await beginWithoutId(cluster);
  expect((await cluster.carillon(1, ["config", "export"])).stdout).not.toContain('id = "');
  cluster.kill(4, 5);
  await cluster.restart(acceptors);
  const id = await idOf(cluster, 1);
  expect((await cluster.carillon(1, ["config", "export"])).stdout).toContain(`\nid = "${id}"\n`);
  await cluster.open(5);
  expect(await idOf(cluster, 5)).toBe(id);

  settings.clusterId = id;
  cluster.kill(...acceptors);
  await cluster.restart([5], wipe);
  await recoverFromSurvivor(cluster);
  expect([await idOf(cluster, 4), await idOf(cluster, 1), crashes]).toEqual([id, id, []]);
  expect(cluster.notices.join()).toContain(`proposes ${id} from cluster.id`);
});

slow.test("with cluster.id, one empty node rejoins, but all of them begin no cluster", async () => {
  await using site = await start(3);
  const { cluster, settings } = site;
  const id = settings.clusterId = await idOf(cluster, 1);
  await cluster.restart([1], wipe);
  await cluster.ready();
  expect([await read(cluster, 1), await idOf(cluster, 1)]).toEqual(["yes", id]);

  await cluster.restart(acceptors, (directory) => renameSync(directory, `${directory}.volume`));
  await cluster.sleep(6_000);
  expect(await read(cluster, 1)).toBe("unavailable");
  expect((await cluster.node(1).status()).notReady.join()).toContain(`the data of cluster ${id}`);
  expect(cluster.notices.join()).toContain("that the volume is mounted");
  const { kv } = cluster.node(1);
  expect(await kv.get("a", { timeoutMs: 500 }).catch(reasonOf)).toMatchObject({ kind: "unconfirmed" });
  expect(await kv.put("a", "1").catch(reasonOf)).toMatchObject({ kind: "unconfirmed" });
  await cluster.restart(acceptors, (directory) => {
    wipe(directory);
    renameSync(`${directory}.volume`, directory);
  });
  await cluster.ready();
  expect(await read(cluster, 1)).toBe("yes");
});

slow.test("one node's cluster.id keeps the others from beginning, until it is removed", async () => {
  await using site = await start(4);
  const { cluster, settings } = site;
  settings.clusterId = await idOf(cluster, 1);
  cluster.kill(...acceptors);
  await cluster.restart([4], wipe);
  delete settings.clusterId;
  await cluster.restart(acceptors, wipe);
  await cluster.sleep(4_000);
  expect(await read(cluster, 1)).toBe("unavailable");
  await cluster.restart([4]);
  await cluster.ready();
  expect(await read(cluster, 1)).toBe("absent");
});

slow.test("a wrong cluster.id stops only its own node", async () => {
  await using site = await start(3);
  const { cluster, settings, crashes } = site;
  const id = await idOf(cluster, 1);
  settings.clusterId = otherId;
  expect(await cluster.restart([3]).catch(reasonOf)).toMatchObject({ kind: "other-cluster", subject: id });
  await cluster.restart([3], wipe);
  await cluster.sleep(4_000);
  expect(crashes).toEqual([expect.stringMatching(`^n3: .*the other nodes belong to cluster ${id}`)]);
  await cluster.restart([2, 3], wipe);
  await cluster.sleep(4_000);
  expect(crashes).toHaveLength(1);
  expect((await cluster.node(1).status()).notReady.join()).toContain(`another cluster, ${otherId}`);
});

test("a standalone node with cluster.id does not start on an empty directory", async () => {
  await using site = await start(1);
  const { cluster, settings } = site;
  settings.clusterId = await idOf(cluster, 1);
  await cluster.restart([1]);
  expect(await read(cluster, 1)).toBe("yes");
  expect(await cluster.restart([1], wipe).catch(reasonOf)).toMatchObject({ kind: "cluster-not-found" });
});

slow.test("a cluster in memory has no id, and begins again", async () => {
  await using site = await start(3, { durability: "memory", clusterId: otherId });
  const { cluster } = site;
  expect((await cluster.node(1).status()).clusterId).toBeUndefined();
  await cluster.restart(acceptors);
  await cluster.ready();
  expect(await read(cluster, 1)).toBe("absent");
});

slow.test.each(["udp", "h2"] as const)(
  "a removed node is told so, but only by its own cluster: %s",
  async (driver) => {
    await using site = await start(4, { links: { driver } });
    const { cluster, settings, crashes } = site;
    cluster.kill(4);
    await cluster.sleep(2_000);
    expect(await cluster.carillon(1, ["nodes", "remove", "n4"])).toMatchObject({ code: 0 });
    await cluster.open(4);
    await cluster.sleep(2_000);
    expect(crashes).toEqual([expect.stringMatching(/^n4: .*the cluster has removed it/)]);
    settings.clusterId = otherId;
    await cluster.restart([4], wipe);
    await cluster.sleep(2_000);
    expect(cluster.running(4).isRemoved).toBe(false);
  },
);

slow.test.each([["an empty", wipe], ["its", undefined]])(
  "a node that returns with %s directory does not deny a group that it has missed",
  async (_, change) => {
    await using site = await start(4);
    const { cluster } = site;
    const codeOf = (group: string) =>
      cluster.node(4).multicast([group], "x").then(() => "ok", ({ code }) => code);
    const heal = cluster.isolate([4]);
    await cluster.node(1).admin.addGroup("later", { acceptors: ["n1"] });
    await cluster.restart([4], change);
    // The call of an empty node fails at the gate.
    expect(await codeOf("later")).toBe(change === wipe ? "no-quorum" : "joining");
    heal();
    await cluster.sleep(5_000);
    expect([await codeOf("later"), await codeOf("never")]).toEqual(["ok", "not-found"]);
  },
);
