/** The idempotency keys of log deletions follow the catalog to the configuration group. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";

test(
  "a node without the first group does not repeat a deletion from before the catalog's move",
  reaching(["catalog move: deletions can still be retried"], async () => {
    await using cluster = await Cluster.start(withMeta(parseTopology({
      nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
      groups: [{ name: "main", acceptors: ["n1"], learners: ["n1"], keys: [{}] }],
    })));
    const names = ["existing", "absent"];
    const remove = (node: string, name: string) =>
      cluster.node(node).log(name).delete({ idempotencyKey: name });
    await cluster.node("n1").log("existing").create();
    for (const name of names) await remove("n1", name);

    const words = ["groups", "add", "second", "--acceptors", "n3", "--learners", "n3"];
    expect(await cluster.carillon("n1", words)).toMatchObject({ code: 0 });
    await cluster.sleep(3_000);
    for (const name of names) {
      await cluster.node("n3").log(name).create({ group: "second" });
      expect(await remove("n3", name)).toMatchObject({ existed: name === "existing", replayed: true });
      expect(await cluster.node("n3").log(name).info()).toMatchObject({ group: "second" });
    }
  }),
);
