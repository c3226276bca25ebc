/** A file founds a cluster, and from then on only the cluster's record counts. */
import { expect, spyOn, test } from "bun:test";
import { existsSync } from "node:fs";
import { reasonOf } from "../../../core/reasons.ts";
import { type ClusterInput, parseCluster } from "../../../edge/cluster/regions/input.ts";
import { differenceNotice } from "../../../edge/node/membership/differences.ts";
import { ConfigFile } from "../../../edge/cluster/store/config_file.ts";
import { formatPosition, start } from "../../../core/position.ts";
import { gateOf } from "../../../services/call/gate.ts";
import { wipe } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { freePorts } from "../../harness/ports.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { type File, key, rightAnswers, Site, splitAt, whole } from "./edit_kit.ts";

const advice = /differs from the cluster's configuration.*carillon config apply FILE/;

function noticesOf({ cluster }: Site, node: string): string[] {
  return cluster.notices.filter((notice) => notice.startsWith(`${node}: `) && advice.test(notice));
}

/** Three nodes, of which n3 has another file. It has not heard from the others yet. */
async function founders(file: File, other: File): Promise<Site> {
  const site = await Site.open(3, file);
  site.cluster.kill(...site.cluster.names);
  await site.edit(other, ["n3"], wipe);
  await site.edit(file, ["n1", "n2"], wipe);
  return site;
}

test("a new cluster has stored its configuration when it is ready", async () => {
  await using site = await Site.start(3, splitAt("x"));
  expect(site.cluster.names.map((node) => site.versionAt(node))).toEqual([1, 1, 1]);
  expect(site.cluster.notices).toEqual([]);
});

slow.test.each<[string, File]>([
  ["a boundary", splitAt("m")],
  ["a group more", {
    groups: [...splitAt("x", { keys: [{ to: "m" }] }).groups!, {
      name: "third",
      acceptors: ["n3"],
      keys: [{ from: "m", to: "x" }],
    }],
  }],
  ["other acceptors", splitAt("m", {}, { acceptors: ["n3"] })],
])("of founders with different files, one wins: %s", async (_, other) => {
  await using site = await founders(splitAt("x"), other);
  const { cluster } = site;
  const inserted = await Promise.all(cluster.names.map((node) => cluster.node(node).kv.insert(key, "Ada")));
  expect(inserted.filter(({ ok }) => ok)).toHaveLength(1);
  for (const node of cluster.names) expect(await site.answersAt(node)).toEqual(rightAnswers);
  expect(cluster.names.filter((node) => noticesOf(site, node).length > 0).join()).toMatch(/^(n3|n1,n2)$/);
  expect((await cluster.node("n1").admin.check()).findings).toEqual([]);
});

slow.test("a node whose file has another merge stops once, and then follows the cluster", async () => {
  await using site = await Site.start(3, whole);
  await site.cluster.node("n1").kv.put(key, "Ada");
  await site.edit({ ...whole, merge: "rr" }, ["n3"], wipe);
  expect(reasonOf(await site.refusalOf("n3"))?.kind).toBe("edited-file");
  await site.edit({ ...whole, merge: "rr" }, ["n3"]);
  expect((await site.cluster.node("n3").kv.get(key))?.text()).toBe("Ada");
});

test.each<[string, number, File, File]>([
  ["a boundary", 3, splitAt("x"), splitAt("m")],
  ["a group less", 3, splitAt("m"), whole],
  ["a standalone node with a group less", 1, splitAt("m"), whole],
  ["a standalone node with a new group", 1, whole, splitAt("m")],
])("a node with an edited file follows the record, and says so: %s", async (_, count, before, after) => {
  await using site = await Site.start(count, before);
  if (before !== whole) await site.untilStored("n1");
  await site.cluster.node("n1").kv.put(key, "Ada");
  const owner = await site.ownerOf(key);
  expect(await site.edit(after)).toBeUndefined();
  expect([await site.answersAt("n1"), await site.ownerOf(key)]).toEqual([rightAnswers, owner]);
  expect(noticesOf(site, "n1")).toHaveLength(1);
  // Doctor finds nothing wrong with the keys.
  expect((await site.cluster.node("n1").admin.check()).findings).toEqual([]);
});

test("an edit of prefixes is reported, but not a tenant that was placed elsewhere", () => {
  const nodes = [{ name: "n1", region: "fra" }, { name: "n2", region: "iad" }];
  const file = (prefixes: string[], global = ["global/"]): ClusterInput => ({
    nodes,
    regions: [{ name: "fra", prefixes: ["fra/"] }, { name: "iad", prefixes }],
    global: { prefixes: global },
  });
  const notice = (own: ClusterInput, stored: ClusterInput): string | null =>
    differenceNotice(parseCluster(own), own, parseCluster(stored));
  expect(notice(file(["iad/", "user/"]), file(["iad/"]))).toMatch(/iad.* differs in prefixes/);
  expect(notice(file(["iad/"], ["all/"]), file(["iad/"]))).toMatch(/global.* differs in prefixes/);
  expect(notice(file(["iad/"]), file(["iad/", "fra/tenant/7/"]))).toBeNull();
});

test("a standalone node with one group stores no configuration", async () => {
  await using site = await Site.start(1, whole);
  await site.cluster.node("n1").kv.put(key, "Ada");
  expect([site.versionAt("n1"), existsSync(`${site.cluster.directory("n1")}/cluster`)]).toEqual([0, false]);
});

test("an empty node follows the stored configuration from its first call", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n1").kv.put(key, "Ada");
  await site.edit(splitAt("m"), ["n3"], wipe);
  expect(await site.answersAt("n3")).toEqual(rightAnswers);
});

slow.test("an empty node's first multicast, append and delivery use the cluster's groups", async () => {
  await using site = await Site.start(3, splitAt("x"));
  const { cluster } = site;
  await cluster.node("n1").log("orders").create({ group: "second" });
  // With this file, the node has nothing to do with the group.
  const others = ["n1", "n2"];
  await site.edit(splitAt("x", {}, { acceptors: others, learners: others, proposers: others }), ["n3"], wipe);
  const node = cluster.node("n3");
  const deliveries = node.deliveries(["second"], { after: "start" });
  await Promise.all([node.multicast(["main", "second"], "hello"), node.log("orders").append("one")]);
  for await (const { kind } of deliveries) if (kind === "message") break;
});

slow.test("an empty node orders no message in a group that only its file has", async () => {
  await using site = await Site.start(3, whole);
  await site.edit(splitAt("x"), ["n3"], wipe);
  const sent = site.cluster.node("n3").multicast(["second"], "hello");
  expect(await sent.catch(({ code }) => code)).toMatch(/^(not-found|joining)$/);
});

test("calls pass the gate in their order", async () => {
  await using site = await Site.open(3, whole);
  const { kv } = site.cluster.node("n1");
  const puts = Array.from({ length: 20 }, (_, at) => kv.put(key, String(at)));
  const versions = (await Promise.all(puts)).map((result) => result.ok ? result.version : "");
  expect(versions).toEqual([...new Set(versions)].sort());
});

test("the wait at the gate counts towards a call's timeout", async () => {
  await using site = await Site.start(1, whole);
  const { cluster } = site;
  const gate = gateOf(cluster.at("n1").context);
  gate.close();
  const rest = gate.pass(() => "wait", { timeoutMs: 400 }, ({ timeoutMs }) => Promise.resolve(timeoutMs));
  await expect(cluster.node("n1").log("orders").append("one", { timeoutMs: 300 })).rejects.toMatchObject({
    code: "timeout",
    outcome: "none",
  });
  gate.open();
  expect(await rest).toBeLessThanOrEqual(100);
});

slow.test("a watch waits until the cluster has formed, while a call says what is missing", async () => {
  await using site = await Site.open(3, whole);
  const { cluster } = site;
  const heal = cluster.isolate(["n1"]);
  const { kv } = cluster.node("n1");
  const first = kv.watch({ prefix: "user/" }, { after: formatPosition(start) })[Symbol.asyncIterator]();
  const change = (async () => {
    for (;;) if ((await first.next()).value?.kind === "put") return "put";
  })();
  await expect(kv.get(key)).rejects.toThrow("cannot tell yet whether the cluster is new");
  await cluster.sleep(20_000);
  heal();
  await cluster.ready();
  await kv.put(key, "Ada");
  expect(await change).toBe("put");
  await first.return!();
});

/** The groups `second` and `third` need only n6. The configuration group is on n1 to n5. */
function withRegion(bound: string): File {
  const home = { acceptors: ["n6"], learners: ["n6", "n7", "n8"] };
  return {
    groups: [
      { name: "main", keys: [{ to: "a" }], acceptors: ["n1", "n2", "n3", "n4", "n5"] },
      { name: "second", keys: [{ from: "a", to: bound }], ...home },
      { name: "third", keys: [{ from: bound }], ...home },
    ],
  };
}

slow.test(
  "without the configuration group, an empty node takes a peer's configuration",
  reaching(["empty node: a peer confirms its configuration"], async () => {
    await using site = await Site.start(8, withRegion("x"));
    const { cluster } = site;
    await cluster.node("n6").kv.put(key, "Ada");
    cluster.kill("n1", "n2", "n3", "n4", "n5");
    await cluster.sleep(2_000);
    await site.edit(withRegion("m"), ["n7"], wipe);
    expect(await site.answersAt("n7")).toEqual(rightAnswers);
    await site.edit(withRegion("m"), ["n6"]);
    expect(await site.answersAt("n6")).toEqual(rightAnswers);
  }),
);

slow.test("empty nodes with the same wrong file do not confirm each other", async () => {
  await using site = await Site.startFromFiles(8, withRegion("x"));
  const { cluster } = site;
  await cluster.node("n6").kv.put(key, "Ada");
  cluster.kill("n1", "n2", "n3", "n4", "n5");
  await cluster.sleep(2_000);
  await site.edit(withRegion("m"), ["n7", "n8"], wipe);
  await cluster.sleep(1_000);
  await site.edit(withRegion("m"), ["n7", "n8"]);
  expect(await Promise.all([site.answersAt("n7"), site.answersAt("n8")])).toEqual([[], []]);
  // A node that has data of this file serves by it.
  await site.edit(withRegion("x"), ["n6"]);
  expect(await site.answersAt("n6")).toEqual(rightAnswers);
});

slow.test.each([1, 3])("of %d, a node that was killed before it saved a change shows it", async (count) => {
  await using site = await Site.start(count, splitAt("x"));
  const { cluster } = site;
  await site.untilStored("n1");
  await until("it is saved", () => existsSync(`${cluster.directory("n1")}/cluster`));
  const save = spyOn(ConfigFile.prototype, "save").mockReturnValue(new Promise(() => {}));
  const { version } = await cluster.node("n1").admin.addGroup("third", { acceptors: ["n1"] });
  cluster.kill(...cluster.names);
  save.mockRestore();
  await cluster.open(...cluster.names);
  await cluster.ready("n1");
  expect((await cluster.node("n1").admin.config()).version).toBeGreaterThanOrEqual(version);
});

slow.test("all nodes may change their addresses at once", async () => {
  await using site = await Site.start(3, whole);
  const { cluster } = site;
  await cluster.node("n1").kv.put(key, "Ada");
  await cluster.stop(...cluster.names);
  const ports = await freePorts(3);
  const nodes = cluster.topology.nodes.map((node, at) => ({ ...node, link: `127.0.0.1:${ports[at]}` }));
  Object.assign(cluster, { topology: { ...cluster.topology, nodes } });
  await cluster.restart(cluster.names);
  await cluster.ready();
  const stored = (node: string): string =>
    cluster.control(node).config().nodes.map(({ link }) => link).join();
  const wanted = nodes.map(({ link }) => link).join();
  await until("all have announced", () => cluster.names.every((node) => stored(node) === wanted));
  expect((await cluster.node("n3").kv.get(key))?.text()).toBe("Ada");
});
