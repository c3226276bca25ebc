/** Creations of one log that compete, at nodes that lack each other's group. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { hasLeftFirstGroup, orderInCatalog, removeFromCatalog } from "../../../services/log/catalog_calls.ts";
import { find, orderIn } from "../../../services/log/find.ts";
import { encodeCreate, encodeRemove } from "../../../services/machines/log/catalog.ts";
import { encodeDeleteLog, type Homed } from "../../../services/machines/log/command.ts";
import { Cluster } from "../../harness/cluster.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const step = { what: () => "replace the log", options: undefined };

/** The log "events" has been deleted in group `near`, but is still listed. */
async function halfDeleted(): Promise<readonly [Cluster, Homed]> {
  const topology = withMeta(parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [
      { name: "near", acceptors: ["n1"], learners: ["n1"], keys: [{ to: "m" }] },
      { name: "far", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "m" }] },
    ],
  }));
  const cluster = await Cluster.start(topology, { delayMs: () => 5 });
  const { context } = cluster.at("n1");
  while (!hasLeftFirstGroup(context)) await cluster.sleep(50);
  await cluster.node("n1").log("events").create({ group: "near" });
  const old = await find(context, "events", undefined);
  await orderIn(context, old, { ...step, encode: encodeDeleteLog });
  return [cluster, old];
}

test("a node with a stale catalog passes a creation on to the chosen group", async () => {
  const [started, old] = await halfDeleted();
  await using cluster = started;
  const [, info] = await Promise.all([
    removeFromCatalog(cluster.at("n1").context, old, step.what, undefined),
    cluster.node("n1").log("events").create({ group: "far" }),
  ]);
  expect(info).toMatchObject({ group: "far", generation: 1, created: true });
  const again = cluster.node("n2").log("events").create({ group: "near" });
  expect(await again.catch(({ code }) => code)).toBe("exists-differently");
});

test("a creation that finishes a deletion follows the log to another group", async () => {
  const [started] = await halfDeleted();
  await using cluster = started;
  const { context } = cluster.at("n1");
  // The steps of another client reach the catalog first.
  const [, , info] = await Promise.all([
    orderInCatalog(context, { ...step, bytes: encodeRemove("events", 0) }),
    orderInCatalog(context, { ...step, bytes: encodeCreate("events", 2, true) }),
    cluster.node("n1").log("events").create(),
  ]);
  expect(info).toMatchObject({ group: "far", generation: 1, created: false });
});
