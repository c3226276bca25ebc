/** Damage that a node which is away can repair is not final. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { repairFile } from "../../../../edge/storage/checkpoints/file_repair.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";

const topology = withMeta(parseTopology({
  nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
  groups: [{ name: "main", acceptors: ["n1"], learners: ["n1", "n2"] }],
}));
const text = `<job>${"x".repeat(20_000)}`;

/** The job is damaged at these nodes, and only on their disks. */
async function damagedAt(nodes: readonly number[]): Promise<Cluster> {
  const cluster = await Cluster.start(topology, {
    durability: "sync",
    serviceLimits: { dataFileBytes: 10_000 },
  });
  await cluster.settled();
  for (const name of ["jobs", "failed"]) await cluster.node(1).log(name).create();
  for (const record of [text, "y".repeat(20_000), "last"]) await cluster.node(1).log("jobs").append(record);
  await cluster.sleep(100);
  for (const node of [1, 2]) await cluster.node(node).components.checkpoints.makeAll();
  await cluster.restart(nodes, (directory) => {
    const file = readdirSync(directory).filter((name) => name.startsWith("data-"))
      .map((name) => join(directory, name)).find((path) => readFileSync(path).includes("<job>"))!;
    const bytes = readFileSync(file);
    bytes[bytes.indexOf("<job>") + 100]! ^= 4;
    writeFileSync(file, bytes);
  });
  await cluster.ready();
  return cluster;
}

slow.test("a job keeps its attempts until the replica with the intact copy returns", async () => {
  await using cluster = await damagedAt([1]);
  const queue = cluster.node(1).log("jobs").consumer("worker");
  cluster.kill(2);
  const unreachable = { code: "unreachable", retryable: true };
  expect(await queue.take({ limit: 1 }).catch((error) => error)).toMatchObject(unreachable);
  const settlement = { fail: ["0-1-1"], failures: "failed" };
  expect(await queue.settle(settlement).catch((error) => error)).toMatchObject(unreachable);
  await cluster.open(2);
  await cluster.ready();
  const { jobs: [job] } = await queue.take({ limit: 1 });
  expect([job!.tries, job!.text() === text]).toEqual([1, true]);
});

test("damage at all replicas is final, although a node without a replica is away", async () => {
  await using cluster = await damagedAt([1, 2]);
  cluster.kill(3);
  const taken = cluster.node(1).log("jobs").consumer("worker").take({ limit: 1 });
  expect(await taken.catch((error) => error)).toMatchObject({ code: "corrupt" });
});

test.each([[[1, 2], "behind"], [[1], undefined]])(
  "a file that none of %j has is %p",
  async (members, code) => {
    const { pending } = await repairFile({
      topology,
      tracked: [{
        members,
        replica: { files: { full: [{ stored: { id: "f" }, hasState: true }] } },
      }] as never,
      exchange: { recover: () => Promise.resolve({ isBetter: false, silent: new Set(), isShared: false }) },
      restorer: { renew: () => Promise.resolve() },
    }, "f");
    expect(pending?.code as string | undefined).toBe(code);
  },
);
