/** Edits of the configuration file that give keys to another group, or take replicas away. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { runtime } from "#runtime";
import { reasonOf } from "../../../core/reasons.ts";
import { layoutKey, readLayout } from "../../../edge/cluster/store/shared_layout.ts";
import { checkedText, readCheckedText } from "../../../edge/formats/checked_text.ts";
import { wipe } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { hurried, kindsWith } from "../storage/checkpoints/erasure_kit.ts";
import { type File, Site, splitAt, whole } from "./edit_kit.ts";

/** Leaves what 0.4.0 records. */
function asOlder(directory: string, kept = {}): void {
  const { layout: _, formerRoles: __, ...rest } = readCheckedText(
    readFileSync(`${directory}/members`),
    runtime.crc32,
  )!;
  writeFileSync(`${directory}/members`, checkedText({ ...rest, ...kept }, runtime.crc32));
}

test("a node refuses a boundary that would hide a key, and its advice moves the key", async () => {
  await using site = await Site.start(1, splitAt("x"));
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  const refusal = await site.edit(splitAt("m"));
  expect(refusal?.message).toBe(
    'Cannot use this configuration: it gives all keys from "m" before "x" to group "second", but group "main" stores some, ' +
      "which would be hidden. Nothing was deleted: an edit moves no data. Restore the previous groups and key ranges in the file " +
      "of every node, and restart the nodes that had the edit. Then move the keys; try: carillon keys move second --from m --before x",
  );
  expect(await site.edit(splitAt("m"))).toBeDefined();
  expect(await site.edit(splitAt("x"))).toBeUndefined();
  await site.follow(refusal);
  // The stored configuration now overrides any file.
  expect(await site.edit(splitAt("c"))).toBeUndefined();
  expect([await site.read("n1", "user/ada"), await site.ownerOf("user/ada")]).toEqual(["Ada", "second"]);
});

const inRegions = (prefixes: string[]): File => ({
  nodes: [{ name: "n1", region: "fra" }, { name: "n2", region: "iad" }],
  regions: [{ name: "fra" }, { name: "iad", prefixes }],
});

slow.test.each<[string, number, File, File]>([
  ["a new group", 1, whole, splitAt("m")],
  ["a new group, after 0.4.0", 1, whole, splitAt("m")],
  ["a new group of three nodes", 3, whole, splitAt("m")],
  ["swapped ranges", 3, splitAt("x"), splitAt("x", { keys: [{ from: "x" }] }, { keys: [{ to: "x" }] })],
  ["a prefix of a region", 2, inRegions(["iad/"]), inRegions(["iad/", "user/"])],
])("an edit is refused, undone and made by commands: %s", async (name, count, before, after) => {
  await using site = await Site.start(count, before);
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  const owner = await site.ownerOf("user/ada");
  const refusal = await site.edit(
    after,
    undefined,
    name.endsWith("0.4.0") ? asOlder : undefined,
  ) ?? await site.refusalOf("n1");
  for (const node of count > 1 ? site.cluster.names : []) {
    expect(reasonOf(await site.refusalOf(node))?.kind).toBe("edited-file");
  }
  expect(await site.edit(before)).toBeUndefined();
  await site.cluster.settled();
  await site.follow(refusal);
  expect(await site.read("n1", "user/ada")).toBe("Ada");
  expect(await site.ownerOf("user/ada")).not.toBe(owner);
});

slow.test("a range that no group would own is refused, and so is a split of etcd's keys", async () => {
  await using site = await Site.start(1, splitAt("x"));
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  expect((await site.edit(splitAt("x", { keys: [{ to: "m" }] })))?.message).toEndWith(
    "must be deleted before such an edit",
  );
  await site.edit(splitAt("x"));
  await site.cluster.node("n1").kv.delete("user/ada");
  await site.cluster.node("n1").kv.put("etcd/counter", "");
  const refusal = await site.edit(splitAt("etcd/keys/"));
  expect(reasonOf(refusal)?.next).toBe("carillon keys move second --from etcd/ --before x");
});

slow.test("an acknowledged transaction counts, although its decision is in no journal", async () => {
  await using site = await Site.start(1, splitAt("x"));
  await site.cluster.node("n1").txn().put("user/ada", "Ada").put("z", "1").commit();
  expect(reasonOf(await site.edit(splitAt("m")))?.kind).toBe("edited-file");
});

slow.test.each([1, 3])(
  "an edit across empty key space takes effect, with its new group: %d nodes",
  async (count) => {
    await using site = await Site.start(count, whole);
    const { cluster } = site;
    await cluster.node("n1").kv.put("a", "1");
    await cluster.node("n1").kv.put("user/gone", "1");
    await cluster.node("n1").kv.delete("user/gone");
    expect(await site.edit(splitAt("m"))).toBeUndefined();
    await cluster.node("n1").kv.put("user/ada", "Ada");
    await site.edit(splitAt("m"));
    await cluster.ready();
    expect([await site.read("n1", "user/ada"), await site.ownerOf("user/ada"), site.crashes.size]).toEqual([
      "Ada",
      "second",
      0,
    ]);
    expect(await site.goals("n1")).toEqual([]);
  },
);

slow.test("during a rolling restart, only the nodes without the edit serve the range", async () => {
  await using site = await Site.start(3, splitAt("x"));
  const { cluster } = site;
  await site.edit(splitAt("m"), ["n1"]);
  await cluster.ready();
  await cluster.node("n1").kv.put("a", "1");
  await cluster.node("n2").kv.put("user/ada", "Ada");
  expect(await site.read("n1", "user/ada")).toBe("unavailable");
  expect(await site.goals("n2")).toEqual(["edit-pending"]);
  const change = await cluster.carillon("n1", [
    "groups",
    "add",
    "third",
    "--acceptors",
    "n1",
    "--timeout",
    "1s",
  ]);
  expect(change.stderr).toContain("that edit has yet to be accepted");
  await cluster.node("n2").kv.delete("user/ada");
  for (const node of ["n2", "n3"]) {
    await site.edit(splitAt("m"), [node]);
    await cluster.ready();
  }
  await cluster.node("n3").kv.put("user/ada", "Ada");
  expect([await site.read("n1", "user/ada"), await site.ownerOf("user/ada"), site.crashes.size]).toEqual([
    "Ada",
    "second",
    0,
  ]);
});

slow.test.each(["without a replica", "down during the write", "empty"])(
  "a node that lacks the keys refuses too: %s",
  async (how) => {
    const main = how === "without a replica" ? { acceptors: ["n1", "n2"], learners: ["n1", "n2"] } : {};
    const before = how === "empty" ? whole : splitAt("x", main);
    await using site = await Site.start(3, before);
    if (how === "down during the write") site.cluster.kill("n3");
    await site.cluster.node("n1").kv.put("user/ada", "Ada");
    await site.edit(splitAt("m", main), ["n3"], how === "empty" ? wipe : undefined);
    if (how !== "empty") expect(await site.read("n3", "user/ada")).toBe("unavailable");
    expect(reasonOf(await site.refusalOf("n3"))?.kind).toBe("edited-file");
    expect(await site.edit(before, ["n3"])).toBeUndefined();
    await site.cluster.ready();
    expect(await site.read("n3", "user/ada")).toBe("Ada");
  },
);

slow.test("a node that has missed an accepted edit refuses its outdated file", async () => {
  await using site = await Site.start(3, splitAt("x"));
  site.cluster.kill("n3");
  await site.edit(splitAt("m"), ["n1", "n2"]);
  await site.cluster.node("n1").kv.put("user/ada", "Ada", { timeoutMs: 10_000 });
  await site.edit(splitAt("x"), ["n3"]);
  expect(reasonOf(await site.refusalOf("n3"))?.subject).toBe("second");
  await site.edit(splitAt("m"), ["n3"]);
  await site.cluster.ready();
  expect(await site.read("n3", "user/ada")).toBe("Ada");
});

slow.test("a node that was down during a move accepts the file that follows it", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  await site.cluster.stop("n3");
  await site.cluster.carillon("n1", ["keys", "move", "second", "--from", "m", "--before", "x"]);
  await site.edit(splitAt("m"), ["n3"]);
  await site.cluster.ready();
  expect([await site.read("n3", "user/ada"), site.crashes.size]).toEqual(["Ada", 0]);
});

slow.test("a boundary that moves in the restart that upgrades a standalone node is refused", async () => {
  await using site = await Site.start(1, splitAt("x"));
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  const refusal = await site.edit(splitAt("m"), undefined, asOlder);
  expect(reasonOf(refusal)?.next).toBe("carillon keys move second --from m");
  expect((await site.edit(splitAt("m")))?.message).toBe(refusal!.message);
  expect(await site.edit(splitAt("x"))).toBeUndefined();
  await site.follow(refusal);
  expect([await site.read("n1", "user/ada"), await site.ownerOf("user/ada")]).toEqual(["Ada", "second"]);
});

slow.test("so it is with the merge rr, but not if the key is from an earlier run", async () => {
  const file = (bound: string): File => ({
    merge: "rr",
    groups: [...splitAt(bound).groups!, { name: "all", spans: ["main", "second"] }],
  });
  await using site = await Site.start(1, file("x"));
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  expect(reasonOf(await site.edit(file("m"), undefined, asOlder))?.kind).toBe("edited-file");
  expect(await site.edit(file("x"))).toBeUndefined();
  await site.cluster.node("n1").kv.put("a", "written in the last run");
  expect(await site.edit(file("m"), undefined, asOlder)).toBeUndefined();
});

async function expectAllToAdviseMove(site: Site, from: string): Promise<void> {
  for (const node of site.cluster.names) {
    expect(reasonOf(await site.refusalOf(node))?.next).toBe(`carillon keys move second --from ${from}`);
  }
}

/** Also leaves the configuration group as 0.4.0 does. */
async function upgrade(site: Site, file: File): Promise<void> {
  await site.cluster.at("n1").cluster!.delete(layoutKey);
  await site.edit(file, undefined, asOlder);
}

slow.test("a cluster that is edited and upgraded as a whole refuses, if a node wrote such a key in its last run", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n2").kv.put("user/ada", "Ada");
  await upgrade(site, splitAt("m"));
  const early = await Promise.all(site.cluster.names.map((node) => site.read(node, "user/ada")));
  expect(early).toEqual(["unavailable", "unavailable", "unavailable"]);
  const fixture = readFileSync(new URL("../../data/file_layout_1_inferred", import.meta.url), "utf8").trim();
  expect((await site.cluster.at("n1").cluster!.get(layoutKey))?.text()).toBe(fixture);
  for (let starts = 0; starts < 2; starts++) {
    if (starts > 0) await site.edit(splitAt("m"));
    await expectAllToAdviseMove(site, "m");
  }
  await site.edit(splitAt("x"));
  await site.cluster.ready();
  await site.cluster.node("n3").kv.put("z", "1");
  expect([await site.read("n1", "user/ada"), site.crashes.size]).toEqual(["Ada", 0]);
});

slow.test("a node that restarts before it has a quorum still shows the writes from before its upgrade", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n2").kv.put("user/ada", "Ada");
  await site.cluster.at("n1").cluster!.delete(layoutKey);
  await site.cluster.stop("n1", "n3");
  await site.edit(splitAt("m"), ["n2"], asOlder);
  await site.cluster.sleep(15_000);
  await site.cluster.stop("n2");
  await site.edit(splitAt("m"), undefined, (directory) => {
    if (directory !== site.cluster.directory("n2")) asOlder(directory);
  });
  await expectAllToAdviseMove(site, "m");
});

slow.test("a cluster that has refused one edit at its upgrade refuses another that hides the key", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n2").kv.put("user/ada", "Ada");
  await upgrade(site, splitAt("m"));
  for (const node of site.cluster.names) await site.refusalOf(node);
  await site.edit(splitAt("p"));
  await expectAllToAdviseMove(site, "p");
  await site.edit(splitAt("x"));
  await site.cluster.ready();
  await site.cluster.node("n3").kv.put("z", "1");
  expect([await site.read("n1", "user/ada"), site.crashes.size]).toEqual(["Ada", 0]);
});

slow.test("a refused new group at an upgrade does not let the next edit hide the key", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n2").kv.put("user/ada", "Ada");
  const { groups = [] } = splitAt("x", { keys: [{ to: "m" }] });
  await upgrade(site, { groups: [...groups, { name: "third", keys: [{ from: "m", to: "x" }] }] });
  for (const node of site.cluster.names) await site.refusalOf(node);
  await site.edit(splitAt("m"));
  for (const node of site.cluster.names) {
    expect(reasonOf(await site.refusalOf(node))?.kind).toBe("edited-file");
  }
  await site.edit(splitAt("x"));
  await site.cluster.ready();
  expect(await site.read("n1", "user/ada")).toBe("Ada");
});

slow.test("the writes of a rollback count at every later attempt to upgrade", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n2").kv.put("user/ada", "Ada");
  // An earlier attempt has named a run before that of the write, and the earlier release has kept the field.
  await site.cluster.at("n1").cluster!.delete(layoutKey);
  await site.edit(splitAt("m"), undefined, (directory) => asOlder(directory, { lastIncarnation: 0 }));
  for (const node of site.cluster.names) await site.refusalOf(node);
  await site.edit(splitAt("p"));
  await expectAllToAdviseMove(site, "p");
});

slow.test("a cluster that has run with the edit before its upgrade opens", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n2").kv.put("user/ada", "Ada");
  // No record shows which file this run has had.
  await site.edit(splitAt("x"));
  await site.cluster.ready();
  await site.cluster.sleep(500);
  await upgrade(site, splitAt("m"));
  await site.cluster.sleep(6_000);
  expect([site.crashes.size, (await site.goals("n1"))[0]]).toEqual([0, "keys-hidden"]);
});

slow.test("the restart that upgrades a standalone node may move a boundary across empty key space, and records the ranges", async () => {
  await using site = await Site.start(1, splitAt("x"));
  await site.cluster.node("n1").kv.put("a", "1");
  expect(await site.edit(splitAt("m"), undefined, asOlder)).toBeUndefined();
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  expect(reasonOf(await site.edit(splitAt("x")))?.subject).toBe("second");
});

slow.test("a cluster that is upgraded as a whole starts while a node is down, and records its ranges", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  site.cluster.kill("n3");
  await site.edit(splitAt("x"), ["n1", "n2"], asOlder);
  expect((await site.cluster.node("n1").kv.get("user/ada"))?.text()).toBe("Ada");
  expect(readFileSync(`${site.cluster.directory("n1")}/members`, "utf8")).toContain('"layout"');
});

slow.test("a node that was cut off during an edit does not store its outdated file", async () => {
  await using site = await Site.start(3, splitAt("x"));
  const { cluster } = site;
  const heal = cluster.isolate(["n3"]);
  await site.edit(splitAt("m"), ["n1", "n2"]);
  await cluster.node("n1").kv.put("user/ada", "Ada", { timeoutMs: 10_000 });
  heal();
  const change = await cluster.carillon("n3", ["groups", "add", "third", "--acceptors", "n1"]);
  expect(change.stderr).toContain("that edit has yet to be accepted");
  expect(await site.read("n1", "user/ada")).toBe("Ada");
});

slow.test("the accepted ranges are stored in format 1", async () => {
  await using site = await Site.start(3, splitAt("x"));
  const kv = site.cluster.node("n1").components.services.cluster!;
  const fixture = readFileSync(new URL("../../data/file_layout_1", import.meta.url), "utf8").trim();
  expect((await kv.get(layoutKey))?.text()).toBe(fixture);
  expect((await readLayout(kv, {}))?.groups.map(({ name }) => name)).toEqual(["main", "second"]);
  await kv.put(layoutKey, fixture.replace('"format":1', '"format":2'));
  await expect(readLayout(kv, {})).rejects.toThrow("upgrade this node");
});

slow.test("a directory of 0.4.0 that hides keys opens, and raises an alert until it is repaired", async () => {
  await using site = await Site.start(1, splitAt("x"));
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  await site.edit(splitAt("x"));
  await site.cluster.node("n1").kv.put("a", "written in the last run");
  expect(await site.edit(splitAt("m"), undefined, asOlder)).toBeUndefined();
  await site.cluster.sleep(6_000);
  expect(await (await site.cluster.client("n1")).admin.metrics()).toContain(
    'carillon_unmet_goals{kind="keys-hidden"} 1',
  );
  expect((await site.cluster.carillon("n1", ["doctor"])).stdout).toContain(
    "group main stores keys that no call finds",
  );
  expect(await site.cluster.carillon("n1", ["recover", "--repair"])).toMatchObject({ code: 0 });
  expect([await site.read("n1", "user/ada"), await site.goals("n1")]).toEqual(["Ada", []]);
});

slow.test("the logs are found after another group is listed first", async () => {
  await using site = await Site.start(1, whole);
  await site.cluster.node("n1").log("orders").create();
  await site.cluster.node("n1").log("orders").append("first");
  await site.cluster.node("n1").components.checkpoints.makeAll();
  await site.edit({ groups: [{ name: "second", id: 2 }, { name: "main", id: 1, keys: [{}] }] });
  expect(await site.cluster.node("n1").log("orders").append("second")).toMatchObject({ next: 2 });
});

slow.test("an edit may neither remove a group with data, nor all its replicas", async () => {
  const second = (roles: object): File => splitAt("m", {}, { acceptors: ["n1"], ...roles });
  await using site = await Site.start(3, second({ learners: ["n3"] }));
  await site.cluster.node("n1").kv.put("user/ada", "Ada");
  expect((await site.edit(whole, ["n3"]))?.message).toContain(
    'it has data of group "second", and this configuration has no group with id 2',
  );
  expect((await site.edit(second({ learners: [] }), ["n3"]))?.message).toEndWith(
    "carillon groups set second --learners n1",
  );
  expect(await site.edit(second({ learners: ["n3"] }), ["n3"])).toBeUndefined();
  await site.cluster.ready();
  expect(await site.read("n3", "user/ada")).toBe("Ada");
});

slow.test("an edit may remove a group that an earlier edit has emptied", async () => {
  const second = { acceptors: ["n4"], learners: ["n1", "n4"] };
  const main = { acceptors: ["n1", "n2", "n3"] };
  await using site = await Site.start(4, splitAt("m", main, second));
  await site.edit(splitAt("m", { ...main, keys: [{}] }, { ...second, keys: [] }));
  await site.cluster.node("n1").kv.put("user/ada", "Ada", { timeoutMs: 10_000 });
  await site.cluster.sleep(5_000);
  expect(site.cluster.at("n1").movingMachines.kvs.get(2)!.machine.moves.hasLeft("m")).toBe(true);
  site.cluster.kill("n4");
  expect(await site.edit({ groups: [{ name: "main", keys: [{}], ...main }] }, ["n1"])).toBeUndefined();
  await site.cluster.ready("n1");
  expect(await site.read("n1", "user/ada")).toBe("Ada");
});

slow.test.each([["a proposer", {}], ["no member", { proposers: ["n1", "n2"] }]])(
  "an erasure waits for a replica that an edit has dropped, which becomes %s",
  async (_, more) => {
    const secret = "the value of a tenant who has left";
    const second = (roles: object): File => splitAt("m", {}, { acceptors: ["n1"], ...roles });
    await using site = await Site.start(3, second({ learners: ["n1", "n3"] }), {
      options: hurried(),
    });
    const { cluster } = site;
    await cluster.node("n3").kv.put("user/ada", secret);
    await cluster.node("n3").components.checkpoints.makeAll();
    cluster.kill("n3");
    const edited = second({ learners: ["n1"], ...more });
    await site.edit(edited, ["n1", "n2"]);
    await cluster.ready("n1", "n2");
    const { erasure } = await cluster.node("n1").kv.purge({ prefix: "user/" });
    const waiting = await cluster.node("n2").erasure(erasure!, { waitMs: 3_000, timeoutMs: 500 });
    expect(waiting.remaining).toContainEqual(expect.objectContaining({ kind: "unreachable", node: "n3" }));
    await site.edit(edited, ["n3"]);
    expect(await cluster.node("n2").erasure(erasure!, { waitMs: 60_000 })).toMatchObject({ complete: true });
    expect(kindsWith(cluster, secret, "n3")).toEqual([]);
  },
);

slow.test("a spanning group is refused once it would cost a group its checkpoints and its log is trimmed", async () => {
  await using site = await Site.start(1, splitAt("m"), { options: hurried() });
  const { kv, components: { node } } = site.cluster.node("n1");
  await kv.put("a", "1");
  // An erasure trims the log, and replaces the journal.
  const { erasure } = await kv.purge({ start: "b", end: "c" });
  await site.cluster.node("n1").erasure(erasure!, { waitMs: 60_000 });
  expect(node.view().groups[0]!.trimmed).toBeGreaterThan(0);
  const refusal = await site.edit({
    groups: [...splitAt("m").groups!, { name: "all", spans: ["main", "second"] }],
  });
  expect(refusal?.message).toContain('its checkpoints of group "main" cannot be read');
  expect(await site.edit(splitAt("m"))).toBeUndefined();
  expect(await site.read("n1", "a")).toBe("1");
});
