/** Two causes make a retried transaction fail with the same error. The open finding stands for only one of them. */
import { expect, spyOn, test } from "bun:test";
import { metaId } from "../../core/topology.ts";
import type { Cluster } from "../harness/cluster.ts";
import { expectedFailure } from "../harness/expected_failure.ts";
import { failure } from "../harness/failure.ts";
import { onMark, reaching } from "../harness/marks.ts";
import { Simulation } from "../harness/simulation/simulation.ts";
import { until } from "../harness/until.ts";
import { findingOf } from "../search/finding.ts";
import { findings } from "../search/findings.ts";
import { started } from "../services/revert/kit.ts";
import { allowSlowReplicas } from "./slow_replicas.ts";

const [source, target] = [2, 3];
const symptom = /not all groups remember the outcome/;

test(
  "a retry gets its results at a node whose replica has missed the move of a log",
  reaching(
    ["txn: a retry trusts a lagging replica of a log"],
    expectedFailure("retry-trusts-lagging-log-replica", symptom, () => retryAfterMove("lag")),
  ),
);

test.each(
  [
    ["lag", "retry-trusts-lagging-log-replica"],
    ["a lost record", undefined],
  ] as const,
)("a failure from %s matches the finding %p", async (cause, name) => {
  const counts: Record<string, number> = {
    "features: bank": 1,
    "orders: move-logs": 1,
    "faults: slow-replica": 1,
  };
  const stop = onMark((mark) => counts[`marks: ${mark}`] = 1);
  const { message } = await failure(retryAfterMove(cause)).finally(stop);
  expect(message).toMatch(symptom);
  const task = { target: { simulator: "world" }, seed: 1 } as const;
  expect<unknown>(findingOf({ task, failure: { check: "bank", message, stack: "" }, counts }, findings)?.name)
    .toBe(name);
});

/** A log moves, n1 commits a transaction that appends to it, and n3 repeats that. Its replica of the source lags in both cases. */
async function retryAfterMove(cause: "lag" | "a lost record"): Promise<void> {
  const groups = [{ name: "main", keys: [{ from: "" }] }, { name: "source" }, { name: "target" }];
  await using cluster = await started(3, { delayMs: () => 1 }, { groups });
  using _ = { [Symbol.dispose]: allowSlowReplicas(Simulation.current!.time.loop) };
  const { log, admin } = cluster.node("n1");
  await log("stays").create({ group: "main" });
  await log("moves").create({ group: "source" });
  await cluster.sleep(1_000);
  // The configuration group has the catalog of logs.
  cluster.machine("n3").stalledGroups.push(source, ...cause === "lag" ? [metaId] : []);
  // As after 2 s without entries, other nodes respond for the source.
  spyOn(cluster.at("n3").context.orderer, "laggingGroups").mockReturnValue(new Set([source]));
  await admin.moveLogs("target", { name: "moves" });
  await until("the log has moved", async () => (await log("moves").info()).group === "target");
  const original = await commit(cluster, "n1");
  await cluster.sleep(500);
  for (const node of cause === "a lost record" ? cluster.ids : []) {
    spyOn(cluster.at(node).context.replicas.log(target).replica.idempotency, "find").mockReturnValue([]);
  }
  expect(await commit(cluster, "n3")).toMatchObject(original);
}

function commit(cluster: Cluster, node: string): Promise<object> {
  return cluster.node(node).txn().append("stays", "1").append("moves", "1").commit({
    idempotencyKey: "once",
  });
}
