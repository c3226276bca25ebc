/** Naming a dead-letter log is no way to create a log without the right `manage`. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { open } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const root = "the-root-token-of-this-test";
const topology = withMeta(parseTopology({
  nodes: [{ name: "replica" }, { name: "other" }],
  groups: [{ name: "main", acceptors: ["replica"], learners: ["replica"], keys: [{ from: "" }] }],
}));

slow.test.each(["replica", "other"])("through node %s", async (entry) => {
  await using cluster = await Cluster.start(topology, { options: () => ({ token: root }) });
  await cluster.settled();
  const node = cluster.node("replica");
  const url = cluster.node(entry).url!;
  const { token } = await cluster.node(entry).admin.createToken("worker", {
    grants: [
      { kind: "logs", prefix: "jobs", rights: ["consume", "append"] },
      { kind: "logs", prefix: "dead", rights: ["append"] },
      { kind: "logs", prefix: "own", rights: ["append", "manage"] },
    ],
  });
  await using worker = await open(url, { token: token! });
  await node.log("jobs").create();
  await node.log("jobs").appendAll(["a", "b", "c", "d"]);
  const consumer = worker.log("jobs").consumer("c");
  const names = async (): Promise<string[]> => (await node.logs()).map(({ name }) => name);

  const [a, b, c] = (await consumer.take({ limit: 3, failures: "dead" })).jobs.map(({ id }) => id);
  const refusal = { code: "forbidden", facts: { right: "manage", log: "dead" } };
  const refused = await failure(consumer.settle({ fail: [a!], failures: "dead" }));
  expect(refused).toMatchObject({ ...refusal, outcome: "none" });
  expect(refused.message).toEndWith("try: carillon log create dead --group main");
  const once = { maxTries: 1, leaseMs: 1_000, failures: "dead" };
  await consumer.take(once);
  await cluster.sleep(3_000);
  expect(await failure(consumer.take(once))).toMatchObject(refusal);
  expect(await names()).toEqual(["jobs"]);

  // The default needs only `consume`, and a log that exists only `append`.
  await consumer.settle({ fail: [b!], failures: "jobs-failed" });
  await consumer.settle({ fail: [c!], failures: "own" });
  await node.log("dead").create();
  await consumer.settle({ fail: [a!], failures: "dead" });
  // An exhausted record stays reserved for the worker that was to move it.
  await cluster.sleep(11_000);
  expect((await consumer.take(once)).jobs).toEqual([]);
  expect(await names()).toEqual(["dead", "jobs", "jobs-failed", "own"]);
  expect((await node.log("dead").info()).next).toBe(2);
});

test.each(["replica", "other"])(
  "a refusal after other jobs were settled says so (node %s)",
  async (entry) => {
    await using cluster = await Cluster.start(topology, { options: () => ({ token: root }) });
    await cluster.settled();
    const { admin, url } = cluster.node(entry);
    const { token } = await admin.createToken("worker", {
      grants: [{ kind: "logs", prefix: "", rights: ["consume", "append"] }],
    });
    await using worker = await open(url!, { token: token! });
    const log = cluster.node("replica").log("jobs");
    await log.create();
    await log.appendAll(["a", "b"]);
    const consumer = worker.log("jobs").consumer("c");
    const [a, b] = (await consumer.take({ limit: 2 })).jobs.map(({ id }) => id);
    const refused = await failure(consumer.settle({ done: [a!], fail: [b!], failures: "dead" }));
    expect(refused).toMatchObject({ code: "forbidden", outcome: "unknown" });
    expect(await consumer.info()).toMatchObject({ done: 1, leased: 1, failed: 0 });
  },
);
