/** Commands that wait for the next entry, on whole nodes in virtual time. tests/data/held-commands.txt has the rules. */
import { expect, spyOn, test } from "bun:test";
import { HostOrderer } from "../../../edge/node/host/orderer.ts";
import { Cluster } from "../../harness/cluster.ts";
import { regionalTopology } from "../../harness/virtual_regions.ts";

test.each([1, 2])("n%d sends its held command before it stops", async (node) => {
  await using cluster = await Cluster.start(regionalTopology(1), { delayMs: () => 0.25 });
  await cluster.sleep(5_000);
  const { propose } = HostOrderer.prototype;
  using _ = spyOn(HostOrderer.prototype, "propose").mockImplementation(
    function (this: HostOrderer, group, payload, refused, withinMs) {
      propose.call(this, group, payload, refused, withinMs, "entry");
    },
  );
  cluster.at(node).kv.put("held", "yes").catch(() => {});
  await cluster.sleep(10);
  expect(await cluster.at(3).kv.get("held")).toBeNull();
  await cluster.running(node).close();
  await cluster.sleep(1_000);
  expect((await cluster.at(3).kv.get("held"))?.text()).toBe("yes");
});
