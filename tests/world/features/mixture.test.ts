/** What any 100 consecutive seeds draw. These tests run no cluster. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { defaultLimits } from "../../../core/limits.ts";
import { Call } from "../../../edge/cli/command.ts";
import { compose } from "../../../edge/cli/deploy/compose.ts";
import { fly } from "../../../edge/cli/deploy/fly.ts";
import { newLayout } from "../../../edge/cli/deploy/layout.ts";
import { systemd } from "../../../edge/cli/deploy/systemd.ts";
import { Output } from "../../../edge/cli/io/output.ts";
import { ownSystem } from "../../../edge/cli/system.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import type { RegionalTopology } from "../../../edge/cluster/document/policy.ts";
import { type FaultSpec, pathsOf } from "../fault.ts";
import { drawPlan, type Plan, type PlanOptions } from "../plan.ts";
import { regionsOf } from "./faults.ts";
import { has } from "./feature.ts";
import { period } from "./mixture.ts";

const plansFrom = (first: number, options?: PlanOptions): Plan[] =>
  Array.from({ length: period }, (_, turn) => drawPlan(first + turn, options));
const ranges = [1, 4_242, 987_654_321].map((first) => plansFrom(first));
const having = (plans: readonly Plan[], ...names: string[]): Plan[] =>
  plans.filter((plan) => names.every((name) => has(plan, name)));

test("they draw every crossing that the guarantees cite", () => {
  const page = readFileSync(new URL("../../../docs/reference/guarantees.md", import.meta.url), "utf8");
  // A citation may continue with alternatives: `--with a`, and `b` or `c,d`.
  const cited = [...page.matchAll(/--with ([a-z,-]+)`(, and [^|\n]*)?/g)].flatMap(([, first, more = ""]) => [
    first!,
    ...Array.from(more.matchAll(/`([a-z,-]+)`/g), ([, other]) => `${first},${other}`),
  ]);
  expect(cited.length).toBeGreaterThan(12);
  for (const plans of ranges) {
    expect(cited.filter((names) => having(plans, ...names.split(",")).length === 0)).toEqual([]);
  }
});

test.each(
  [
    ["single-node", systemd, {}],
    ["one-region", compose, {}],
    ["stretched-group", fly, {}],
    ["deployed-regions", fly, { "nodes-per-region": "3" }],
    ["deployed-hosts", systemd, { "regions": "fra", "nodes-per-region": "3", "nodes-per-machine": "2" }],
  ] as const,
)("they draw %s with the default timers, and deploy generates it", (layout, platform, flags) => {
  const call = new Call({
    command: { words: ["deploy"], summary: "", examples: [], run: () => Promise.resolve(0) },
    operands: [],
    flags: new Map(Object.entries(flags)),
    output: new Output("text", "never", {}, ownSystem),
    environment: {},
    system: ownSystem,
  });
  const generated = newLayout(call, platform);
  const { topology, sharding } = drawPlan(1, {
    only: layout === "deployed-hosts" ? [layout, "shards"] : [layout],
  });
  expect(shapeOf(topology, topology.nodes.map(({ id }) => sharding?.domains[id]?.host))).toEqual(
    shapeOf(parseCluster(generated), generated.nodes.map(({ host }) => host)),
  );
  const timers = Object.fromEntries(Object.entries(defaultLimits).filter(([name]) => name.endsWith("Ms")));
  for (const plans of ranges) {
    expect(having(plans, layout, "default-timers")[0]!.limits).toMatchObject(timers);
  }
});

/** Everything but names, addresses and keys. */
function shapeOf(
  { nodes, groups, regions, order }: RegionalTopology,
  hosts: readonly (string | undefined)[],
) {
  return {
    order,
    regions: nodes.map(({ region }) => nodes.findIndex((node) => node.region === region)),
    hosts: hosts.map((host) => host && hosts.indexOf(host)),
    groups: groups.map(({ acceptors, learners, q1, q2, shape }) => ({ acceptors, learners, q1, q2, shape })),
    policies: regions?.map((
      { survive, replicas, localReads, shards, spares },
    ) => [survive, replicas, localReads, shards, spares]),
  };
}

test("a third recover from a lost quorum", () => {
  for (const plans of ranges) {
    expect(plans.filter(({ wipe, loss }) => wipe ?? loss).length).toBeWithin(31, 39);
  }
});

test("five have local groups, and nothing but a long outage of one region", () => {
  for (const plans of ranges) {
    const calm = having(plans, "local-groups", "region-outage");
    expect(calm).toHaveLength(5);
    for (const { topology, faults, orders, safetyMs } of calm) {
      expect(topology.regions!.map(({ survive }) => survive)).toEqual(["node", "node", "node"]);
      expect([new Set(faults.map(({ at }) => at)).size, orders.length]).toEqual([1, 0]);
      expect(safetyMs - faults[0]!.at).toBeGreaterThan(5_000);
    }
  }
});

test("five lose a region under steady load, one of them with moves and one after a hold", () => {
  for (const plans of ranges) {
    const counts = [[], ["key-moves"], ["hold"]].map((more) => having(plans, "lost-region", ...more).length);
    expect(counts).toEqual([5, 1, 1]);
  }
});

test("whole hosts fail, one at a time", () => {
  for (const plans of ranges) expect(having(plans, "host-outages").length).toBeGreaterThan(1);
  const { faults, sharding } = drawPlan(1, { only: ["deployed-hosts", "host-outages"] });
  const outages = [...Map.groupBy(faults.filter((fault) => fault.kind === "crash"), ({ at }) => at).values()];
  expect(outages.map((all) => all.map(({ target }) => sharding!.domains[target]!.host).join()).sort())
    .toEqual(["h0,h0", "h1,h1", "h2,h2"]);
  const times = outages.flatMap(([first]) => [first!.at, first!.at + first!.downMs]);
  expect(times).toEqual(times.toSorted((a, b) => a - b));
});

test("a node dies early, and is replaced after the others have restarted, or beside moves", () => {
  for (const plans of ranges) {
    expect(having(plans, "dead-node", "key-moves").length).toBeGreaterThan(1);
    const { death, membership, faults, founding } = having(plans, "rolling-restart", "join").find((
      { orders },
    ) => orders.length === 0)!;
    const restarted = faults.flatMap((fault) =>
      fault.kind === "crash" && death!.at < fault.at && fault.at < membership!.invitedAt ? [fault.target] : []
    );
    expect(founding!.nodes.filter(({ id }) => !restarted.includes(id))).toEqual([]);
    expect(membership!.peer).toBe(death!.node);
  }
});

test("about two in five confine their faults to one node or region", () => {
  const plans = ranges.flat().filter((plan) => !has(plan, "single-node"));
  expect(having(plans, "confined").length / plans.length).toBeWithin(0.3, 0.5);
  // Shuttles stall a coordinator before the drawn faults begin.
  for (const plan of having(plans, "confined").filter((plan) => !has(plan, "shuttles"))) {
    const regions = regionsOf(plan);
    const struck = (fault: FaultSpec): readonly (readonly number[])[] => {
      if ("fault" in fault) return struck(fault.fault);
      if (fault.kind === "cut") return pathsOf(fault.shape, fault.target, regions.flat());
      if (fault.kind === "slow-path") return [[fault.from, fault.to]];
      if (fault.kind === "break") return [fault.nodes];
      return fault.kind === "handover" ? [] : ["target" in fault ? [fault.target] : []];
    };
    const isConfined = (regions.length > 2 ? regions : regions.flat().map((node) => [node])).some((victims) =>
      plan.faults.flatMap(struck).every((ends) => ends.some((node) => victims.includes(node)))
    );
    expect(isConfined, `seed ${plan.seed}`).toBe(true);
  }
});

test("`without` overrides the quotas that need what it names, and `with` all of them", () => {
  const plans = plansFrom(1, { without: ["shards", "registers"] });
  expect(plans.filter((plan) => has(plan, "shards", "registers"))).toEqual([]);
  expect(having(plans, "local-groups")).toHaveLength(2);
  expect(having(plansFrom(1, { with: ["logs"] }), "local-groups")).toEqual([]);
});
