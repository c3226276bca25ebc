/** The upgrade of a cluster that an earlier release has run from its files. */
import { expect, test } from "bun:test";
import { layoutKey, objectionTo, readLayout } from "../../../edge/cluster/store/legacy/file_layout.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { orderAt } from "../../../services/call/ordering/order_at.ts";
import { kvService } from "../../../services/machines/command.ts";
import { encodePut } from "../../../services/machines/kv/command.ts";
import { encodeStep, Moves, opFence } from "../../../services/machines/kv/moves.ts";
import { layoutOf } from "../../../edge/cluster/document/layout.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { wipe } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { hurried, kindsWith } from "../storage/checkpoints/erasure_kit.ts";
import {
  type File,
  fixture,
  key,
  rewriteMembers,
  rightAnswers,
  Site,
  splitAt,
  whole,
  withoutFounding,
} from "./edit_kit.ts";

/** Leaves what 0.4.0 records. */
function asOlder(directory: string): void {
  rewriteMembers(directory, { layout: undefined });
}

async function record({ cluster }: Site, layout: string): Promise<void> {
  await cluster.at("n1").cluster!.put(layoutKey, layout);
}

/** Edits the files of some nodes as if 0.5.0 had accepted that. */
async function accept(site: Site, file: File, nodes?: string[]): Promise<void> {
  using _ = withoutFounding();
  await site.edit(file, nodes, asOlder);
  await site.cluster.ready(...nodes ?? []);
}

async function fence({ cluster }: Site, group: number, number: number): Promise<void> {
  const bytes = encodeStep(opFence, { from: "m", to: "x", number, attempt: 0 });
  await orderAt(cluster.at("n1").context, { service: kvService, group, bytes, what: "fence" }, true);
}

test.each<[string, File]>([
  ["its file", splitAt("x")],
  ["an edited file", splitAt("m", {}, { learners: ["n1"] })],
])("the first upgraded node stores what the cluster has run with: %s", async (_, file) => {
  await using site = await Site.startFromFiles(3, splitAt("x"));
  await record(site, fixture("file_layout_1"));
  await site.cluster.node("n1").kv.put(key, "Ada");
  const { groups } = site.cluster.control("n1").config();
  await site.edit(file, ["n3"]);
  expect(await site.answersAt("n3")).toEqual(rightAnswers);
  await site.untilStored(...site.cluster.names);
  expect(site.cluster.control("n1").config().groups).toMatchObject(groups);
});

slow.test("a node that has missed an edit neither stores nor serves its outdated file", async () => {
  await using site = await Site.startFromFiles(3, splitAt("x"));
  const { cluster } = site;
  await fence(site, 1, 3);
  cluster.kill("n3");
  await accept(site, splitAt("m"), ["n1", "n2"]);
  await record(site, fixture("file_layout_1_fences"));
  await cluster.node("n1").kv.put(key, "Ada");
  await site.edit(splitAt("x"), ["n3"]);
  expect(await site.answersAt("n3")).toEqual([]);
  const change = await cluster.carillon("n3", ["groups", "add", "third", "--acceptors", "n1"]);
  expect(change.stderr).toContain('the cluster has last run with other key ranges of group "second"');
  await expect(cluster.node("n3").ready(0)).rejects.toThrow("Give this node the file of the other nodes");
  expect(site.versionAt("n1")).toBe(0);

  await site.edit(splitAt("m"), ["n3"]);
  await site.untilStored(...cluster.names);
  expect(await site.answersAt("n3")).toEqual(rightAnswers);
});

slow.test("a file that lacks a group with logs is not stored", async () => {
  await using site = await Site.startFromFiles(3, splitAt("x"));
  const { cluster } = site;
  await record(site, fixture("file_layout_1"));
  const own = { acceptors: ["n1"], learners: ["n1"], proposers: ["n1", "n2"] };
  const grown = { groups: [...splitAt("x").groups!, { name: "third", ...own }] };
  await accept(site, grown, ["n1", "n2"]);
  await cluster.node("n1").log("orders").create({ group: "third" });
  await site.edit(splitAt("x"), ["n3"]);
  await until(
    "n3 objects",
    () => cluster.notices.some((notice) => notice.includes("logs in a group with id 3")),
  );
  await site.edit(grown, ["n1"]);
  await site.untilStored(...cluster.names);
  expect(await cluster.node("n3").log("orders").info()).toMatchObject({ group: "third" });
});

slow.test("an empty node with a wrong file waits until a node with data has stored the configuration", async () => {
  await using site = await Site.startFromFiles(3, splitAt("x"));
  await record(site, fixture("file_layout_1"));
  await site.cluster.node("n1").kv.put(key, "Ada");
  await site.edit(splitAt("m"), ["n3"], wipe);
  expect(await site.answersAt("n3")).toEqual([]);
  await site.edit(splitAt("x"), ["n1"]);
  await site.cluster.ready("n3");
  expect(await site.answersAt("n3")).toEqual(rightAnswers);
});

slow.test("a fenced range can move back, and its emptied group can be removed", async () => {
  await using site = await Site.startFromFiles(3, splitAt("m"));
  const { cluster } = site;
  await fence(site, 1, 3);
  await record(site, fixture("file_layout_1_fences"));
  await cluster.node("n1").kv.put(key, "Ada");
  await Promise.all(cluster.names.map((node) => cluster.node(node).components.checkpoints.makeAll()));
  await site.edit(splitAt("m"));
  await cluster.ready();
  expect(cluster.at("n1").movingMachines.kvs.get(1)!.machine.moves.hasLeft(key)).toBe(true);
  for (const command of ["keys move main --from m", "groups remove second"]) {
    expect(await cluster.carillon("n1", command.split(" "))).toMatchObject({ code: 0 });
  }
  await cluster.node("n1").kv.delete(key);
  await fence(site, 1, 4);
  await cluster.node("n1").kv.put(key, "Ada");
  expect(await site.answersAt("n3")).toEqual(rightAnswers);
  expect((await cluster.node("n1").admin.check()).findings).toEqual([]);
});

slow.test("pending fences are logged before the configuration is stored", async () => {
  await using site = await Site.startFromFiles(3, splitAt("m"));
  await fence(site, 2, 1);
  await record(site, fixture("file_layout_1_fences").replaceAll('"isPending":false', '"isPending":true'));
  await site.edit(splitAt("m"), ["n1"]);
  await site.untilStored("n1");
  await site.cluster.node("n1").kv.put(key, "Ada");
  expect(site.cluster.at("n1").movingMachines.kvs.get(1)!.machine.moves.hasLeft(key)).toBe(true);
});

slow.test("a pending fence for a range that hides keys holds up neither the upgrade nor a wiped node", async () => {
  await using site = await Site.startFromFiles(3, splitAt("x"));
  const { cluster } = site;
  await cluster.node("n1").kv.put(key, "Ada");
  await accept(site, splitAt("m"));
  await record(site, fixture("file_layout_1_fences").replaceAll('"isPending":false', '"isPending":true'));
  await site.edit(splitAt("m"), ["n1"]);
  await site.edit(splitAt("m"), ["n3"], wipe);
  await cluster.ready();
  await cluster.node("n3").kv.put("user/bob", "Bob");
  expect(cluster.at("n1").movingMachines.kvs.get(1)!.machine.moves.hasLeft(key)).toBe(false);
  expect(await site.goals("n3")).toContain("keys-hidden");
  expect(await cluster.carillon("n1", ["recover", "--repair"])).toMatchObject({ code: 0 });
  expect([await site.read("n3", key), await site.read("n3", "user/bob")]).toEqual(["Ada", "Bob"]);
});

test("a group refuses to give up a range in which it has a single key", async () => {
  await using site = await Site.startFromFiles(1, splitAt("x"));
  await site.cluster.node("n1").kv.put(key, "Ada");
  await fence(site, 1, 3);
  expect(site.cluster.at("n1").movingMachines.kvs.get(1)!.machine.moves.hasLeft(key)).toBe(false);
});

test("a group stores the number of its last fence, and ignores earlier ones", () => {
  const [moves, restored] = [new Moves(), new Moves()];
  const edit = { from: "m", to: "x", number: 2, attempt: 0 };
  moves.setFence(edit, true);
  expect(new TextDecoder().decode(moves.write())).toBe(fixture("moves_fenced"));
  restored.restore(moves.write());
  expect([1, 2].map((number) => restored.isEditOver({ ...edit, number }))).toEqual([true, false]);
});

test("inferred ranges count only against the file for which they were inferred, and dropped replicas against any", () => {
  const objection = (file: File, layout: object): string | null =>
    objectionTo(parseCluster({ nodes: [{ name: "n1" }, { name: "n2" }], ...file }), 1, {
      ...JSON.parse(fixture("file_layout_1_inferred")),
      ...layout,
    });
  expect([splitAt("m"), splitAt("x"), whole].map((file) => objection(file, {})).filter(Boolean)).toEqual([
    'other key ranges of group "main"',
  ]);
  expect(objection(splitAt("c", {}, { learners: ["n2"] }), { formerRoles: { 2: [2] } })).toBe(
    'other replicas of group "second"',
  );
});

test("a newer format of the recorded ranges is refused", async () => {
  await using site = await Site.start(1, whole);
  await record(site, fixture("file_layout_1").replace('"format":1', '"format":2'));
  await expect(readLayout(site.cluster.at("n1").cluster!, {})).rejects.toThrow("upgrade this node");
});

slow.test("a directory of 0.4.0 that hides keys opens, and raises an alert until it is repaired", async () => {
  await using site = await Site.startFromFiles(1, splitAt("x"));
  await site.cluster.node("n1").kv.put(key, "Ada");
  expect(await site.edit(splitAt("m"), undefined, asOlder)).toBeUndefined();
  await site.cluster.sleep(6_000);
  expect(await (await site.cluster.client("n1")).admin.metrics()).toContain(
    'carillon_unmet_goals{kind="keys-hidden"} 1',
  );
  expect((await site.cluster.carillon("n1", ["doctor"])).stdout).toContain(
    "group main stores keys that no call finds",
  );
  expect(await site.cluster.carillon("n1", ["recover", "--repair"])).toMatchObject({ code: 0 });
  expect([await site.read("n1", key), await site.goals("n1")]).toEqual(["Ada", []]);
});

slow.test.each(["ts", "rr"] as const)(
  "hidden keys that no group owns return with their range: %s",
  async (merge) => {
    await using site = await Site.startFromFiles(1, { ...splitAt("x"), merge });
    const { cluster } = site;
    await cluster.node("n1").kv.put(key, "Ada");
    await site.edit({ ...splitAt("x", { keys: [{ to: "m" }] }), merge }, undefined, asOlder);
    await cluster.ready();
    const { command } = (await cluster.node("n1").admin.check()).findings[0]!;
    expect(command).toBe("carillon keys move main --from m --before x");
    expect(await cluster.carillon("n1", command.split(" ").slice(1))).toMatchObject({ code: 0 });
    expect([await site.read("n1", key), await site.goals("n1")]).toEqual(["Ada", []]);
  },
);

slow.test("with the merge rr, hidden keys return once their range is empty in its owner", async () => {
  const file = (bound: string): File => ({ ...splitAt(bound), merge: "rr" });
  await using site = await Site.startFromFiles(3, file("x"));
  const { cluster } = site;
  await cluster.node("n1").kv.put(key, "Ada");
  await site.edit(file("m"), undefined, asOlder);
  await cluster.ready();
  await cluster.node("n1").kv.put("user/bob", "Bob");
  const run = (command: string) => cluster.carillon("n1", command.split(" ").slice(1));
  const { command } = (await cluster.node("n1").admin.check()).findings[0]!;
  expect((await run(command)).stderr).toContain("group second stores some");
  await cluster.node("n2").kv.delete("user/bob");
  expect(await run(command)).toMatchObject({ code: 0 });
  expect([await site.read("n3", key), await site.goals("n1")]).toEqual(["Ada", []]);
  expect((await cluster.node("n1").admin.check()).findings).toEqual([]);
});

slow.test("with the merge rr, an empty range changes its owner and returns, and a node that has missed that writes nothing", async () => {
  await using site = await Site.start(3, { ...splitAt("x"), merge: "rr" });
  const { cluster } = site;
  const move = (group: string) => cluster.control("n1").moveKeys({ from: "m", to: "x" }, group, false);
  await move("second");
  const late = encodePut(key, "text/plain", new TextEncoder().encode("late"), "always");
  await orderAt(
    cluster.at("n3").context,
    { service: kvService, group: 1, bytes: late, what: "put late" },
    false,
  )
    .catch(() => {});
  expect([await site.ownerOf(key), await site.goals("n1")]).toEqual(["second", []]);
  await move("main");
  expect(await site.read("n2", key)).toBe("absent");
  await cluster.node("n2").kv.put(key, "Ada");
  expect(await site.read("n3", key)).toBe("Ada");
});

slow.test.each([["a proposer", { isStored: true }], ["no member", { proposers: ["n1", "n2"] }]])(
  "an erasure waits for a replica that an edit has dropped, which has become %s",
  async (_, more) => {
    const secret = "the value of a tenant who has left";
    const second = (roles: object): File => splitAt("x", {}, { acceptors: ["n1"], ...roles });
    await using site = await Site.startFromFiles(3, second({ learners: ["n1", "n3"] }), {
      options: hurried(),
    });
    const { cluster } = site;
    await cluster.node("n3").kv.put("zone/ada", secret);
    await cluster.node("n3").components.checkpoints.makeAll();
    cluster.kill("n3");
    const edited = second({ learners: ["n1"], ...more });
    await accept(site, edited, ["n1", "n2"]);
    await record(site, fixture("file_layout_1").replace('"formerRoles":{}', '"formerRoles":{"3":[2]}'));
    if ("isStored" in more) {
      // The first change under 0.5.0 has left those roles out of the document.
      using _ = withoutFounding();
      await cluster.control("n1").change((document) => ({ ...document }), false);
    } else await site.edit(edited, ["n1", "n2"]);
    await site.untilStored("n1", "n2");
    const { erasure } = await cluster.node("n1").kv.purge({ prefix: "zone/" });
    const waiting = await cluster.node("n2").erasure(erasure!, { waitMs: 3_000, timeoutMs: 500 });
    expect(waiting.remaining).toContainEqual(expect.objectContaining({ kind: "unreachable", node: "n3" }));
    await site.edit(edited, ["n3"]);
    expect(await cluster.node("n2").erasure(erasure!, { waitMs: 60_000 })).toMatchObject({ complete: true });
    expect(kindsWith(cluster, secret, "n3")).toEqual([]);
  },
);

slow.test("a directory of 0.4.0 that has missed a new group does not store its file, even if the other nodes are slow to start", async () => {
  const own = { acceptors: ["n1"], learners: ["n1"], proposers: ["n1", "n2"] };
  const grown = {
    groups: [{ name: "main", keys: [{ to: "m" }] }, { name: "third", keys: [{ from: "m" }], ...own }],
  };
  await using site = await Site.startFromFiles(3, grown);
  const { cluster } = site;
  await cluster.node("n1").kv.put(key, "Ada");
  cluster.kill("n1", "n2");
  await site.edit(whole, ["n3"], asOlder);
  await site.edit(grown, ["n2"], asOlder);
  await until("n3 objects", () => cluster.notices.some((notice) => notice.includes("a group with id 2")));
  await cluster.sleep(3_000);
  expect(site.versionAt("n2")).toBe(0);
  await site.edit(grown, ["n1"], asOlder);
  await site.untilStored(...cluster.names);
  expect(await site.read("n3", key)).toBe("Ada");
});

slow.test.each<[string, string[], string[]]>([
  ["another node", ["n2"], []],
  ["no node", [], []],
  ["another node, beside an empty one", ["n2"], ["n5"]],
])(
  "a directory of 0.4.0 keeps the only replica, which its edited file gives to %s",
  async (_, learners, wiped) => {
    const file = (learners: string[]): File => splitAt("m", {}, { acceptors: ["n1"], learners });
    await using site = await Site.startFromFiles(5, file(["n1"]), { options: () => ({ memoryMb: 128 }) });
    const { cluster } = site;
    await cluster.node("n1").kv.put(key, "Ada");
    while (cluster.running("n1").view().groups.find(({ group }) => group === 2)!.trimmed === 0) {
      for (let count = 0; count < 8; count++) await cluster.node("n1").kv.put("z", new Uint8Array(500_000));
      for (const node of cluster.names) await cluster.node(node).components.checkpoints.makeAll();
      await cluster.sleep(3_000);
    }
    await site.edit(file(learners), cluster.names, (directory) => {
      (wiped.some((node) => cluster.directory(node) === directory) ? wipe : asOlder)(directory);
    });
    await cluster.sleep(15_000);
    const add = ["groups", "add", "third", "--acceptors", "n3"];
    await cluster.carillon("n3", [...add, "--dry-run"]);
    expect((await cluster.carillon("n3", add)).stderr).toContain("If you have edited its learners");
    expect(site.versionAt("n1")).toBe(0);
    await site.edit(file(["n1"]));
    await site.untilStored(...cluster.names);
    expect(await site.read("n2", key)).toBe("Ada");
  },
);

slow.test("a cluster of 0.4.0 says which node it waits for, and can remove that", async () => {
  const file = { groups: [{ name: "main", keys: [{}], acceptors: ["n1", "n2", "n3"] }] };
  await using site = await Site.startFromFiles(4, file);
  const { cluster, cluster: { topology } } = site;
  cluster.kill(...cluster.names);
  Object.assign(cluster, {
    topology: withMeta(parseCluster({ ...file, nodes: topology.nodes.slice(0, 3) })),
  });
  await cluster.restart(["n3"], asOlder);
  await site.edit(file, ["n1", "n2"], asOlder);
  await cluster.sleep(10_000);
  expect(cluster.notices.join()).toContain('node "n4" has yet to confirm the file');
  expect(site.versionAt("n1")).toBe(0);
  expect(await cluster.carillon("n1", ["nodes", "remove", "n4"])).toMatchObject({ code: 0 });
});

slow.test("a node that has missed the addition of a node does not store its file", async () => {
  const voters = { acceptors: ["n1", "n2", "n3"] };
  const file = splitAt("x", voters, voters);
  await using site = await Site.startFromFiles(4, file);
  const { cluster, cluster: { topology } } = site;
  await record(site, fixture("file_layout_1"));
  const earlier = withMeta(parseCluster({ ...file, nodes: topology.nodes.slice(0, 3) }));
  Object.assign(cluster, { topology: earlier });
  await cluster.restart(["n3"], (directory) => rewriteMembers(directory, { layout: layoutOf(earlier) }));
  await until("n3 objects", () => cluster.notices.some((notice) => notice.includes('with a node "n4"')));
  await site.edit(file, ["n1"]);
  await site.untilStored(...cluster.names);
  expect(cluster.control("n3").config().nodes).toHaveLength(4);
  expect(site.crashes.size).toBe(0);
});
