/** What a restore changes in a cluster whose operator has laid it out in another way. */
import { expect, test } from "bun:test";
import { savedLayout } from "../../edge/backups/file/layout.ts";
import { planLayout, type Scope } from "../../edge/backups/restore/plan.ts";
import { configOf } from "../../edge/cluster/status/config_of.ts";
import { prefixRange } from "../../edge/cluster/document/prefixes.ts";
import { founded } from "../edge/cluster/regional.ts";

type Founding = Parameters<typeof founded>;

function plan(before: Founding, now: Founding, scope: Partial<Scope> = {}): string[] {
  const config = (founding: Founding) => ({
    ...configOf(founded(...founding)),
    pending: [],
    pendingReasons: [],
  });
  const all = { ranges: undefined, logs: [], existingLogs: new Map(), isForced: false, ...scope };
  const { steps, relocations, differences } = planLayout(
    savedLayout(config(before)),
    config(now),
    all,
    () => true,
  );
  return [
    ...steps.map(({ text }) => `do: ${text}`),
    ...relocations.map((line) => `leaves: ${line}`),
    ...differences,
  ];
}

const regions = (...names: string[]) => ({ regions: names.map((name) => ({ name })) });

test("the same layout needs nothing", () => {
  const cluster: Founding = [{ fra: 3, iad: 3, sin: 3 }, { ...regions("fra", "iad", "sin"), global: {} }];
  expect(plan(cluster, cluster)).toEqual([]);
});

test("the backup of one node does not shrink a group", () => {
  expect(plan([{ fra: 1 }], [{ fra: 3 }])).toEqual([
    "group main has acceptors in fra (3) and replicas in fra; it had acceptors in fra (1) and replicas in fra",
  ]);
});

test("a group that had grown grows again", () => {
  const groups = [{ name: "main", acceptors: ["fra-1"], keys: [{}] }];
  expect(plan([{ fra: 3 }], [{ fra: 3 }, { groups }])).toEqual([
    "do: give group main acceptors in fra (3) and replicas in fra",
  ]);
});

test("one group is restored into regions, unless the operator insists on it", () => {
  const counts = { fra: 1, sin: 1 };
  expect(plan([counts], [counts, regions("fra", "sin")])).toEqual([
    "group main is absent; it had acceptors in fra (1), sin (1) and replicas in fra, sin",
    'all keys before "sin/", all keys from "sin0": in group fra, formerly in group main',
    "keys sin/*: in group sin, formerly in group main",
  ]);
  expect(plan([counts], [counts, regions("fra", "sin")], { isForced: true })).toEqual([
    "do: add group main on fra-1, sin-1",
    'do: move all keys before "sin/" to group main',
    'do: move all keys from "sin0" to group main',
    "do: move keys sin/* to group main",
  ]);
});

test("a new region keeps its prefix, and a tenant still returns to its own region", () => {
  const before = { regions: [{ name: "fra" }, { name: "sin", prefixes: ["sin/", "tenant/"] }] };
  expect(plan([{ fra: 1, sin: 1 }, before], [{ fra: 1, iad: 1, sin: 1 }, regions("fra", "iad", "sin")]))
    .toEqual([
      "do: move keys tenant/* to group sin",
      "leaves: keys iad/*: in iad (group iad), formerly only in fra",
    ]);
});

test("groups are matched by their region, not by their name", () => {
  const owning = (first: string, second: string) => ({
    regions: [{ name: first, group: "main" }, { name: second }],
  });
  const counts = { fra: 1, sin: 1 };
  expect(plan([counts, owning("fra", "sin")], [counts, owning("sin", "fra")])).toEqual([
    'do: move all keys before "fra/" to group fra',
    'do: move all keys from "fra0" before "sin/" to group fra',
    'do: move all keys from "sin0" to group fra',
  ]);
});

test("one tenant does not take over a group that only has the name of its region, or `global`", () => {
  const counts = { fra: 1, sin: 1 };
  const before = { regions: [{ name: "fra" }, { name: "sin", group: "asia" }], global: { group: "shared" } };
  const groups = ["sin", "global"].map((name) => ({
    name,
    acceptors: ["fra-1"],
    learners: ["fra-1"],
    keys: [prefixRange(`other/${name}/`)],
  }));
  for (const prefix of ["sin/", "global/"]) {
    const now: Founding = [counts, { groups, ...regions("fra") }];
    const lines = plan([counts, before], now, { ranges: [prefixRange(prefix)] });
    expect(lines.filter((line) => /^do: (add region|make the prefix)/.test(line))).toEqual([]);
    expect(lines).toContainEqual(expect.stringMatching(/has no policy|no global data/));
  }
});

test("a node name that is now in another region gets no role", () => {
  const groups = [{ name: "main", keys: [{ to: "m" }] }, {
    name: "b",
    acceptors: ["sin-1"],
    learners: ["sin-1"],
    keys: [{ from: "m" }],
  }];
  const nodes = [{ name: "sin-1", region: "fra" }, { name: "fra-1", region: "sin" }];
  expect(plan([{ fra: 1, sin: 1 }, { groups }], [{}, { nodes } as Founding[1]])).toEqual([
    "do: add group b on fra-1",
    'do: move all keys from "m" to group b',
  ]);
});

test("the ranges of a layout that 0.2.0 has saved may be in any order", () => {
  const ranges = [{ to: "c" }, { from: "f", to: "h" }, { from: "m" }];
  const groups = [{ name: "a", keys: ranges }, {
    name: "b",
    keys: [{ from: "c", to: "f" }, { from: "h", to: "m" }],
  }];
  const config = (founding: Founding) => ({
    ...configOf(founded(...founding)),
    pending: [],
    pendingReasons: [],
  });
  const saved = savedLayout(config([{ fra: 1 }, { groups }]));
  const reversed = { ...saved, groups: saved.groups.map((one) => ({ ...one, keys: one.keys.toReversed() })) };
  const now = config([{ fra: 1 }, { groups: [{ name: "a", keys: [] }, { name: "b", keys: [{}] }] }]);
  const scope = { ranges: undefined, logs: [], existingLogs: new Map(), isForced: false };
  const [wanted, found] = [saved, reversed].map((layout) =>
    planLayout(layout, now, scope, () => true).steps.map(({ text }) => text).toSorted()
  );
  expect([found, wanted!.length > 0]).toEqual([wanted!, true]);
});
