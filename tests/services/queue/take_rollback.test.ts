/** A read waits for the disk, and its replica rolls back to another history meanwhile. */
import { afterEach, expect, test } from "bun:test";
import type { Services } from "../../../services/services.ts";
import { reaching } from "../../harness/marks.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const logsOf = (services: Services) => services.context.replicas.log(1);

/** Two clusters with the same log. The positions of `peer` are the later ones. */
async function twoHistories() {
  const [own, other] = [cluster({}), cluster({})];
  const [node, peer] = [own.services[0]!, other.services[0]!];
  for (const one of [node, peer]) await one.log("jobs").create({ consumers: ["w"] });
  await own.timers.advance(100);
  await other.timers.advance(1_000);
  for (let count = 0; count < 20; count++) await peer.kv.put("key", "later");
  return { node, peer };
}

/** The method begins immediately, and its result waits, as for a slow disk. Returns the function that ends the wait. */
function delay<Name extends string>(
  machine: Record<Name, (...args: never[]) => unknown>,
  name: Name,
): () => void {
  const [read, { promise, resolve }] = [machine[name].bind(machine), Promise.withResolvers<void>()];
  machine[name] = (...request) => Promise.all([read(...request), promise]).then(([result]) => result);
  return resolve;
}

async function rollBack(node: Services, peer: Services): Promise<void> {
  await settled();
  const snapshot = logsOf(peer).replica.snapshot();
  const restore = logsOf(node).replica.restore(snapshot.position);
  for (let piece; (piece = snapshot.next(1_000)) !== null;) restore.add(piece.slice());
  for (const _ of restore.takeOwn());
  expect(restore.finish()).toBe(true);
}

test(
  "a take does not return a record of the other history",
  reaching(["queue: a replica is restored during a take"], async () => {
    const { node, peer } = await twoHistories();
    // The second record is not due, so the take reads the other two one after the other.
    for (const delayMs of [0, 600_000, 0]) await node.log("jobs").append("lost", { delayMs });
    for (let count = 0; count < 3; count++) await peer.log("jobs").append("finished in the other history");
    const { jobs } = await peer.log("jobs").consumer("w").take({ limit: 3 });
    await peer.log("jobs").consumer("w").settle({ done: jobs.map(({ id }) => id) });

    const resume = delay(logsOf(node).machine, "read");
    const taking = node.log("jobs").consumer("w").take({ limit: 2 }).catch((error) => error);
    await rollBack(node, peer);
    resume();
    expect(await taking).toMatchObject({ code: "joining", retryable: true });
  }),
);

test("a page of a scan shows one history", async () => {
  const { node, peer } = await twoHistories();
  await node.kv.put("key", "lost");
  const resume = delay(node.context.replicas.kv(1).machine, "scan");
  const page = node.kv.scan({ prefix: "key", consistency: "local" });
  await rollBack(node, peer);
  resume();
  expect((await page).entries.map((entry) => entry.text())).toEqual(["later"]);
});
