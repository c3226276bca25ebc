/** A take has leased a record, and its replica rolls back before it has read that record. */
import { afterEach, expect, test } from "bun:test";
import type { Services } from "../../../services/services.ts";
import { expectedFailure } from "../../harness/expected_failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const logsOf = (services: Services) => services.context.replicas.log(1);

test(
  "a take does not return a record of the other history",
  expectedFailure("take-reads-other-history", /Received: .*"finished in the other history"/, async () => {
    const [own, other] = [cluster({}), cluster({})];
    const [node, peer] = [own.services[0]!, other.services[0]!];
    for (const one of [node, peer]) await one.log("jobs").create({ consumers: ["w"] });
    await own.timers.advance(100);
    // The second record is not due, so the take reads the other two one after the other.
    for (const delayMs of [0, 600_000, 0]) await node.log("jobs").append("lost", { delayMs });
    await other.timers.advance(1_000);
    for (let count = 0; count < 10; count++) await peer.kv.put("key", "later");
    for (let count = 0; count < 3; count++) await peer.log("jobs").append("finished in the other history");
    const { jobs } = await peer.log("jobs").consumer("w").take({ limit: 3 });
    await peer.log("jobs").consumer("w").settle({ done: jobs.map(({ id }) => id) });

    // A read begins immediately, and its result waits, as for a slow disk.
    const { machine, replica } = logsOf(node);
    const [read, rolledBack] = [machine.read.bind(machine), Promise.withResolvers<void>()];
    machine.read = (...request) =>
      Promise.all([read(...request), rolledBack.promise]).then(([records]) => records);
    const taking = node.log("jobs").consumer("w").take({ limit: 2 }).catch(() => null);
    await settled();
    const snapshot = Object.assign(logsOf(peer).replica, { storesHistory: true }).snapshot();
    const restore = replica.restore(snapshot.position);
    for (let piece; (piece = snapshot.next(1_000)) !== null;) restore.add(piece.slice());
    for (const _ of restore.takeOwn());
    expect(restore.finish()).toBe(true);
    rolledBack.resolve();
    expect((await taking)?.jobs.map((job) => job.text()) ?? []).not.toContain(
      "finished in the other history",
    );
  }),
);
