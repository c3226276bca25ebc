/** An operator changes the placement of a group after its disks are lost, and only then recovers. On the virtual clock. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import { replaceNode, setGroup } from "../../../edge/cluster/changes/membership.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { uncopiedGroups } from "../../../edge/cluster/recovery/recovery.ts";
import { clusterStatus } from "../../../edge/health/status.ts";
import { failure } from "../../harness/failure.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { sample } from "../../harness/exhaustive.ts";
import { slow } from "../../harness/slow.ts";

const names = ["n1", "n2", "n3"];

/** Each node is a region, and orders the keys from its number on. Group g3 is lost, and then changed. */
async function afterLoss(
  loss: string,
  change: Change,
  act: (cluster: Cluster) => Promise<void>,
  { learners = ["n3"], isDense = false, first = async (_: Cluster) => {} } = {},
): Promise<void> {
  const topology = withMeta(parseTopology({
    nodes: names.map((name) => ({ name, region: name })),
    groups: [{ to: "2" }, { from: "2", to: "3" }, { from: "3" }].map((keys, at) => ({
      name: `g${at + 1}`,
      acceptors: [names[at]!],
      learners: at === 2 ? learners : isDense ? names : [names[at]!],
      keys: [keys],
    })),
  }));
  await using cluster = await Cluster.start(topology, { delayMs: () => 1, durability: "sync" });
  await cluster.sleep(3_000);
  await cluster.at(3).kv.put("3", "old");
  await first(cluster);
  await cluster.sleep(500);
  if (loss === "wiped") await cluster.restart([3], wipe);
  else cluster.isolate([3]);
  await cluster.sleep(3_000);
  await cluster.control(1).change(change, false);
  await cluster.sleep(4_000);
  await act(cluster);
}

/** What `carillon recover` finds at a node. */
function findings(cluster: Cluster, node: number) {
  const control = cluster.control(node);
  const emptied = control.recovery.emptied();
  const uncopied = uncopiedGroups(
    control.config(),
    [...control.recovery.silent(), ...emptied.nodes],
    emptied,
  );
  return {
    survivors: control.recovery.losses().map(({ by }) => by),
    uncopied: uncopied.map(({ name, holders }) => `${name} on ${holders}`),
    emptied: emptied.nodes,
  };
}

const changes = {
  acceptor: setGroup("g3", { acceptors: ["n3", "n1"] }),
  learner: setGroup("g3", { learners: ["n3", "n1"] }),
  // Every node then has every group, so none sends reports.
  "learner everywhere": setGroup("g3", { learners: names }),
  successor: replaceNode("n3", "n1"),
};

for (const loss of ["down", "wiped"]) {
  slow.test.each(sample(2, Object.entries(changes)))(
    `a new %s is no copy of a group whose node is ${loss}, and stays ready`,
    (name, change) =>
      afterLoss(loss, change, async (cluster) => {
        const emptied = loss === "wiped" ? ["n3"] : [];
        for (const node of loss === "wiped" ? [1, 2, 3] : [1, 2]) {
          expect(findings(cluster, node)).toEqual({ survivors: [], uncopied: ["g3 on n3"], emptied });
        }
        const { orderer: { topology }, wholeView } = cluster.running(1);
        const sources = { self: 1, topology, view: wholeView(), now: { mono: 0, wall: 0 }, wasReady: true };
        expect(clusterStatus(sources as never).notReady).toEqual([]);

        const control = cluster.control(1);
        expect((await failure(control.recovery.recover(["n3"]))).message).toContain("--give-up g3");
        expect((await failure(control.recovery.removeLost(["n3"]))).message).toContain("--give-up g3");
        await control.recovery.giveUp(["n3"], ["g3"]);
        await cluster.sleep(3_000);
        expect(await cluster.at(2).kv.insert("3", "new")).toMatchObject({ ok: true });
        expect(control.config().pending).toEqual([]);
      }, { isDense: name.endsWith("everywhere") }),
  );
}

test("a replica that was about to be dropped is still a copy", () =>
  afterLoss("down", setGroup("g3", { learners: ["n3"] }), async (cluster) => {
    expect(findings(cluster, 1)).toEqual({ survivors: ["n2"], uncopied: [], emptied: [] });
    await cluster.control(2).recovery.recover(["n3"]);
    await cluster.sleep(1_000);
    await cluster.control(2).recovery.removeLost(["n3"]);
    await cluster.sleep(3_000);
    expect((await cluster.at(1).kv.get("3"))?.text()).toBe("old");
    expect(cluster.control(1).config().pending).toEqual([]);
  }, { learners: ["n3", "n2"] }));

slow.test("a new replica that has caught up is not withdrawn while it may be the last copy", () =>
  afterLoss("down", (same) => same, async (cluster) => {
    const undo = cluster.control(1).change(setGroup("g3", { learners: ["n3"] }), false);
    expect((await failure(undo)).message).toContain("may need its copy on n1");
    expect(findings(cluster, 1)).toEqual({ survivors: ["n1"], uncopied: [], emptied: [] });
  }, {
    first: async (cluster) => {
      const heal = cluster.isolate([2]);
      await cluster.control(1).change(setGroup("g3", { learners: names }), false);
      await cluster.sleep(3_000);
      cluster.isolate([3]);
      heal();
    },
  }));

slow.test("a wiped group is found lost although its first acceptor is up, without a role in it", () =>
  afterLoss("wiped", (same) => same, async (cluster) => {
    for (const node of cluster.ids) {
      expect(findings(cluster, node)).toEqual({
        survivors: [],
        uncopied: ["g2 on n3", "g3 on n3"],
        emptied: ["n3"],
      });
    }
    expect((await failure(cluster.at(1).kv.get("2"))).message).toContain("the data of n3 is lost");
    await cluster.control(1).recovery.giveUp(["n3"], ["g2", "g3"]);
    await cluster.sleep(3_000);
    expect(await cluster.at(1).kv.insert("2", "new")).toMatchObject({ ok: true });
  }, {
    first: async (cluster) => {
      await cluster.at(2).kv.put("2", "old");
      await cluster.control(1).change(setGroup("g2", { acceptors: ["n3"], learners: ["n3"] }), false);
      await cluster.sleep(15_000);
    },
  }));
