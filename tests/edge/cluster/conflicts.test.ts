/** Administration commands that run at the same time: only those succeed whose change is in effect. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology } from "../../../core/topology.ts";
import * as outcomes from "../../../edge/cli/cluster/cluster_outcomes.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  dismiss,
  drainNode,
  invite,
  removeNode,
  replaceNode,
} from "../../../edge/cluster/changes/membership.ts";
import { type ClusterConfig, ClusterControl } from "../../../edge/cluster/control.ts";
import { type ClusterDocument, initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { ConfigStore } from "../../../edge/cluster/store/config_store.ts";
import type { NodeView } from "../../../core/view.ts";
import { open } from "../../../mod.ts";
import type { Kv } from "../../../services/api.ts";
import { carillon, clusterConfig, succeed } from "../../harness/operator.ts";
import { RealCluster } from "../../harness/real_cluster.ts";
import { onVirtualTimeUnlessBinary } from "../../harness/virtual_time.ts";

onVirtualTimeUnlessBinary();

const names = ["a", "b", "c", "d", "e"];
const keys = Object.fromEntries(names.map((name) => [name, `ck1_${name}`]));
const topology = withMeta(parseTopology({
  nodes: names.map((name) => ({ name })),
  groups: [{ name: "main", acceptors: ["a", "b", "c"] }],
}));
const after = (...changes: Change[]): ClusterDocument =>
  changes.reduce((document, change) => change(document), initialDocument(topology, keys));

function controlOn(kv: Kv, groups: readonly object[] = []): ClusterControl {
  const unused = (): never => expect.unreachable();
  const view = () => ({ groups, subscriptions: [], peers: [], incarnation: 1 }) as unknown as NodeView;
  const parts = { topology, keys: () => keys, view };
  const configStore = new ConfigStore({
    ...parts,
    kv,
    saved: null,
    adopt: unused,
    after: unused,
    log: unused,
  });
  const newToken = () => ({ token: "token", join: `cj1_${crypto.randomUUID()}` });
  return new ClusterControl({
    context: undefined as never,
    check: null!,
    restores: null!,
    reports: null!,
    stops: null!,
    after: runtime.clock.after,
    ...parts,
    configStore,
    self: 1,
    force: unused,
    logsIn: unused,
    newToken,
  });
}

test("a replacement can be repeated, but not with another successor, also after the node has left", () => {
  for (const replaced of [after(replaceNode("c", "d")), after(replaceNode("c", "d"), dismiss([3]))]) {
    expect(replaceNode("c", "d")(replaced)).toBe(replaced);
    expect(() => replaceNode("c", "e")(replaced)).toThrow("c was already replaced by d. Nothing was changed");
  }
});

test("a node that was removed or lost cannot be replaced afterwards", () => {
  for (const changes of [[removeNode("c")], [removeNode("c"), dismiss([3])], [dismiss([3])]]) {
    expect(() => after(...changes, replaceNode("c", "d"))).toThrow("c was already removed");
  }
});

test("an invitation undoes neither a removal nor a drain", () => {
  const invited = invite({ name: "f", listing: "cj1_f" });
  expect(() => after(invited, removeNode("f"), invited)).toThrow("f is leaving the cluster");
  expect(after(invited, drainNode("f", true), invited).nodes.at(-1)!.isDrained).toBe(true);
});

test("of two invitations under one name at the same time, one succeeds, and it is the listed one", async () => {
  await using node = await open({ http: false });
  const control = controlOn(node.kv);
  const results = await Promise.allSettled([1, 2].map(() => control.invite({ name: "f" }, false)));
  const won = results.flatMap((result) => result.status === "fulfilled" ? [result.value.config.nodes] : []);
  expect(won).toEqual([control.config().nodes]);
});

test("a drain is pending until the node has handed over its groups", async () => {
  await using node = await open({ http: false });
  const main = { group: topology.groups[0]!.id, epoch: 0, coordinator: 2, missing: [] };
  const control = controlOn(node.kv, [main]);
  expect((await control.change(drainNode("b", true), false)).pending).toEqual([
    "b is handing over group main",
  ]);
  main.coordinator = 1;
  expect(control.config().pending).toEqual([]);
});

test("a command fails if what it has set was changed while it waited, and only then", async () => {
  await using node = await open({ http: false });
  const found = controlOn(node.kv).config();
  const asked: ClusterConfig = {
    ...found,
    groups: [{ ...found.groups[0]!, keys: [{ from: "", to: null }] }],
  };
  const main = (changed: Partial<ClusterConfig["groups"][number]>): ClusterConfig => ({
    ...asked,
    groups: [{ ...asked.groups[0]!, ...changed }],
  });
  const split = main({ keys: [{ from: "", to: "m" }, { from: "n", to: null }] });
  const withoutC = { ...asked, nodes: asked.nodes.filter(({ name }) => name !== "c") };
  const drained = { ...asked, nodes: asked.nodes.map((one) => ({ ...one, state: "drained" as const })) };
  const cases: readonly [outcomes.Judge, good: ClusterConfig, bad: ClusterConfig][] = [
    [
      outcomes.groupSet("main", ["learners"], ""),
      main({ shape: "ring" }),
      main({ learners: ["a", "b", "c"] }),
    ],
    [outcomes.groupSet("main", ["learners"], ""), main({ learners: [...names, "new"] }), {
      ...asked,
      groups: [],
    }],
    [outcomes.groupSet("main", ["shape"], ""), main({ acceptors: ["a"] }), main({ shape: "ring" })],
    [outcomes.groupRemoved("main", ""), main({ id: 7 }), asked],
    [outcomes.nodeRemoved(["c"], ""), withoutC, asked],
    [outcomes.nodeReplaced("c", "b", ""), withoutC, {
      ...withoutC,
      groups: main({ acceptors: ["a"] }).groups,
    }],
    [(now) => outcomes.nodeDrained(now, ["c"], []), drained, asked],
    [outcomes.nodeUndrained(["c"]), asked, drained],
    [outcomes.keysMoved({ from: "k", to: "p" }, "main"), asked, split],
    [outcomes.keysSplit("m", "main"), asked, split],
    [outcomes.keysMerged("n"), asked, split],
  ];
  for (const [index, [judge, good, bad]] of cases.entries()) {
    expect([index, "done" in judge(good, asked), "failed" in judge(bad, asked)]).toEqual([index, true, true]);
  }
});

test("of two commands that replace one node by different successors, one succeeds", async () => {
  await using cluster = await RealCluster.start();
  const [n1, n2] = [cluster.nodes[0]!, cluster.nodes[1]!];
  const ended = await Promise.all(
    [n1, n2].map((node) => carillon(node, `nodes replace n3 --by ${node.name}`)),
  );
  const winner = ended[0]!.code === 0 ? "n1" : "n2";
  expect(ended.toSorted((a, b) => a.code - b.code)).toMatchObject([
    { code: 0 },
    { code: 2, stdout: "", stderr: expect.stringContaining(`n3 was already replaced by ${winner}`) },
  ]);

  await succeed(n1, "nodes drain n1");
  const status = await (await fetch(`${n1.url}/v1/cluster`)).json();
  expect(status.groups[0].coordinator).not.toBe("n1");
  await succeed(n1, "nodes drain n1 --undo");
  await succeed(n1, "groups set main --acceptors n1");
  expect(await succeed(n1, "nodes drain n1")).toContain("still coordinates main");
  expect((await clusterConfig(n1)).pending).toEqual([]);
}, 60_000);
