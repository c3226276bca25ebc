/** Which commands follow from the last layout, the edited one and the cluster's. */
import { expect, test } from "bun:test";
import { editsOf } from "../../../../edge/cli/layout/edits.ts";
import { type FileLayout, firstPrefixOf } from "../../../../edge/cli/layout/layout.ts";
import { differInPoliciesOnly, layoutIn } from "../../../../edge/cli/rollout/file_layout.ts";
import { applyFirstEdits } from "../../../../edge/cli/rollout/policies.ts";
import type { Rollout } from "../../../../edge/cli/rollout/rollout.ts";
import type { Survey } from "../../../../edge/cli/rollout/survey.ts";
import type { ClusterConfig } from "../../../../edge/cluster/document/config_view.ts";
import { keyText } from "../../../../edge/network/link/keys/key.ts";

const entry = (name: string): string =>
  `\n[[nodes]]\nname = "${name}"\nregion = "${name}"\nlink = "${name}:1"\nkey = "${
    keyText(new Uint8Array(32).fill(name.charCodeAt(0)))
  }"\n`;
const layout = (tables: string, added: string = ""): FileLayout =>
  layoutIn({ config: tables + ["a", "b", "c"].map(entry).join(""), added })!;

function configOf({ settings, nodes, regions, groups, owners }: FileLayout): ClusterConfig {
  return {
    ...settings,
    cluster: settings.name,
    nodes: nodes.map((name) => ({ name })),
    groups: owners.map(({ group: name, keys }) => ({
      ...groups.find((one) => one.name === name)?.group,
      name,
      keys,
    })),
    regions: regions.map(({ name, policy, input }) => ({
      name,
      groups: [name],
      policy: { ...policy, group: input.group ?? name },
    })),
  } as unknown as ClusterConfig;
}

function outcome(before: string, file: string, cluster: string = before): string {
  return editsOf(layout(before), layout(file), configOf(layout(cluster))).map(
    ({ differences, commands, obstacle }) => {
      const conflict = differences.find((one) => one.before !== one.cluster);
      if (obstacle !== undefined) return `ignored ${differences[0]!.key}`;
      return conflict
        ? `conflict ${conflict.file} ${conflict.cluster}`
        : commands.map((words) => words.join(" ")).join("; ");
    },
  ).join("; ");
}

const two = "[regions.a]\n[regions.b]\n";
const sharded = `${two}shards = "auto"\n`;

test.each([
  [
    `${sharded}together = ["t/*/"]\nbalance = false`,
    two,
    "regions set b --shards off --together none --balance on",
  ],
  [
    `${two}replaceAfter = "60s"\nreplicas = ["a", "c"]`,
    `${two}replaceAfter = "1m"\nreplicas = ["c", "b", "a"]`,
    "",
  ],
  [two, `${two}localReads = "all"`, "regions set b --replicas all --local-reads all"],
  [two, `${two}prefixes = ["t/"]`, 'ignored the home of "b/"; place t/ b'],
  [`${two}[global]`, `${two}[global]\nprefixes = ["f/"]`, 'ignored the home of "global/"; global add f/'],
  [`${two}[global]\nprefixes = ["a/f/"]`, two, "global remove a/f/ --to a"],
  [two, `${two}[regions.c]`, "regions add c; place c/ c"],
  [two, "[regions.a]", "ignored regions.b"],
  [two, `${two}group = "x"`, "ignored regions.b.group"],
  [two, two + entry("d"), "ignored nodes.d"],
  ["", 'cluster.merge = "rr"', "ignored cluster.merge"],
  ["", '[groups.main]\nshape = "ring"', "groups set main --shape ring"],
  ["", "[groups.main]\nleadMs = 5", "ignored groups.main.leadMs"],
  [
    two,
    `${two}[groups.g]\nacceptors = ["c"]\nkeys = [{ from = "x" }]`,
    "groups add g --acceptors c; keys move g --from x",
  ],
])("from %j to %j", (before, file, expected) => {
  expect(outcome(before, file)).toBe(expected);
  expect([outcome(before, file, file), outcome(before, before, file)]).toEqual(["", ""]);
});

test("an edit conflicts with a runtime change that it would undo, even indirectly", () => {
  expect(outcome(two, `${two}shards = 2`, sharded)).toBe('conflict 2 "auto"');
  expect(outcome(sharded, `${two}shards = 2`, `${sharded}spares = 1`)).toBe("conflict 0 1");
  const homes = (b: string, c: string): string => `${two}prefixes = [${b}]\n[regions.c]\nprefixes = [${c}]`;
  expect(outcome(homes("", ""), homes('"t/"', ""), homes("", '"t/42/"'))).toBe("conflict b c");
});

test("an added region that has its policy still gets its further prefixes", () => {
  const added = (more: string): FileLayout => layout(two, `[regions.d]\n${more}`);
  expect(
    editsOf(layout(two), added('prefixes = ["d/", "t/"]'), configOf(added(""))).map(({ commands }) =>
      commands
    ),
  )
    .toEqual([[["place", "t/", "d"]]]);
});

test("an added region that has only ranges gets those, and not the default prefix", () => {
  const added = (from: string, to: string): FileLayout =>
    layout(two, `[regions.d]\nprefixes = []\nkeys = [{ from = "${from}", to = "${to}" }]`);
  const file = added("m", "p");
  expect(firstPrefixOf(file.regions[2]!.input)).toBe("m");
  expect(editsOf(layout(two), file, configOf(added("m", "n"))).map(({ commands }) => commands)).toEqual([[
    ["keys", "move", "d", "--from", "n", "--before", "p"],
  ]]);
});

test("another order of the regions moves no data", () => {
  expect(outcome(two, "[regions.b]\n[regions.a]")).toStartWith("ignored");
});

test("a setting beside a policy still needs a restart", () => {
  expect([sharded, `node.cacheMb = 1\n${sharded}`].map((text) => differInPoliciesOnly(two, text))).toEqual([
    true,
    false,
  ]);
});

test("nodes that still read their files get an edit by commands first, and none that would hide keys", async () => {
  const first = async (
    file: string,
    version: number,
    up: readonly string[] = ["a", "b", "c"],
  ): Promise<string> => {
    const ran: string[] = [];
    const rollout = {
      isDryRun: true,
      records: {},
      begins: () => false,
      ledger: { layouts: () => ({ before: layout(two), file: layout(file), isEdited: true }) },
      driver: { exec: (_: unknown, line: string) => (ran.push(line), { code: 0, stdout: "", stderr: "" }) },
    } as unknown as Rollout;
    const found = {
      config: { ...configOf(layout(two)), version },
      seen: new Map(up.map((name) => [name, { kind: "responds", status: { notReady: [] } }])),
      responding: up.map((name) => ({ name })),
    } as unknown as Survey;
    return await applyFirstEdits(rollout, found).then(() => ran.join(), ({ message }) => message);
  };
  const edited = `${two}balance = false`;
  expect(await first(edited, 0)).toBe("carillon regions set b --balance off --dry-run --ndjson");
  expect(await first(edited, 1)).toBe("");
  expect(await first(edited, 0, ["a", "b"])).toContain(
    "c is not running, and could not start with the edited file",
  );
  expect(await first(`${two}prefixes = []`, 0)).toContain("the nodes would not find the keys");
});
