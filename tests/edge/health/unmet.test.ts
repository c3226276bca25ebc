// The list of what is wanted and not yet true.
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { folded } from "../../../edge/cli/unmet.ts";
import type { Report } from "../../../edge/cli/doctor/findings.ts";
import { inferredList } from "../../../edge/cli/doctor/unmet.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { UnmetReason } from "../../../edge/cluster/document/unmet.ts";
import { FailingMoves } from "../../../edge/cluster/status/failing_moves.ts";
import { bounded, mergedGoals } from "../../../edge/cluster/status/unmet_list.ts";
import { Cluster } from "../../harness/cluster.ts";
import { heldAtLevel } from "../../harness/held.ts";
import { slow } from "../../harness/slow.ts";

const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
const topology = withMeta(parseTopology({ nodes }));
const blocked: UnmetReason = {
  kind: "repair-blocked",
  subject: "main",
  node: "n3",
  text: "no node can replace n3",
  outlook: "it waits for a new one",
  needsOperator: true,
};

async function listed(cluster: Cluster, node: string): Promise<string[]> {
  const { unmet } = await cluster.node(node).admin.unmet();
  return unmet.map(({ kind, subject = "" }) => `${kind} ${subject}`.trim()).sort();
}

slow.test("a missing replica ages through a restart, yields to a peer's report, and is not pending", async () => {
  await using cluster = await Cluster.start(topology, { durability: "sync" });
  await cluster.settled();
  const { admin } = await cluster.client("n1");
  expect(await admin.unmet()).toEqual({ unmet: [], omitted: 0, unasked: [] });
  cluster.kill("n3");
  await cluster.sleep(30_000);
  expect(await admin.metrics()).toContain('carillon_unmet_goals{kind="replica-missing"} 2\n');
  await cluster.restart(["n1"]);
  await cluster.ready("n1");
  const { unmet, unasked } = await admin.unmet();
  expect([unmet.map(({ node, ageMs }) => [node, ageMs >= 30_000]), unasked, (await admin.config()).pending])
    .toEqual([[["n3", true], ["n3", true]], ["n3"], []]);

  const report = cluster.node("n2").components.agent.unmet.reporter();
  report([{ ...blocked, text: "in other words" }]);
  await cluster.sleep(3_000);
  report([blocked]);
  expect(await listed(cluster, "n1")).toEqual(["repair-blocked main", "replica-missing +cluster"]);
  expect((await cluster.carillon("n1", ["doctor"])).stdout)
    .toMatch(
      /^!\trepair\tno node can replace n3 \(for 3\.\d s\); it waits for a new one\tbring that node back/m,
    );
  report([]);

  cluster.kill("n2");
  await cluster.sleep(5_000);
  expect(new Set((await admin.unmet()).unmet.map(({ outlook }) => outlook)))
    .toEqual(new Set(["nothing can replace it while the group has no quorum"]));
  await cluster.open("n2", "n3");
  await cluster.sleep(10_000);
  expect(await admin.metrics()).not.toContain("carillon_unmet_goals{");
});

slow.test("a move that fails or is blocked says so, and `pending` is its part of the list", async () => {
  await using cluster = await Cluster.start(topology, { durability: "sync" });
  await cluster.settled();
  const { admin, kv } = cluster.node("n1");
  await admin.addGroup("far", { acceptors: ["n3"] });
  await kv.put("a/secret", "1");
  for (const name of cluster.names) {
    Object.assign(cluster.at(name), {
      moveKeys: () => Promise.reject(new CarillonError("corrupt", "a/secret")),
    });
  }
  await admin.moveKeys("far", { from: "a/", to: "a0" });
  await cluster.sleep(40_000);
  const { unmet } = await admin.unmet();
  expect(unmet.map(({ kind, ageMs }) => [kind, ageMs > 30_000]).sort()).toEqual([["move", true], [
    "move-failing",
    true,
  ]]);
  expect(JSON.stringify(unmet)).not.toContain("secret");

  cluster.kill("n3");
  await cluster.sleep(10_000);
  const [later, config] = [(await admin.unmet()).unmet, await admin.config()];
  expect(later.filter(({ isPending }) => isPending).map(({ text, ageMs }) => [text, ageMs > 40_000]))
    .toEqual(config.pending.map((text) => [text, true]));
  const { next } = later.find(({ kind }) => kind === "move-blocked")!;
  expect(inferredList(config, [{ heldLevel: 3 } as Report]).unmet).toMatchObject([{ kind: "upgrade-held" }, {
    next,
  }]);
  expect((await cluster.carillon("n1", next!.split(" ").slice(1))).code).toBe(0);
  await cluster.open("n3");
  await cluster.sleep(35_000);
  expect(await listed(cluster, "n2")).toEqual([]);
});

slow.test("a held upgrade and a peer's overdue erasure are listed once, and fail no doctor", async () => {
  await using cluster = await Cluster.start(topology, heldAtLevel(6));
  await cluster.settled(6);
  let minutes = 29;
  cluster.node("n3").components.checkpoints.erasure = () => ({ forMs: minutes * 60_000, waitsFor: "moves" });
  expect(await listed(cluster, "n1")).toEqual(["upgrade-held"]);
  minutes = 31;
  const { code, stdout } = await cluster.carillon("n1", ["doctor", "--json"]);
  expect([code, JSON.parse(stdout).unmet]).toMatchObject([0, [{ kind: "upgrade-held" }, {
    kind: "erasure-overdue",
    subject: "n3",
  }]]);
  await cluster.node("n1").admin.finishUpgrade();
  await cluster.settled();
  expect(await listed(cluster, "n2")).toEqual(["erasure-overdue n3"]);
});

test("many goals of one kind hide no other", () => {
  const cut = Array.from(
    { length: 250 },
    (_, at) => ({ ...blocked, kind: "tenant-cut" as const, key: `${at}`, ageMs: 9 }),
  );
  const { unmet, omitted } = mergedGoals({ derived: [], reported: cut.slice(0, 50) }, [
    bounded({ derived: [], reported: [...cut.slice(50), { ...blocked, ageMs: 0 }] }),
  ]);
  expect([unmet.length, omitted, folded(unmet).map(({ kind }) => kind)]).toEqual([101, 150, [
    "tenant-cut",
    "repair-blocked",
  ]]);
});

test("a move whose attempts fail slowly is reported until they end", async () => {
  let now = 0;
  const moves = new FailingMoves(() => now);
  for (const reported of [0, 0, 1]) {
    const attempt = moves.watch("copy", Promise.reject(new CarillonError("timeout", ""))).catch(() => {});
    now += 60_000;
    expect(moves.goals("n1")).toHaveLength(reported);
    await attempt;
  }
  now += 60_000;
  expect(moves.goals("n1")).toEqual([]);
});
