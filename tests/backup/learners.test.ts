/** A node may stop learning a group while it takes a backup. The node keeps running, and reads the group from another. */
import { afterEach, expect, test } from "bun:test";
import { replaceTopology, type Topology } from "../../core/topology.ts";
import type { Backup } from "../../services/backup/backup.ts";
import { PeerNetwork } from "../harness/peer_network.ts";
import { closedAfterEach } from "../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const groups = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }];

/** Leaves node 1 as the only learner of the group. */
function leave(topology: Topology, name: string): void {
  replaceTopology(topology, {
    ...topology,
    groups: topology.groups.map((group) => group.name === name ? { ...group, learners: [1] } : group),
  });
}

async function keysOf(backup: Backup): Promise<string[]> {
  expect(backup.missing).toBeUndefined();
  const entries = await Array.fromAsync(backup.entries());
  backup.close();
  return entries.flat().map(({ key }) => key);
}

test.each(["eu", "us"])(
  "leaving group %s before the snapshot throws nothing at the replica",
  async (name) => {
    const { services: [writer, asked], sequencer } = cluster({
      topology: { groups },
      peers: new PeerNetwork(),
    });
    for (const key of ["a", "z"]) await writer!.kv.put(key, "1");
    const thrown: unknown[] = [];
    for (const replica of asked!.replicas) {
      const at = replica.at.bind(replica);
      replica.at = (position, take, missed) =>
        at(position, () => {
          leave(sequencer.topology, name);
          try {
            take();
          } catch (error) {
            // In a node, this is inside the core's turn and ends the process.
            thrown.push(error);
            missed();
          }
        }, missed);
    }
    expect(await keysOf(await asked!.backup())).toEqual(["a", "z"]);
    expect(thrown).toEqual([]);
  },
);

test("a backup never lacks a group whose replica was dropped while it waited", async () => {
  const { services: [writer, asked], sequencer } = cluster({
    topology: { groups },
    peers: new PeerNetwork(),
  });
  await writer!.kv.put("z", "1");
  const first = asked!.replicas[0]!;
  const second = asked!.replicas[1]!;
  let confirmed = 0;
  for (const replica of [first, second]) {
    const confirm = replica.confirm.bind(replica);
    replica.confirm = (groups, done, atLeast) =>
      confirm(groups, (position) => {
        done(position);
        if (++confirmed !== 2) return;
        leave(sequencer.topology, "us");
        asked!.dropReplicas();
      }, atLeast);
  }
  expect(await keysOf(await asked!.backup())).toEqual(["z"]);
  expect(confirmed).toBeGreaterThan(2);
});
