/** Configurations with thousands of key ranges, and at the limit of their size. */
import { expect, spyOn, test } from "bun:test";
import { initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { assertChange } from "../../../edge/cluster/rules/invariants.ts";
import { advanceMove, startMove, switchKeys } from "../../../edge/cluster/changes/keys.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import * as text from "../../../services/memory/text.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { fra, iad, move, twoSites } from "./two_sites.ts";

test("the work of starting and of moving a tenant grows with the number of tenants, not with its square", () => {
  const prefixes = Array.from({ length: 400 }, (_, at) => `tenant/${at}/`);
  const nodes = ["fra", "iad"].map((name) => ({ name, region: name }));
  // Every comparison of two bounds converts them.
  using conversions = spyOn(text, "textBinary");
  const topology = parseCluster({ nodes, regions: [{ name: "fra" }, { name: "iad", prefixes }] });
  const started = startMove("new/", "new0", "iad")(initialDocument(withMeta(topology), {}));
  const [keys] = started.openMoves!;
  const committed = advanceMove(keys!, "committed")(started);
  assertChange(committed, switchKeys(keys!)(committed));
  expect(conversions.mock.calls.length).toBeWithin(prefixes.length, 100 * prefixes.length);
});

const serviceLimits = { valueBytesMax: 16 << 10, inlineRangeBytes: 1 << 20 };
const tenant = (at: number): string => `t/${at}${"0".repeat(1_000)}/`;

slow.test("a move that an earlier release has begun in a full configuration ends, and nodes can still be replaced", async () => {
  await using cluster = await twoSites({ serviceLimits });
  const { kv, admin } = cluster.node(fra);
  await kv.put(tenant(3), "kept");
  for (const at of [1, 2]) await move(cluster, "iad", tenant(at));
  const store = cluster.at(fra).cluster!;
  const document = (await store.get("cluster"))!.json() as ReturnType<typeof initialDocument>;
  const begun = startMove(tenant(3), `${tenant(3)}~`, "iad")(document);
  await store.put("cluster", { json: { ...begun, version: document.version + 1 } });
  await until("the move ends", async () => {
    const { version, moves } = await admin.config();
    return version > document.version && moves!.length === 0;
  });
  expect((await store.get("cluster"))!.bytes().length).toBeGreaterThan(serviceLimits.valueBytesMax);
  expect((await cluster.node(iad).kv.get(tenant(3)))!.text()).toBe("kept");
  expect((await cluster.carillon(fra, ["nodes", "invite", "spare"])).code).toBe(0);
});
