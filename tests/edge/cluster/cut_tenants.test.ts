/** Tenants stay in one shard, and return to one. */
import { expect, test } from "bun:test";
import { CutTenants } from "../../../edge/cluster/controllers/balancer/cut_tenants.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import type { Load, Shard } from "../../../edge/cluster/regions/balance/planner.ts";
import { patternsMax, placedIn, withPlacedPrefix } from "../../../edge/cluster/regions/placed.ts";
import { mayCut } from "../../../edge/cluster/regions/together.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { Balanced, tenant } from "./balanced.ts";
import { sharded } from "./documents.ts";
import { withFields } from "./regional.ts";

const fast = { balance: { pollMs: 250, quickPollMs: 250, windowMs: 500 } };

slow.test(
  "a cut tenant is reported, and joined once `together` names it",
  reaching(["balance: joins a tenant"], async () => {
    await using region = await Balanced.start({ fra: 6 }, fast);
    const keys = await region.write(1, 40);
    await region.set({ shards: 2 });
    await region.filled(2);
    const { cluster } = region;
    const cuts = async () =>
      (await cluster.node("fra-6").admin.unmet()).unmet.filter(({ kind }) => kind === "tenant-cut");
    await region.set({ together: ["fra/*/"], balance: false });
    await region.until("it is reported", async () => (await cuts()).length > 0);
    expect(await cuts()).toMatchObject([{
      text: expect.stringContaining(tenant(0)),
      needsOperator: true,
      next: `carillon keys move fra.2 --prefix=${tenant(0)}`,
    }]);
    await region.set({ balance: true });
    await region.until("it is joined", async () => (await cuts()).length === 0);
    expect(Object.values(region.shares(keys))).toEqual([40]);
    expect((await region.node.kv.count({ prefix: tenant(0) })).count).toBe(40);
    expect(cluster.notices).toEqual([]);
  }),
);

slow.test("an empty shard is not filled with a part of a placed prefix", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast);
  await region.set({ shards: 2 });
  await region.node.place(tenant(0), "fra");
  await region.write(1, 40);
  await region.until(
    "it has planned",
    async () => region.moves > 0 || (await region.report()).state === "stuck",
  );
  expect(region.moves).toBe(0);
  const keys = await region.write(2, 40);
  await region.filled(2);
  expect(Object.values(region.shares(keys))).toEqual([40, 40]);
});

test("any number of placed prefixes takes few entries", () => {
  const prefixes = Array.from({ length: 200 }, (_, at) => [`org/${at}/team/${at % 7}/`, `user:${at}:`])
    .flat();
  const document = ["shop/", ...prefixes].reduce(withPlacedPrefix, sharded);
  const placed = placedIn(document, document.regions![0]!);
  expect(document.placedPrefixes!.length).toBeLessThanOrEqual(patternsMax);
  expect(["shop/", ...prefixes].filter((prefix) => placed(`${prefix}a/b`).join() !== prefix)).toEqual([]);
  expect(["org/1/other", "users/1/a"].flatMap(placed)).toEqual([]);
  const unlike = Array.from({ length: 40 }, (_, at) => `t${at}`).reduce(withPlacedPrefix, sharded);
  expect(unlike.placedPrefixes).toHaveLength(patternsMax);
});

/** The tenant `t/1/` lies amid other regions' keys, and takes these shares of the two shards' key indexes. */
async function cut(
  shares: readonly number[],
  cpu: readonly number[],
  fields: Parameters<typeof withFields>[1] = {},
) {
  const keys = [[prefixRange("fra/"), { from: "t/1/", to: "t/1/m" }], [{ from: "t/1/m", to: "t/10" }]];
  const groups = sharded.groups.map((group, at) => ({ ...group, keys: keys[at]! }));
  const document = withFields({ ...sharded, groups }, fields);
  const region = { document, groups, policy: document.regions![0]! };
  const shards = groups.map(({ id, keys }, at): Shard => ({
    id,
    keys,
    contents: [{ key: ["t/1/a", "t/1/z"][at]!, weight: shares[at]! }],
    index: { share: shares[at]!, keyBytes: shares[at]!, bytesMax: 1 },
    disk: { share: 0, keyBytes: 0, bytesMax: 1 },
  }));
  const windows = cpu.map((weight): Load => ({ points: [{ key: "t/1/a", weight }], fixed: new Map() }));
  const usage = { shards, windows, busyAbove: 0.5 };
  const tenants = new CutTenants();
  await tenants.find(region, () => Promise.resolve());
  const plan = (given = usage) => tenants.plan(region, given, () => true).map(({ target }) => target);
  return {
    mayCut: mayCut(tenants.rules(region, usage), "t/1/c"),
    targets: plan(),
    whenIdle: plan({ ...usage, windows: [] }),
    needsOperator: tenants.unmet(region, null).map(({ needsOperator = false }) => needsOperator),
  };
}

test("a placed prefix may be cut only if it alone overloads a shard, and is joined only if it is light", async () => {
  const stays = { targets: [], whenIdle: [], needsOperator: [] };
  expect(await cut([0.01, 0.02], [])).toEqual({
    mayCut: false,
    targets: [2],
    whenIdle: [2],
    needsOperator: [false],
  });
  expect(await cut([0.3, 0.3], [])).toEqual({ mayCut: true, ...stays });
  expect(await cut([0.01, 0.02], Array(6).fill(0.6))).toEqual({ mayCut: true, ...stays });
  expect(await cut([0.01, 0.02], [0.9, 0.9, 0, 0.9, 0.9, 0.9])).toEqual({ mayCut: false, ...stays });
  expect(await cut([0.01, 0.02], [0.9])).toEqual({ mayCut: false, ...stays });
});

test("a match of `together` is joined whatever its load, unless it is pinned or too large", async () => {
  const together = ["t/*/"];
  const blocked = { targets: [], needsOperator: [true] };
  expect(await cut([0.4, 0.3], [0.9], { together })).toMatchObject({ mayCut: false, targets: [1] });
  expect(await cut([0.5, 0.4], [], { together })).toMatchObject(blocked);
  expect(await cut([0.1, 0.1], [], { together, pinned: [prefixRange("t/1/x")] })).toMatchObject(blocked);
});
