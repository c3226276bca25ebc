/** A write either honours an idempotency key or refuses it, because a caller that passes one will retry. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { connect } from "../../../edge/client.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { kvOperations } from "../../../services/operations/kv.ts";
import { consumerOperations, logOperations } from "../../../services/operations/log.ts";
import { callOn, type Operation } from "../../../services/operations/operation.ts";
import { Cluster } from "../../harness/cluster.ts";

test("every write without that option refuses a key: locally, through a peer and in the client", async () => {
  await using cluster = await Cluster.start(withMeta(parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [{ name: "main", acceptors: ["n1"], learners: ["n1"], keys: [{ from: "", to: null }] }],
  })));
  await cluster.sleep(4_000);
  await cluster.at(1).log("l").create();
  await using client = connect("http://node", {
    send: () => Promise.reject(new Error("Nothing may be sent")),
  });
  const refused = new Set<string>();
  for (const carillon of [cluster.at(1), cluster.at(2), client]) {
    const log = carillon.log("l");
    const targets = [[carillon.kv, kvOperations], [log, logOperations], [
      log.consumer("c"),
      consumerOperations,
    ]] as const;
    for (const [target, operations] of targets) {
      for (const operation of Object.values<Operation>(operations)) {
        const { label, effect, options, parameters } = operation;
        if (effect === "read" || effect === "ongoing" || "idempotencyKey" in options) continue;
        const args = [...parameters.map(() => "a"), { idempotencyKey: "once" }];
        await expect(callOn<Promise<unknown>>(target, operation, args)).rejects.toMatchObject({
          code: "bad-request",
          outcome: "none",
          message: expect.stringContaining("with an idempotency key"),
        });
        refused.add(label);
      }
    }
  }
  expect([...refused].join(" ")).toBe(
    "kv.renew kv.deleteRange kv.revert kv.purge log.create log.retain log.schedule log.unschedule log.restoreJobs log.delay log.replay log.runJob log.replayJob log.cancelJob consumer.take consumer.settle consumer.seek consumer.forget",
  );
});
