/** A crash just after a write, and damage to that write at one of its two acceptors. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { runtime } from "#runtime";
import { parseTopology } from "../../../core/topology.ts";
import { EarlyEvents, recoverNode } from "../../../edge/node/recover.ts";
import { Cluster } from "../../harness/cluster.ts";
import { FaultyDisk } from "../../harness/faulty_disk.ts";
import { slow } from "../../harness/slow.ts";

const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });

function change(directory: string, act: (bytes: Buffer) => void): void {
  const file = join(directory, "journal-00000001");
  const bytes = readFileSync(file);
  act(bytes);
  writeFileSync(file, bytes);
}

/** Only n1 and n2 have the value "new", in n2's last batch. Then n2 and n3 start without n1. */
async function damagedAtN2(cluster: Cluster, damage: (bytes: Buffer, at: number) => void): Promise<void> {
  await cluster.ready();
  await cluster.node("n1").kv.put("balance", "old");
  await cluster.sleep(1_500);
  cluster.kill("n3");
  await cluster.sleep(3_000);
  await cluster.node("n1").kv.put("balance", "new balance");
  cluster.kill("n1", "n2");
  change(cluster.directory("n2"), (bytes) => {
    const at = bytes.indexOf("new balance");
    // Whatever n2 has written since was still in flight.
    bytes.fill(0, Math.ceil(at / 4_096) * 4_096);
    damage(bytes, at);
  });
  await cluster.open("n2", "n3");
}

test("a damaged byte in the last batch loses no write, and needs no other node", async () => {
  await using cluster = await Cluster.start(topology, { durability: "sync" });
  await damagedAtN2(cluster, (bytes, at) => bytes[at] = 0x41);
  await cluster.ready("n2", "n3");
  expect((await cluster.node("n3").kv.get("balance"))?.text()).toBe("new balance");
});

slow.test("a node whose last batch is destroyed does not vote until all acceptors have responded", async () => {
  await using cluster = await Cluster.start(topology, { durability: "sync" });
  await damagedAtN2(cluster, (bytes, at) => bytes.fill(0x55, at - at % 4_096, at - at % 4_096 + 4_096));
  await cluster.sleep(5_000);
  await cluster.restart(["n2"]);
  await cluster.sleep(5_000);
  await expect(cluster.node("n3").kv.get("balance")).rejects.toThrow("Cannot ");
  expect(await cluster.node("n2").admin.metrics()).toContain("carillon_journal_repaired_records_total 0");
  await cluster.open("n1");
  await cluster.ready();
  expect((await cluster.node("n3").kv.get("balance"))?.text()).toBe("new balance");
  await cluster.sleep(2_000);
  cluster.kill("n1");
  await cluster.restart(["n2"]);
  await cluster.ready("n2", "n3");
  await cluster.node("n2").kv.put("balance", "newer");
});

test("a new journal that loses its end while it rejoins no longer covers its incarnations", async () => {
  const disk = new FaultyDisk();
  const recover = () =>
    recoverNode({
      runtime: { ...runtime, openDisk: () => Promise.resolve(disk) },
      topology,
      self: 1,
      data: disk.root,
      durability: "sync",
      segmentBytes: 64 << 10,
      log: () => {},
    }, new EarlyEvents());
  const life = { kind: "life", incarnation: 7 } as const;
  const { journal } = await recover();
  await new Promise((resolve) => journal.append([life], resolve));
  await journal.close();
  disk.bytes("journal-00000001").fill(0x55, 8_192, 9_192);
  const second = await recover();
  await second.journal.close();
  expect(second.recovery).toMatchObject({ rejoining: true, lost: false, truncated: true });
  expect(second.core.bases()).not.toContainEqual(life);
});

for (const count of [1, 2, 3]) {
  slow.test(`a power failure that garbles the writes in flight at ${count} of 3 nodes needs no operator`, async () => {
    await using cluster = await Cluster.start(topology, { durability: "sync" });
    await cluster.ready();
    await cluster.node("n1").kv.put("balance", "new balance");
    cluster.kill(...cluster.names);
    for (const name of cluster.names.slice(0, count)) {
      change(cluster.directory(name), (bytes) => {
        const end = Math.ceil((bytes.findLastIndex((byte) => byte !== 0) + 1) / 4_096) * 4_096;
        bytes.fill(0x55, end, end + 1_000);
      });
    }
    await cluster.open(...cluster.names);
    await cluster.ready();
    expect(cluster.notices.filter((notice) => notice.includes("is truncated")).length).toBe(count);
    expect((await cluster.node("n3").kv.get("balance"))?.text()).toBe("new balance");
  });
}
