/** A group loses its only replica while a node that has just lost its role still hosts the end of the log. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import type { GroupView } from "../../../core/view.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

/** Returns once n2 has no role in `own`, and only has to leave it. */
async function takeRoles(cluster: Cluster): Promise<void> {
  const { admin } = cluster.node("n1");
  await admin.setGroup("own", { acceptors: ["n3"], learners: ["n3"] });
  await until(
    "only n2 is awaited",
    async () => (await admin.config()).pending.join() === "group own waits until n2 has left it",
  );
}

async function giveUpAfter(
  lose: (cluster: Cluster) => unknown,
  { acceptors = ["n3"], asked = ["n1", "n2"] } = {},
): Promise<void> {
  const topology = parseTopology({
    nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
    groups: [
      { name: "wide", keys: [{ to: "m" }] },
      { name: "own", acceptors, learners: ["n2", "n3"], keys: [{ from: "m" }] },
    ],
  });
  const limits = { retainBytes: 0, retainEntries: 0, sparseIndexEvery: 2 };
  await using cluster = await Cluster.start(withMeta(topology), {
    delayMs: () => 1,
    durability: "sync",
    segmentBytes: 1 << 18,
    limits,
  });
  await cluster.settled();
  await until("n2 has trimmed its log", async () => {
    await cluster.node("n3").kv.put("z", "old");
    await Promise.all(["n2", "n3"].map((node) => cluster.node(node).components.checkpoints.makeAll()));
    return cluster.running("n2").view().groups.some(({ group, trimmed }) => group === 2 && trimmed > 0);
  });
  // A node holds its log like this for half a minute after it has offered a checkpoint.
  cluster.running("n2").checkpointing.submit({
    kind: "hold",
    holder: 1_000,
    groups: [{ group: 2, instance: 1 }],
  });
  await takeRoles(cluster);
  await until("n2 has dropped its replica", () => cluster.at("n2").replicas.every(({ home }) => home !== 2));
  await lose(cluster);
  await cluster.sleep(5_000);

  const command = "recover --lose n3 --give-up own";
  for (const node of asked) {
    expect((await cluster.carillon(node, ["recover"])).stderr).toContain(command);
  }
  expect(await cluster.carillon(asked[0]!, command.split(" "))).toMatchObject({ code: 0 });
  expect((await cluster.node("n2").kv.put("z", "new")).ok).toBe(true);
}

slow.test(
  "the trimmed log of a former replica is no copy of a wiped group",
  reaching(
    ["recovery: only a former replica has some of the log"],
    () => giveUpAfter((cluster) => cluster.restart(["n3"], wipe)),
  ),
);

test(
  "nor of one whose machine is gone",
  reaching(
    ["recovery: only a former replica has some of the log"],
    () => giveUpAfter((cluster) => cluster.kill("n3")),
  ),
);

slow.test(
  "nor if the former replica was among the first acceptors, which is all that a wiped node's log knows",
  reaching(
    ["recovery: only a former replica has some of the log"],
    () =>
      giveUpAfter((cluster) => cluster.restart(["n3"], wipe), {
        acceptors: ["n3", "n2"],
        asked: ["n3", "n2"],
      }),
  ),
);

slow.test(
  "a node outside the group sees the loss, although the wiped node reports an earlier epoch than the former replica",
  reaching(
    ["recovery: only a former replica has some of the log"],
    () =>
      giveUpAfter((cluster) => cluster.restart(["n3"], wipe), {
        acceptors: ["n3", "n2"],
        asked: ["n1"],
      }),
  ),
);

slow.test(
  "a wiped node reports its loss beside a former replica, although the first acceptor has left the group",
  reaching(
    ["recovery: only a former replica has some of the log"],
    () =>
      giveUpAfter((cluster) => cluster.restart(["n3"], wipe), {
        acceptors: ["n1"],
        asked: ["n3", "n2", "n1"],
      }),
  ),
);

const keys = 200;

/** Returns shortly before n2 drops its replica of `own`. Its log is whole, and n3 needs longer than that to fetch it. */
async function startLeaving(): Promise<Cluster> {
  const topology = parseTopology({
    nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
    groups: [
      { name: "wide", keys: [{ to: "m" }] },
      { name: "own", acceptors: ["n3"], learners: ["n2", "n3"], keys: [{ from: "m" }] },
    ],
  });
  const cluster = await Cluster.start(withMeta(topology), {
    delayMs: () => 20,
    durability: "sync",
    segmentBytes: 1 << 18,
    limits: { fetchBytes: 1_024 },
  });
  await cluster.settled();
  for (let key = 0; key < keys; key++) await cluster.node("n3").kv.put(`z${key}`, "x".repeat(500));
  await takeRoles(cluster);
  await cluster.sleep(1_400);
  return cluster;
}

function logAt(cluster: Cluster, node: string): GroupView | undefined {
  return cluster.running(node).view().groups.find(({ group }) => group === 2);
}

for (const restarted of [null, "n2", "n3"]) {
  slow.test(`a former replica keeps the last copy while a wiped node fetches it, and ${restarted ?? "no node"} restarts`, async () => {
    await using cluster = await startLeaving();
    await cluster.restart(["n3"], wipe);
    await until(
      "n2 has dropped its replica",
      () => cluster.at("n2").replicas.every(({ home }) => home !== 2),
    );
    expect(logAt(cluster, "n3")!.last).toBeWithin(1, keys);
    if (restarted !== null) await cluster.restart([restarted], () => cluster.sleep(3_000));
    await cluster.sleep(10_000);

    expect((await cluster.carillon("n1", ["recover"])).stderr).toContain("recover --lose n3 --url");
    expect(await cluster.carillon("n1", "recover --lose n3".split(" "))).toMatchObject({ code: 0 });
    expect(await cluster.node("n1").kv.count({ prefix: "z" })).toMatchObject({ count: keys });
    await until("n2 has left the group", () => logAt(cluster, "n2") === undefined);
  });
}

slow.test("the log that a former replica keeps does not prevent a give-up, and is then dropped", async () => {
  await using cluster = await startLeaving();
  cluster.kill("n3");
  await cluster.sleep(5_000);
  const command = "recover --lose n3 --give-up own";
  expect((await cluster.carillon("n1", ["recover"])).stderr).toContain(command);
  expect(await cluster.carillon("n1", command.split(" "))).toMatchObject({ code: 0 });
  expect((await cluster.node("n2").kv.put("z", "new")).ok).toBe(true);
  await until("n2 has left the group", () => logAt(cluster, "n2") === undefined);
});
