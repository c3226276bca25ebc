/** What `doctor` makes of shards and hosts. */
import { expect, test } from "bun:test";
import type { BalanceReport, ClusterConfig } from "../../../edge/admin/api.ts";
import { membershipFindings } from "../../../edge/cli/doctor/membership.ts";
import { regionFindings } from "../../../edge/cli/doctor/regions.ts";
import { shardFindings } from "../../../edge/cli/doctor/shards.ts";
import { configOf } from "../../../edge/cluster/status/config_of.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import { founded } from "../cluster/regional.ts";
import { sharded } from "./sharded.ts";

function examine(
  config: ClusterConfig,
  { down = "", balance = [] as BalanceReport[] } = {},
): string[] {
  const nodes = config.nodes.map(({ name }) => ({ name, connected: !down.split(" ").includes(name) }));
  const status = { nodes, groups: [] } as unknown as ClusterStatus;
  const others = [...regionFindings(config, status), ...membershipFindings(config)];
  return [...others.filter(({ level }) => level !== "fine"), ...shardFindings(config, status, balance)]
    .map(({ level, what, text, remedy }) => `${level}: ${what} ${text} → ${remedy}`);
}

const plain = (...founding: Parameters<typeof founded>): ClusterConfig => ({
  ...configOf(founded(...founding)),
  pending: [],
  pendingReasons: [],
});

test("shards are suggested from four nodes", () => {
  const regions = [{ name: "fra" }];
  expect(examine(plain({ fra: 3 }, { regions }))).toEqual([]);
  expect([...examine(plain({ fra: 4 }, { regions })), ...examine(plain({ fra: 4 }))]).toEqual([
    expect.stringMatching(/^fine: shards fra has none.*: carillon regions set fra --shards auto$/),
    expect.stringMatching(/: carillon regions add fra --group main --shards auto$/),
  ]);
});

test("further shards and spares raise no alarm", () => {
  expect(examine(sharded({ fra: 7 }))).toEqual(["fine: shards fra has 2 shards and 1 spare (fra-7) → null"]);
  expect(examine(sharded({ fra: 8 }), { down: "fra-8" })).toEqual([
    "fine: shards fra has 2 shards, 1 spare (fra-7), and 1 unreachable node (fra-8) without a shard → null",
  ]);
  expect(
    examine(sharded({ fra: 6, iad: 3, sin: 3 }, { survive: "region" })).filter((line) =>
      !line.startsWith("fine")
    ),
  )
    .toEqual([]);
});

test("a lent role, a shared host and a stuck balancer are reported", () => {
  const config = sharded({ fra: 6 });
  const lent = ["fra-1", "fra-4", "fra-5"];
  const groups = config.groups.map((one) =>
    one.name === "fra.2" ? { ...one, acceptors: lent, learners: lent } : one
  );
  const nodes = config.nodes.map((node) =>
    ["fra-4", "fra-5"].includes(node.name) ? { ...node, host: "big" } : node
  );
  const balance: BalanceReport[] = [{
    region: "fra",
    state: "stuck",
    description: "one tenant has the load",
    shards: [],
  }];
  expect(examine({ ...config, groups, nodes }, { balance }).map((line) => line.split(" → ")[0])).toEqual([
    "warning: node fra-1 serves the shards fra and fra.2, because fra had no spare for a missing node",
    "warning: region fra cannot be balanced: one tenant has the load",
    "warning: group fra.2 has fra-4 and fra-5 on one host, big, so they would fail together",
  ]);
});

/** `hosts`: a letter for each node. */
function onHosts(config: ClusterConfig, hosts: string): ClusterConfig {
  return { ...config, nodes: config.nodes.map((node, index) => ({ ...node, host: hosts[index]! })) };
}

test("the configuration group may share hosts as long as it survives the loss of each", () => {
  const config = sharded({ fra: 6 });
  const acceptors = ["fra-1", "fra-2", "fra-3", "fra-4", "fra-5"];
  const configurationGroup = { ...config.configurationGroup!, acceptors, q1: 3, q2: 3 };
  const about = (hosts: string) =>
    examine(onHosts({ ...config, configurationGroup }, hosts)).filter((line) => line.includes("+cluster"));
  expect([about("abcabc"), about("abaabc")]).toEqual([[], [expect.stringContaining("on one host, a,")]]);
});

test("a shard that lacks nodes or hosts is explained", () => {
  const two = sharded({ fra: 9 }, { shards: 2 });
  const wanting = (shards: "auto" | number, hosts: string) => {
    const regions = two.regions!.map((one) => ({ ...one, policy: { ...one.policy!, shards } }));
    return examine(onHosts({ ...two, regions }, hosts)).filter((line) => line.includes("cannot have"));
  };
  // The third could be made by an exchange of replicas.
  expect([wanting(2, "abcabcaaa"), wanting("auto", "abcabcabc"), wanting("auto", "abcabcddd")])
    .toEqual([[], [], []]);
  expect([...wanting("auto", "abcabcaaa"), ...wanting(5, "abcabcabc")]).toEqual([
    expect.stringMatching(/cannot have 3 shards: .* 5 of its 9 nodes are on a → /),
    expect.stringMatching(/cannot have 5 shards: .* it has 9 → /),
  ]);
});
