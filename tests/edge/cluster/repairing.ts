/** A region with shards that replaces its failed members. */
import { expect } from "bun:test";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import type { Survive } from "../../../edge/cluster/document/policy.ts";
import type { NodeEvent } from "../../../edge/health/event.ts";
import { Cluster } from "../../harness/cluster.ts";
import { nodeCalled } from "./regional.ts";

export const replaceAfterMs = 8_000;

/** Region `fra` with this many shards, each with a key. A node's first letter is its host, and `a1` never fails. */
export async function startShards(names: string, shards: number, survive: Survive = "node", delayMs = 1) {
  const nodes = names.split(" ").map(nodeCalled);
  const events: NodeEvent[] = [];
  /** By node. The others have plenty. */
  const freeBytes = new Map<string, number>();
  let opening = "";
  const topology = withMeta(
    parseCluster({ nodes, regions: [{ name: "fra", shards, survive, balance: false, replaceAfter: "8s" }] }),
  );
  const cluster = await Cluster.start(topology, {
    durability: "sync",
    hasPageCache: true,
    delayMs: () => delayMs,
    options(name) {
      opening = name;
      return {
        ...nodes.find((node) => node.name === name)!.domains,
        onEvent: (event) => void (event.kind === "replacing" && events.push(event)),
      };
    },
    runtime(runtime) {
      const name = opening;
      const space = () => Promise.resolve({ freeBytes: freeBytes.get(name) ?? 2 ** 40, totalBytes: 2 ** 40 });
      return { ...runtime, openDisk: async (path) => ({ ...await runtime.openDisk(path), space }) };
    },
  });
  const config = () => cluster.control("a1").config();
  const replicas = () => config().groups.map(({ learners }) => learners.toSorted().join(" "));
  const soon = async (what: string, holds: () => unknown, withinMs = 30_000) => {
    for (let ms = 0; !await holds(); ms += 100) {
      if (ms > withinMs) {
        throw new Error(
          `Not ${what}: ${[...replicas(), ...config().pending, ...cluster.notices].join("\n")}`,
        );
      }
      await cluster.sleep(100);
    }
  };
  /** No change is left, and the shards have these replicas. */
  const reaches = (pattern: RegExp, withinMs?: number) =>
    soon(
      `at ${pattern}`,
      () => pattern.test(replicas().join(", ")) && config().pending.length === 0,
      withinMs,
    );
  await cluster.settled();
  await reaches(new RegExp(`^${Array(shards).fill("\\w+ \\w+ \\w+( \\w+-\\w+)*").join(", ")}$`));
  const { kv, admin } = cluster.node("a1");
  const keys = config().groups.map(({ name }) => `${name}/key`);
  for (const { name } of config().groups.slice(1)) await admin.moveKeys(name, { prefix: `${name}/` });
  await soon("moved", () => config().groups.every((group) => group.keys.length > 0));
  let round = 0;
  for (const key of keys) await kv.put(key, "0");
  return Object.assign(cluster, {
    config,
    freeBytes,
    replicas,
    soon,
    reaches,
    metaVoters: () => config().configurationGroup!.acceptors.toSorted().join(" "),
    /** The groups that have a newcomer. */
    copying: () =>
      config().pending.flatMap((line) => /^group (\S+) waits until \w+ has caught up/.exec(line)?.[1] ?? []),
    repairs: () =>
      events.filter((event) => event.kind === "replacing").filter(({ group }) => group !== "+cluster"),
    /** Every shard has kept its last write, and takes another. */
    async serves() {
      for (const key of keys) {
        expect((await kv.get(key))!.text()).toBe(`${round}`);
        await kv.put(key, `${round + 1}`);
      }
      round++;
    },
  });
}
