/** The rows of docs/reference/metrics.md agree with what nodes serve. references.test.ts checks that none is missing. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { Cluster } from "../harness/cluster.ts";

const page = readFileSync(join(import.meta.dir, "../../docs/reference/metrics.md"), "utf8");
/** The page's introduction states this rule. */
const typeOf = (name: string): string =>
  name.endsWith("_total") ? "counter" : name.endsWith("_duration_seconds") ? "histogram" : "gauge";
const firstCells = page.match(/^\| `[^|]+/gm)!.join();
const rows = new Map(
  Array.from(
    firstCells.matchAll(/`(\w+)(?:\{(.*?)\})?`/g),
    ([, name, labels]) => [name!, { type: typeOf(name!), labels: labels?.split(",") ?? [] }],
  ),
);

test("every served metric has the type of its name, and the labels of its row", async () => {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] }));
  await using cluster = await Cluster.start(topology, { durability: "sync" });
  await cluster.ready();
  const client = await cluster.client("n1");
  await client.kv.put("a", "1");
  const served = [...(await client.admin.metrics()).matchAll(/^# TYPE (\w+) (\w+)\n([^#\n].*)/gm)];
  expect(served.length).toBeGreaterThan(70);
  for (const [, name, type, sample] of served) {
    const labels = Array.from(sample!.matchAll(/[{,](\w+)="/g), ([, label]) => label!);
    expect(rows.get(name!), name).toEqual({ type: type!, labels: labels.filter((label) => label !== "le") });
  }
});
