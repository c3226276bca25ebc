/** The core learns of a new topology one tick after the rest of the node, so its view may still have a removed group. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { healthOf } from "../../../edge/node/monitoring/health.ts";

test("a node that has not rejoined a group reports its health just after the group is given up", () => {
  const node = {
    view: () => ({ groups: [{ group: 1, voting: true }, { group: 2, voting: false }] }),
    journalStats: () => ({ damages: 1 }),
    recovery: { damage: ["segment"] },
  };
  const checkpoints = { repairs: () => ({ found: 0, repaired: 0 }) };
  const options = { topology: parseTopology({ nodes: [{ name: "n1" }] }), self: 1 };
  expect(healthOf(node as never, checkpoints as never, options as never).repairs!()).toEqual({
    found: 1,
    repaired: 1,
  });
});
