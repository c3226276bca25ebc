/** What a quiet group retains must not fill the journal that it shares with a busy one. */
import { expect } from "bun:test";
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

/** The default sizes, divided by 256. Sectors keep theirs. */
const segmentBytes = 64 << 10;

const busyAndQuiet = {
  nodes: [{ name: "n1" }],
  groups: [{ name: "busy", keys: [{ from: "", to: "q" }] }, { name: "quiet", keys: [{ from: "q" }] }],
};

function start(
  topology: TopologyInput = busyAndQuiet,
  slackSegments = () => 12,
  more = {},
): Promise<Cluster> {
  return Cluster.start(withMeta(parseTopology(topology)), {
    durability: "sync",
    hasPageCache: true,
    segmentBytes,
    limits: { retainBytes: 2 * segmentBytes, sparseIndexBytes: segmentBytes / 4 },
    // Peers keep the default sizes, or the sectors that an idle node writes would make their checkpoints due.
    options: (name) =>
      name === "n1"
        ? {
          checkpoints: { everyBytes: segmentBytes, slackBytes: slackSegments() * segmentBytes, restMs: 0 },
          ...more,
        }
        : {},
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

async function runBriefly(cluster: Cluster, runs: number, puts: number): Promise<void> {
  for (let run = 0; run < runs; run++) {
    await cluster.restart(["n1"]);
    await cluster.ready();
    await write(cluster, puts);
  }
}

for (const puts of [10, 50]) {
  slow.test(`no write is refused in many short runs of ${puts} writes`, async () => {
    await using cluster = await start();
    await cluster.ready();
    await runBriefly(cluster, 30, puts);
    expect(refusals(cluster)).toEqual([]);
  });
}

slow.test("a journal that is beyond its limit at the start shrinks without any write", async () => {
  let slackSegments = 1_000;
  await using cluster = await start(busyAndQuiet, () => slackSegments);
  await cluster.ready();
  const segments = (): number => cluster.running("n1").checkpointing.journalStats().segments;
  while (segments() < 30) await runBriefly(cluster, 1, 10);
  slackSegments = 12;
  await cluster.restart(["n1"]);
  await cluster.ready();
  await cluster.sleep(5_000);
  expect(refusals(cluster)).toHaveLength(1);
  expect(segments()).toBeLessThan(10);
  // Enough to fill the journal again, unless its growth counts from there.
  await write(cluster, 600, 1);
  expect(refusals(cluster)).toHaveLength(1);
  expect((await cluster.node("n1").kv.get("busy"))?.text()).toBe("599");
});

slow.test("a standalone node with a full journal accepts the first write after it has opened", async () => {
  let slackSegments = 1_000;
  await using cluster = await start(busyAndQuiet, () => slackSegments, { readyWithinMs: undefined });
  while (cluster.running("n1").checkpointing.journalStats().segments < 30) await runBriefly(cluster, 1, 10);
  slackSegments = 12;
  await cluster.restart(["n1"]);
  await write(cluster, 1, 1);
  expect(refusals(cluster)).toHaveLength(1);
});

slow.test("the last entries of many quiet groups do not pin a segment each", async () => {
  const names = Array.from({ length: 26 }, (_, at) => `q${String.fromCharCode(97 + at)}`);
  const quiet = names.map((name, at) => ({ name, keys: [{ from: name, to: names[at + 1] ?? "r" }] }));
  const busy = { name: "busy", keys: [{ from: "", to: "qa" }, { from: "r" }] };
  await using cluster = await start({ nodes: [{ name: "n1" }], groups: [busy, ...quiet] });
  await cluster.ready();
  const { kv } = cluster.node("n1");
  for (const name of names) {
    await kv.put(name, "last");
    for (let put = 0; put < 16; put++) await kv.put("busy", `${put}`);
    await cluster.sleep(2_000);
  }
  expect(refusals(cluster)).toEqual([]);
  await cluster.restart(["n1"]);
  await cluster.ready();
  const entries = await cluster.node("n1").kv.getMany(names);
  expect(entries.map((entry) => entry?.text())).toEqual(names.map(() => "last"));
});

slow.test("a node at its journal's limit gets idle peers to write their checkpoints", async () => {
  const [busy, quiet] = busyAndQuiet.groups;
  await using cluster = await start({
    nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
    groups: [{ ...busy!, acceptors: ["n1"], learners: ["n1"] }, quiet!],
  });
  await cluster.ready();
  // Each put is retried for 30 s, and the peers' own checkpoints are due after ten minutes.
  await write(cluster, 400);
  expect(refusals(cluster)).not.toEqual([]);
  expect((await cluster.node("n1").kv.get("busy"))?.text()).toBe("399");
});

slow.test("a node that stays at its journal's limit does not keep idle peers writing checkpoints", async () => {
  // No journal is this short.
  await using cluster = await start({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] }, () => -100);
  const made = async (): Promise<number> => {
    await cluster.sleep(60_000);
    return cluster.node("n2").components.checkpoints.stats().made;
  };
  const settled = await made();
  expect([settled > 0, await made()]).toEqual([true, settled]);
});
