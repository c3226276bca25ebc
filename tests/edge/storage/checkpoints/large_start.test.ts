/** Starts and checkpoints that take long. */
import { expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../../core/errors.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { readyAlone } from "../../../../edge/node/ready_alone.ts";
import { isDue } from "../../../../edge/storage/checkpoints/due.ts";
import { Exchange } from "../../../../edge/storage/checkpoints/exchange.ts";
import { defaultCheckpointLimits } from "../../../../edge/storage/checkpoints/limits.ts";
import { track } from "../../../../edge/storage/checkpoints/tracked.ts";
import { DataDirectory } from "../../../../edge/storage/data/directory.ts";
import { CheckpointLoader } from "../../../../services/machines/checkpoint.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { elapse, until } from "../../../harness/until.ts";
import { storeOn, Written } from "../data/kit.ts";

const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] }));

slow.test.each([
  ["has missed some writes builds its index once", "before", 1],
  ["loads while the others write and trim builds its index once", "during", 1],
  ["cannot fetch a peer's checkpoint starts from its own", "failing", 2],
])("a node that %s", async (_, when, builds) => {
  await using cluster = await Cluster.start(topology, {
    durability: "sync",
    limits: { retainBytes: 1, retainEntries: 1, sparseIndexEvery: 4 },
    serviceLimits: { dataFileBytes: 16_000 },
    options: () => ({ checkpoints: { largeItems: 100 } }),
  });
  await cluster.settled();
  const write = async (prefix: string, count: number, nodes: readonly number[]): Promise<void> => {
    for (const half of [0, 1]) {
      await Promise.all(
        Array.from(
          { length: count },
          (_, n) => cluster.node(1).kv.put(`${prefix}${half}/${n}`, "v".repeat(4_000)),
        ),
      );
      for (let n = 0; n < (nodes.length < 3 ? 10 : 0); n++) await cluster.node(1).kv.put("small", "");
      for (const node of nodes) await cluster.node(node).components.checkpoints.makeAll();
    }
    await cluster.sleep(1_000);
  };
  await write("a", 80, [1, 2, 3]);
  cluster.kill(3);
  if (when !== "during") await write("b", 20, [1, 2]);
  const { table } = DataDirectory.prototype;
  using _slow = spyOn(DataDirectory.prototype, "table").mockImplementation(
    async function (this: DataDirectory, id) {
      await elapse(2_000, "the disk is slow");
      return await table.call(this, id);
    },
  );
  using download = spyOn(Exchange.prototype, "download");
  if (when === "failing") download.mockResolvedValueOnce(null);
  using finish = spyOn(CheckpointLoader.prototype, "finish");
  await Promise.all([
    cluster.open(3),
    when === "during" && cluster.sleep(1_000).then(() => write("b", 20, [1, 2])),
  ]);
  const digest = (node: number) => cluster.at(node).movingMachines.kvs.get(1)!.machine.digest();
  const expected = digest(1);
  await until("n3 has caught up", () => cluster.sleep(500).then(() => digest(3) === expected));
  expect((finish.mock.contexts as CheckpointLoader[]).filter(({ needed }) => needed.length > 10).length).toBe(
    builds,
  );
  expect(cluster.notices.join()).toMatch(/Loading replica "main": \d+ of \d+ data files/);
});

slow.test("a node accepts more writes after a large start than its journal can hold", async () => {
  await using cluster = await Cluster.start(topology, {
    durability: "sync",
    segmentBytes: 1 << 16,
    limits: { retainBytes: 1, retainEntries: 1, sparseIndexEvery: 4 },
    serviceLimits: { dataFileBytes: 16_000 },
    options: () => ({
      checkpoints: { largeItems: 10, everyBytes: 1 << 16, slackBytes: 1 << 20, lookMs: 50 },
    }),
  });
  await cluster.settled();
  const write = async (count: number): Promise<void> => {
    for (let n = 0; n < count; n++, await cluster.sleep(25)) {
      await cluster.node(3).kv.put(`k${n % 20}`, "v".repeat(8_000));
    }
  };
  await write(20);
  await cluster.node(3).components.checkpoints.makeAll();
  await cluster.restart([3]);
  await write(200);
  expect(cluster.notices.filter((notice) => notice.includes("Writes are refused"))).toEqual([]);
});

test.each([[100_000, "ready", 100_000], [30_000, "joining", 50_000]])(
  "a standalone node whose replay of 100 s makes progress for %d ms is %s",
  async (progressMs, outcome, endMs) => {
    let now = 0;
    const notices: string[] = [];
    const ready = (ms: number) =>
      (now += ms) < 100_000 ? Promise.reject(new CarillonError("joining", "")) : Promise.resolve();
    const waiting = readyAlone(ready, () => Math.min(now, progressMs), (notice) => notices.push(notice));
    expect([await waiting.then(() => "ready", ({ code }) => code), now]).toEqual([outcome, endMs]);
    expect(notices[0]).toBe("Replaying the journal: 5000 commands so far");
  },
);

test.each([[1, 1], [20, 3], [120, 9]])(
  "a checkpoint of %d MiB is due after %d full files",
  (mebibytes, expected) => {
    const { replica, replica: { files } } = new Written(storeOn(), 16 << 20);
    const tracked = {
      ...track(replica, topology, 0),
      fileBytes: mebibytes << 20,
      otherBytes: mebibytes << 20,
    };
    const busy = {
      now: 1,
      isThrottled: false,
      isLong: false,
      keepsUp: true,
      isQuiet: false,
      awaitsLevel: false,
    };
    while (!isDue(tracked, defaultCheckpointLimits, { ...busy, journalBytes: files.filled << 24 })) {
      files
        .filled++;
    }
    expect(files.filled).toBe(expected);
  },
);

test("a checkpoint that a stop interrupts is not reported as a failure", async () => {
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })));
  const { kv, components: { checkpoints } } = cluster.node(1);
  await kv.put("a", "1");
  const making = checkpoints.makeAll();
  await Promise.resolve();
  await Promise.all([checkpoints.close(), making]);
  expect([checkpoints.stats().made, cluster.notices]).toEqual([0, []]);
});
