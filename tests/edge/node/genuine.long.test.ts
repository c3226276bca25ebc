/** What a command and an idle node cost does not depend on the number of regions. On the virtual clock. */
import { expect, test } from "bun:test";
import { initialDocument } from "../../../edge/cluster/document/document.ts";
import { newNodeKey } from "../../../mod.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { measureCosts, regionalTopology } from "../../harness/virtual_regions.ts";
import { sample } from "../../harness/exhaustive.ts";

test(
  "traffic stays level as regions are added, and a transaction involves only its two regions",
  async () => {
    const few = await measureCosts(3);
    expect(few.involved).toEqual([0, 2]);
    // With ten, a region of the relay tree has as many children as it can.
    for (const regions of sample(1, [10, 30, 100])) {
      const { idle, busiest, put, elsewhere, involved } = await measureCosts(regions);
      for (const what of ["packets", "bytes"] as const) {
        expect(Math.abs(put[what] / few.put[what] - 1)).toBeLessThan(0.02);
        expect(idle[what]).toBeLessThanOrEqual(few.idle[what]);
        // Three regions have no child regions, each of which adds one neighbour to one node.
        expect(busiest[what]).toBeLessThan(1.25 * few.busiest[what]);
      }
      expect(elsewhere).toBeLessThanOrEqual(1);
      expect(involved).toEqual([0, regions - 1]);
    }
  },
  1_200_000,
);

test("the configuration of 100 regions takes less than half of what one value may", () => {
  const topology = regionalTopology(100);
  const { publicKey } = newNodeKey();
  const document = initialDocument(
    topology,
    Object.fromEntries(topology.nodes.map(({ name }) => [name, publicKey])),
  );
  expect(JSON.stringify(document).length).toBeLessThan(defaultServiceLimits.valueBytesMax / 2);
});
