/** A node that loses its replica of a group still answers the calls that the replica has begun. */
import { expect, test } from "bun:test";
import { parseTopology, replaceTopology } from "../../../core/topology.ts";
import { setGroup } from "../../../edge/cluster/changes/membership.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { LeftReplicas } from "../../../edge/node/services/left_replicas.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

interface Disturbance {
  /** Starts about two seconds before the learners change. */
  readonly before?: (cluster: Cluster) => Promise<unknown>;
  /** Starts when n3 has learned that it is no longer a learner. */
  readonly after?: (cluster: Cluster) => Promise<unknown>;
}

/** Removes the replica of the distant node n3 while calls are in flight there, and returns their errors. */
async function errorsOf({ before, after }: Disturbance): Promise<string[]> {
  const topology = withMeta(parseTopology({
    nodes: [1, 2, 3].map((id) => ({ name: `n${id}` })),
    groups: [{
      name: "main",
      acceptors: ["n1"],
      learners: ["n1", "n2", "n3"],
      keys: [{ from: "", to: null }],
    }],
  }));
  const delayMs = (from: number, to: number): number => from === 3 || to === 3 ? 100 : 1;
  await using cluster = await Cluster.start(topology, { delayMs });
  const services = cluster.at(3);
  const isLearner = (): boolean => cluster.running(3).orderer.topology.groups[0]!.learners.includes(3);
  await cluster.sleep(5_000);
  const disturbed = before?.(cluster);
  await cluster.sleep(2_000);
  const changed = cluster.control(1).change(setGroup("main", { learners: ["n1", "n2"] }), false);
  const calls: Promise<unknown>[] = [];
  const errors: string[] = [];
  while (isLearner()) {
    for (const call of [services.kv.put("key", "value"), services.kv.get("key")]) {
      calls.push(call.catch((error: Error) => errors.push(error.message)));
    }
    await cluster.sleep(10);
  }
  expect(services.stats().waiting).toBeGreaterThan(10);
  await Promise.all([changed, disturbed, after?.(cluster), ...calls]);
  await cluster.sleep(3_000);
  expect(services.replicas.map(({ name }) => name)).not.toContain("main");
  return errors;
}

slow.test("earlier configuration changes do not close the replica", async () => {
  const before = async (cluster: Cluster): Promise<void> => {
    for (let index = 0; index < 12; index++) {
      await cluster.control(1).addGroup(`g${index}`, { acceptors: ["n1"], learners: ["n1"] }, false);
      await cluster.sleep(50);
    }
  };
  expect(await errorsOf({ before })).toEqual([]);
});

slow.test("the replica stays open for calls that a network outage delays", async () => {
  const after = async (cluster: Cluster): Promise<void> => {
    const mend = cluster.isolate([3]);
    await cluster.sleep(3_000);
    mend();
  };
  // Reads may fail early for lack of a quorum. Writes that were proposed must succeed.
  const errors = await errorsOf({ after });
  expect(errors.filter((error) => !error.startsWith("Cannot read") || error.includes("no response"))).toEqual(
    [],
  );
});

test("a removed group is dropped at once and alone, and a group that returns is not dropped", () => {
  const withLearners = (...learners: string[][]) =>
    parseTopology({
      nodes: [{ name: "n1" }, { name: "n2" }],
      groups: learners.map((learners, index) => ({
        name: `g${index}`,
        acceptors: ["n1"],
        learners,
        keys: [],
      })),
    });
  const topology = withLearners(["n1", "n2"], ["n1", "n2"]);
  const replicas = [{ home: 1 }, { home: 2 }];
  const [kept, timers] = [[] as unknown[], new Set<() => void>()];
  const left = new LeftReplicas({
    topology,
    self: 2,
    services: { replicas, dropReplicas: (groups: unknown) => kept.push(groups) > 0 } as never,
    after: (_ms, callback) => {
      timers.add(callback);
      return () => void timers.delete(callback);
    },
    onDropped: () => void replicas.pop(),
  });
  replaceTopology(topology, withLearners(["n1"]));
  left.adopt();
  left.linger();
  expect([kept, timers.size]).toEqual([[[1]], 1]);
  replaceTopology(topology, withLearners(["n1", "n2"]));
  left.adopt();
  left.linger();
  expect([kept, timers.size]).toEqual([[[1]], 0]);
});
