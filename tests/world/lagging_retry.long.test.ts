/** A write to two logs is retried at a node that has yet to learn that one of them had moved before the first attempt. */
import { expect, spyOn, test } from "bun:test";
import { metaId } from "../../core/topology.ts";
import type { Carillon } from "../../services/api.ts";
import { reaching } from "../harness/marks.ts";
import { Simulation } from "../harness/simulation/simulation.ts";
import { until } from "../harness/until.ts";
import { started } from "../services/revert/kit.ts";
import { allowSlowReplicas } from "./slow_replicas.ts";

const source = 2;
const once = { idempotencyKey: "once" };

test(
  "a retry gets its results at a node whose replica has missed the move of a log",
  reaching(
    ["txn: a replay lacks an append"],
    () => retryAfterMove((node) => node.txn().append("stays", "1").append("moves", "1").commit(once)),
  ),
);

test("so does the retry of an append to both logs", () =>
  retryAfterMove((node) => node.append(["stays", "moves"], ["1"], once)));

/** A log moves, n1 writes to it, and n3 repeats that. */
async function retryAfterMove(
  write: (node: Pick<Carillon, "txn" | "append">) => Promise<object>,
): Promise<void> {
  const groups = [{ name: "main", keys: [{ from: "" }] }, { name: "source" }, { name: "target" }];
  await using cluster = await started(3, { delayMs: () => 1 }, { groups });
  using _ = { [Symbol.dispose]: allowSlowReplicas(Simulation.current!.time.loop) };
  const { log, admin } = cluster.node("n1");
  await log("stays").create({ group: "main" });
  await log("moves").create({ group: "source" });
  await cluster.sleep(1_000);
  // The configuration group has the catalog of logs.
  cluster.machine("n3").stalledGroups.push(source, metaId);
  // As after 2 s without entries, other nodes respond for the source.
  spyOn(cluster.at("n3").context.orderer, "laggingGroups").mockReturnValue(new Set([source]));
  await admin.moveLogs("target", { name: "moves" });
  await until("the log has moved", async () => (await log("moves").info()).group === "target");
  const original = await write(cluster.node("n1"));
  await cluster.sleep(500);
  expect(await write(cluster.node("n3"))).toMatchObject(original);
}
