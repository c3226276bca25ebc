/** What parked commands cost the commands that do not conflict with them, and what they leave behind. */
import { heapStats } from "bun:jsc";
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { arbitratedMs } from "../../../services/commit/stalls.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import { Parking } from "../../../services/machines/parking/parking.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { Cluster } from "../../harness/cluster.ts";

/** n1 has the keys before "b", and the distant n3 has the others. A transaction on "a-held" has just been parked. */
async function withParked(): Promise<{ cluster: Cluster; parking: Parking; ended: Promise<unknown> }> {
  const topology = parseTopology({
    nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
    groups: [
      { name: "a", acceptors: ["n1"], learners: ["n1"], keys: [{ to: "b" }] },
      { name: "b", acceptors: ["n3"], learners: ["n3"], keys: [{ from: "b" }] },
    ],
  });
  const cluster = await Cluster.start(topology, {
    delayMs: (from, to) => from === 3 || to === 3 ? 150 : 0.25,
  });
  await cluster.sleep(4_000);
  await cluster.at(1).log("audit").create({ group: "a" });
  await cluster.at(1).txn().put("a", "").put("b", "").commit();
  await cluster.sleep(1_000);
  const { parking } = cluster.at(1).context.replicas.kv(1).replica;
  const ended = cluster.at(1).txn().put("a-held", "first").put("b", "").commit({ idempotencyKey: "held" })
    .catch(() => {});
  while (parking.isEmpty) await cluster.sleep(1);
  return { cluster, parking, ended };
}

test("only a command that conflicts with a parked one is examined further", async () => {
  const { cluster, parking } = await withParked();
  await using _ = cluster;
  const [held] = parking.all;
  using taken = spyOn(Parking.prototype, "take");
  using claimed = spyOn(Parking.prototype, "claimsOf");
  const node = cluster.at(1);
  for (const key of [null, "retry"]) {
    const options = (name: string) => key === null ? {} : { idempotencyKey: key + name };
    await node.kv.put("a-free", "", options("put"));
    await node.log("audit").append("", options("append"));
    await node.txn().put("a-one", "").put("a-two", "").commit(options("txn"));
  }
  expect([...parking.all]).toEqual([held!]);
  expect([taken.mock.calls.length, claimed.mock.calls.length]).toEqual([0, 0]);

  const behind = node.kv.put("a-held", "second");
  await cluster.sleep(20);
  expect([taken.mock.calls.length, held!.holdsBack.size]).toEqual([1, 1]);
  await behind;
});

test("a replica copies the values of a local transaction as often beside a parked command as without", async () => {
  const { cluster, parking, ended } = await withParked();
  await using _ = cluster;
  const value = new Uint8Array(4_321);
  const copies = async (): Promise<number> => {
    using sliced = spyOn(Reader.prototype, "slice");
    await cluster.at(1).txn().put("a-one", value).commit();
    await cluster.sleep(20);
    return sliced.mock.calls.filter(([bytes]) => bytes === value.length).length;
  };
  const beside = await copies();
  expect([beside, parking.isEmpty]).toEqual([1, false]);
  await ended;
  await cluster.sleep(1_000);
  expect([await copies(), parking.isEmpty]).toEqual([beside, true]);
});

test("a replica has stalls only from when a command is blocked until it has ended", async () => {
  const { cluster, parking } = await withParked();
  await using _ = cluster;
  const heal = cluster.isolate([3]);
  const seen = [parking.hasStalls];
  await cluster.sleep(arbitratedMs + 1_000);
  seen.push(parking.hasStalls);
  heal();
  while (!parking.isEmpty) await cluster.sleep(100);
  expect([...seen, parking.hasStalls]).toEqual([false, true, false]);
});

test("a history keeps no object for each command that was parked", () => {
  const kv = new KvMachine();
  const objects = (): number => (Bun.gc(true), heapStats().objectCount);
  const [before, commands] = [objects(), 50_000];
  for (let major = 1; major <= commands; major++) {
    const position = { major, group: 1, minor: 0 };
    kv.history.hold(position, [{ from: "a", to: "a\0" }]);
    kv.history.release(position, () => kv.write(position, "a", "", new Uint8Array(1)));
  }
  expect(objects() - before).toBeLessThan(commands / 10);
  expect(kv.history.stats().changes).toBe(2 * commands);
});
