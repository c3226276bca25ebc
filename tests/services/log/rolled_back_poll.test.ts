/** A long poll whose replica installs a peer's checkpoint while it waits. */
import { afterEach, expect, test } from "bun:test";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Services } from "../../../services/services.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const waitMs = 30_000;

const replicaOf = (services: Services): Replica => services.context.replicas.log(1).replica;

async function install(from: Services, to: Services): Promise<void> {
  await settled();
  const snapshot = replicaOf(from).snapshot();
  const restore = replicaOf(to).restore(snapshot.position);
  for (let piece; (piece = snapshot.next(1_000)) !== null;) restore.add(piece.slice());
  for (const _ of restore.takeOwn());
  expect(restore.finish()).toBe(true);
}

/** A node with three records, in place of which a quorum has later decided `records` others. */
async function diverged(records: number) {
  const [own, other] = [cluster({}), cluster({})];
  const [node, peer] = [own.services[0]!, other.services[0]!];
  for (const one of [node, peer]) await one.log("jobs").create();
  await own.timers.advance(100);
  for (let count = 0; count < 3; count++) await node.log("jobs").append("lost");
  const shared = replicaOf(peer).applied;
  await other.timers.advance(1_000);
  for (let count = 0; count < 10; count++) await peer.kv.put("key", "later");
  // The sequencer has no elections, which is where a replica records a gap.
  replicaOf(peer).gaps.add(shared, replicaOf(peer).applied);
  for (let count = 0; count < records; count++) await peer.log("jobs").append("other");
  return { log: node.log("jobs"), rollBack: () => install(peer, node) };
}

test("a poll beyond the tail of the other history gets past-tail at once", async () => {
  const { log, rollBack } = await diverged(1);
  const polling = failure(log.read({ from: 3, waitMs, consistency: "local" }));
  await rollBack();
  expect(await polling).toMatchObject({ code: "past-tail", facts: { tail: 1 } });
});

test("a clamped poll continues at that tail", async () => {
  const { log, rollBack } = await diverged(1);
  const polling = log.read({ from: 3, waitMs, consistency: "local", clamp: true });
  await rollBack();
  expect(await polling).toMatchObject({ records: [], next: 1 });
});

test("a session that has seen lost records does not continue in a longer history", async () => {
  const { log, rollBack } = await diverged(5);
  const { next, position } = await log.read();
  const polling = failure(log.read({ from: next, waitMs, consistency: "session", after: position }));
  await rollBack();
  expect((await polling).code).toBe("compacted");
});

test("a session continues after a checkpoint of its own history", async () => {
  const { services: [peer, node], orderers } = cluster({});
  const log = node!.log("jobs");
  await log.create();
  const { position } = await log.append("first");
  const polling = log.read({ from: 1, waitMs, consistency: "session", after: position });
  await settled();
  orderers[1]!.pause();
  await peer!.log("jobs").append("second");
  await install(peer!, node!);
  expect((await polling).records.map((record) => record.text())).toEqual(["second"]);
});
