/** A node that is short of CPU time commits wide multi-group transactions, however many callers retry them. */
import { expect } from "bun:test";
import type { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

const [callers, keys] = [64, 40];
/** The slow node's CPU time to accept a transaction, and to park a part. */
const [acceptMs, parkMs] = [120, 60];

// Half of the callers' transactions fit into the room for parked commands. If the others are refused, their retries take all
// CPU time, and every response of the other node arrives too late to choose a timestamp by.
slow.test("a slow node keeps committing wide transactions", async () => {
  const topology = parseTopology({
    nodes: [{ name: "slow" }, { name: "fast" }],
    groups: [
      { name: "main", acceptors: ["fast"], learners: ["slow", "fast"], keys: [{ from: "", to: "x" }] },
      { name: "rest", acceptors: ["fast"], learners: ["fast"], keys: [{ from: "x" }] },
    ],
  });
  await using cluster = await Cluster.start(withMeta(topology), {
    simulation: { stepMs: 2 },
    runtime: (runtime) => ({
      ...runtime,
      resources: { ...runtime.resources, memoryLimit: () => ({ bytes: 12 << 20, source: "container" }) },
    }),
  });
  await cluster.settled();
  const machine = cluster.machine("slow"), { queue } = machine.loop;
  let busyUntil = 0;
  const spend = (ms: number): void => {
    const until = busyUntil = Math.max(busyUntil, queue.now) + ms;
    machine.pause();
    queue.at(until, () => until === busyUntil && machine.resume());
  };
  const { context } = cluster.at("slow");
  const { parking } = context.replicas.kv(1).replica;
  const take = parking.take.bind(parking);
  parking.take = (command) => {
    if (command.participants.length > 0) spend(parkMs);
    return take(command);
  };
  const endMs = queue.now + 15_000;
  const committed = await Promise.all(Array.from({ length: callers }, async (_, caller) => {
    let hasCommitted = false;
    while (queue.now < endMs) {
      await new Promise((resolve) => machine.incarnation!.after(1, () => resolve(spend(acceptMs))));
      const txn = cluster.node("slow").txn().put(`x/${caller}`, "");
      for (let key = 0; key < keys; key++) txn.put(`a/${caller}/${key}`, "");
      await txn.commit().then(
        () => hasCommitted = true,
        (error: CarillonError) => cluster.sleep(error.retryAfterMs ?? 100),
      );
    }
    return hasCommitted;
  }));
  expect(committed.filter(Boolean).length).toBeGreaterThan(callers / 2);
});
