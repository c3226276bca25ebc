/** `coordinatorOf` is called for every multi-group command, so it must not build the node's view. */
import { expect, spyOn, test } from "bun:test";
import { CoreNode } from "../../../core/node.ts";
import { metaId } from "../../../core/topology.ts";
import { everyGroup } from "../../../core/view.ts";
import { Cluster } from "../../harness/cluster.ts";
import { regionalTopology } from "../../harness/virtual_regions.ts";

test("it agrees with the view for own, remote and unknown groups, also during a fail-over", async () => {
  await using cluster = await Cluster.start(regionalTopology(2), { delayMs: () => 1 });
  await cluster.sleep(5_000);
  cluster.kill(1);
  using view = spyOn(CoreNode.prototype, "view");
  const groups = [1, 2, metaId, 9];
  const seen = new Set<number>();
  for (let ms = 0; ms < 3_000; ms += 25) {
    for (const node of [2, 5, 6]) {
      const { orderer, wholeView } = cluster.running(node);
      view.mockClear();
      const coordinators = groups.map((id) => orderer.coordinatorOf(id));
      expect(view).not.toHaveBeenCalled();
      const shown = everyGroup(wholeView());
      expect(coordinators).toEqual(
        groups.map((id) => shown.find(({ group }) => group === id)?.coordinator ?? 0),
      );
      if (node === 6) seen.add(coordinators[0]!);
    }
    await cluster.sleep(25);
  }
  expect([...seen].filter((node) => node !== 0)).toEqual([1, 2]);
});
