/** The acceptors of the configuration group as nodes join and leave. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  announce,
  dismiss,
  invite,
  removeNode,
  replaceNode,
} from "../../../edge/cluster/changes/membership.ts";
import { initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";

const three = initialDocument(
  withMeta(parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) })),
  { n1: "ck1_a", n2: "ck1_b", n3: "ck1_c" },
);

const join = (id: number): Change[] => [
  invite({ name: `n${id}`, listing: "cj1_x" }),
  announce(id, { keys: [`ck1_${id}`] }),
];

function voters(...changes: Change[]): { readonly acceptors: readonly number[]; readonly q1: number } {
  const { meta: { acceptors, q1 } } = changes.reduce((document, change) => change(document), three);
  return { acceptors, q1 };
}

test("a cluster that was small for a while does not depend on a few nodes for ever", () => {
  const small = [removeNode("n3"), dismiss([3])];
  expect(voters(...small)).toEqual({ acceptors: [1, 2], q1: 2 });
  expect(voters(...small, ...join(4))).toEqual({ acceptors: [1, 2, 4], q1: 2 });
  expect(voters(...small, ...join(4), ...join(5), ...join(6))).toEqual({ acceptors: [1, 2, 4, 5, 6], q1: 3 });
});

test("a fourth node makes nothing safer, and one that was only invited has no vote", () => {
  expect(voters(...join(4))).toEqual({ acceptors: [1, 2, 3], q1: 2 });
  expect(voters(removeNode("n3"), invite({ name: "n4", listing: "cj1_x" }))).toEqual({
    acceptors: [1, 2],
    q1: 2,
  });
});

test("a successor also gets the replaced node's vote in the configuration group", () => {
  expect(voters(...join(4), replaceNode("n2", "n4"))).toEqual({ acceptors: [1, 3, 4], q1: 2 });
});
