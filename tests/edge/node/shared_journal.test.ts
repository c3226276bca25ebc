/** What a quiet group retains must not fill the journal that it shares with a busy one. */
import { expect } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { expectedFailure } from "../../harness/expected_failure.ts";
import { slow } from "../../harness/slow.ts";

/** The default sizes, divided by 256. Sectors keep theirs. */
const segmentBytes = 64 << 10;

function start(): Promise<Cluster> {
  const groups = [{ name: "busy", keys: [{ from: "", to: "q" }] }, { name: "quiet", keys: [{ from: "q" }] }];
  return Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }], groups })), {
    durability: "sync",
    hasPageCache: true,
    segmentBytes,
    limits: { retainBytes: 2 * segmentBytes, sparseIndexBytes: segmentBytes / 4 },
    options: () => ({ checkpoints: { everyBytes: segmentBytes, slackBytes: 12 * segmentBytes, restMs: 0 } }),
  });
}

/** Each small put takes a sector of its own, and every segment gets an entry of the quiet group. */
async function write(cluster: Cluster, puts: number, triesMax = 30): Promise<void> {
  const { kv } = cluster.node("n1");
  for (let put = 0; put < puts; put++) {
    for (let tries = 1;; tries++) {
      try {
        await kv.put(put % 5 === 0 ? "quiet" : "busy", `${put}`);
        break;
      } catch (error) {
        if (tries === triesMax) throw error;
        await cluster.sleep(1_000);
      }
    }
    await cluster.sleep(200);
  }
}

const refusals = ({ notices }: Cluster): string[] =>
  notices.filter((one) => one.includes("Writes are refused"));

slow.test("small writes, which take far more of the journal than their size, are never refused", async () => {
  await using cluster = await start();
  await cluster.ready();
  await write(cluster, 600);
  expect(refusals(cluster)).toEqual([]);
});

slow.test("the unused ends of segments count too, which each rebase leaves", async () => {
  await using cluster = await start();
  await cluster.ready();
  const { checkpointing } = cluster.running("n1");
  let most = 0;
  for (let round = 0; round < 60; round++) {
    await write(cluster, 9);
    checkpointing.rebase();
    most = Math.max(most, checkpointing.journalStats().segments);
  }
  // Eight segments are retained. The others are the first, the next, and those at both ends.
  expect(most).toBeLessThanOrEqual(13);
});

slow.test("writes resume for good if restarts have kept a quiet group's entries until the journal is at its limit", async () => {
  await using cluster = await start();
  await cluster.ready();
  while (refusals(cluster).length === 0) {
    await cluster.restart(["n1"]);
    await cluster.ready();
    // The writes of an idle node would release the entries too, but only after about 25 s.
    await write(cluster, 50, 5);
  }
  const refused = refusals(cluster).length;
  // Enough to fill the journal again, unless its growth counts from there.
  await write(cluster, 600);
  expect(refusals(cluster)).toHaveLength(refused);
  expect((await cluster.node("n1").kv.get("busy"))?.text()).toBe("599");
});

slow.test(
  "writes resume if many short runs have filled the journal",
  expectedFailure("short-runs-fill-journal", /a checkpoint has to be written first/, async () => {
    await using cluster = await start();
    await cluster.ready();
    for (let run = 0; run < 30; run++) {
      await cluster.restart(["n1"]);
      await cluster.ready();
      await write(cluster, 10);
    }
  }),
);
