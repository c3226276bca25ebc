/** An edit of the configuration file assigns existing keys to another group. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology, type Topology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { expectedFailure } from "../../harness/expected_failure.ts";

function splitAt(bound: string): Topology {
  const groups = [{ name: "main", keys: [{ to: bound }] }, { name: "second", keys: [{ from: bound }] }];
  return withMeta(parseTopology({ nodes: [{ name: "n1" }], groups }));
}

test(
  "a node refuses an edit of its key ranges, or still finds its keys",
  expectedFailure("file-edit-hides-keys", /not\.toBeNull/, async () => {
    await using cluster = await Cluster.start(splitAt("x"), { durability: "sync", hasPageCache: true });
    await cluster.settled();
    await cluster.node("n1").kv.put("user/ada", "Ada");
    await cluster.stop("n1");
    Object.assign(cluster, { topology: { ...splitAt("m"), nodes: cluster.topology.nodes } });
    const result = await cluster.open("n1").then(
      () => cluster.node("n1").kv.get("user/ada"),
      (error: unknown) => error instanceof CarillonError ? "refused" : Promise.reject(error),
    );
    expect(result).not.toBeNull();
  }),
);
