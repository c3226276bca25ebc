/** Creations of one log that compete, at nodes that lack each other's group. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document.ts";
import { hasLeftFirstGroup, orderInCatalog } from "../../../services/log/catalog_calls.ts";
import { removeFromCatalog } from "../../../services/log/delete.ts";
import { find, orderIn } from "../../../services/log/find.ts";
import { encodeCreate } from "../../../services/machines/log/catalog.ts";
import { encodeDeleteLog } from "../../../services/machines/log/command.ts";
import { Cluster } from "../../harness/cluster.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

test("a creation that finishes a deletion follows the log to another group", async () => {
  const topology = withMeta(parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [
      { name: "near", acceptors: ["n1"], learners: ["n1"], keys: [{ to: "m" }] },
      { name: "far", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "m" }] },
    ],
  }));
  await using cluster = await Cluster.start(topology, { delayMs: () => 5 });
  const { context } = cluster.at("n1");
  while (!hasLeftFirstGroup(context)) await cluster.sleep(50);
  const log = cluster.node("n1").log("events");
  await log.create({ group: "near" });
  // Another client has deleted the log in its group. Its remaining steps reach the catalog first.
  const step = { what: () => "replace the log", options: undefined };
  const old = await find(context, "events", undefined);
  await orderIn(context, old, { ...step, encode: encodeDeleteLog });
  const [, , info] = await Promise.all([
    removeFromCatalog(context, old, step.what, undefined),
    orderInCatalog(context, { ...step, bytes: encodeCreate("events", 2, true) }),
    log.create(),
  ]);
  expect(info).toMatchObject({ group: "far", generation: 1, created: false });
});
