/** What a restore plans for a region whose shards differ from those of its backup. */
import { expect, test } from "bun:test";
import type { ClusterConfig } from "../../edge/admin/api.ts";
import { savedLayout } from "../../edge/backups/file/layout.ts";
import { planLayout, type Scope } from "../../edge/backups/restore/plan.ts";
import { shardsOfLogs } from "../../edge/backups/restore/shards.ts";
import { selection } from "../../edge/cli/backup/restore_selection.ts";
import { prefixRange } from "../../edge/cluster/document/prefixes.ts";
import { sharded } from "../edge/cli/sharded.ts";

function plan(before: ClusterConfig, now: ClusterConfig, scope: Partial<Scope> = {}): string[] {
  const all = { ranges: undefined, logs: [], existingLogs: new Map(), isForced: false, ...scope };
  const { steps, relocations, differences } = planLayout(savedLayout(before), now, all, () => true);
  return [...steps.map(({ text }) => `do: ${text}`), ...relocations, ...differences];
}

const three = sharded({ fra: 9, sin: 1 }, {}, { "fra.2": "x", "fra.3": "y" });

test("the saved shards are dealt out to those that the region has, and nothing counts as different", () => {
  expect([3, 6, 9, 12].map((fra) => plan(three, sharded({ fra, sin: 1 })))).toEqual([
    [],
    ["do: move keys x* to group fra.2"],
    ["do: move keys x* to group fra.2", "do: move keys y* to group fra.3"],
    ["do: move keys x* to group fra.2", "do: move keys y* to group fra.3"],
  ]);
  expect(plan(three, three)).toEqual([]);
});

test("one tenant is restored in the shard that has it now, but not in another region", () => {
  const scope = { ranges: [prefixRange("x")], logs: [{ name: "x/q", group: "fra.2" }], isForced: true };
  const existingLogs = new Map([["x/q", "fra.3"]]);
  expect(plan(three, sharded({ fra: 9, sin: 1 }, {}, { "fra.3": "x" }), { ...scope, existingLogs })).toEqual(
    [],
  );
  expect(plan(three, sharded({ sin: 1, fra: 6 }), scope)).toEqual(["do: move keys x* to group fra.2"]);
});

test("the saved settings return as far as the nodes allow, and the cluster's own stay", () => {
  const saved = sharded({ fra: 6 }, { shards: 2, together: ["t/*/"], replaceAfter: "90s", balance: false });
  expect(plan(saved, sharded({ fra: 4 }, { spares: 1 }))).toEqual([
    "do: set region fra to --shards 1 --spares 0 --together t/*/ --replace-after 90s --balance off",
    "region fra no longer has --shards 2",
  ]);
  expect(plan(sharded({ fra: 3 }, { shards: "off" }), saved)).toEqual([]);
});

test("a log that must stay with its keys is created in their shard", () => {
  const shardOf = shardsOfLogs(sharded({ fra: 6, sin: 1 }, { together: ["x/*/"] }, { "fra.2": "x" }));
  expect([shardOf("x/1/jobs", "fra"), shardOf("xylophone", "fra"), shardOf("x/1/jobs", "sin")])
    .toEqual(["fra.2", undefined, undefined]);
});

test("after the balancer has moved logs, each lost shard gets those that no other will restore", async () => {
  const together = ["x/*/"];
  const layout = savedLayout(sharded({ fra: 9 }, { together }));
  const logs = [{ name: "x/1/jobs", group: "fra" }, { name: "audit", group: "fra" }, {
    name: "mail",
    group: "fra.3",
  }];
  const restored = async (group: string, closed: readonly string[]): Promise<string[]> => {
    const config = {
      ...sharded({ fra: 6 }, { together }, { "fra.2": "x" }),
      restoring: { backup: "b", groups: closed },
    };
    const call = {
      text: (flag: string) => flag === "group" ? group : undefined,
      duration: () => undefined,
      output: { note: () => Promise.resolve() },
    };
    const node = { admin: { config: () => Promise.resolve(config) }, logs: () => Promise.resolve([]) };
    const only = await selection(call as never, node as never, { head: { layout }, logs } as never);
    return logs.filter(only!.hasLog).map(({ name }) => name);
  };
  expect(await restored("fra", ["fra", "fra.2"])).toEqual(["audit", "mail"]);
  expect(await restored("fra.2", ["fra.2"])).toEqual(["x/1/jobs", "mail"]);
  // The other shard is intact and lacks the log, so the log had not followed its keys.
  expect(await restored("fra", ["fra"])).toEqual(["x/1/jobs", "audit", "mail"]);
});
