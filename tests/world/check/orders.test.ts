/** The oracle of orders, against the product's refusals and against wrong ones. */
import { expect, spyOn, test } from "bun:test";
import { readFileSync } from "node:fs";
import type { ErrorKind } from "../../../core/reason_kinds.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { KeyRange } from "../../../core/topology.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import { removeNode } from "../../../edge/cluster/changes/membership.ts";
import { ClusterControl } from "../../../edge/cluster/control.ts";
import { type ClusterDocument, initialDocument } from "../../../edge/cluster/document/document.ts";
import { advanceMove, cancelMoves, startMove } from "../../../edge/cluster/changes/keys.ts";
import { startLogMoves } from "../../../edge/cluster/changes/log_moves.ts";
import { removeGroup } from "../../../edge/cluster/changes/removal.ts";
import { slow } from "../../harness/slow.ts";
import { written } from "../features/layouts.ts";
import { drawPlan } from "../plan.ts";
import { runPlan } from "../run.ts";
import { type Facts, factsOfThrown } from "./facts.ts";
import { reasons, validReason } from "./refusals.ts";

const documentWith = (...groups: { acceptors?: string[] }[]): ClusterDocument =>
  initialDocument(written(["local", "local", "local"], groups), {});
const calm = documentWith({}, {}, {});
const moving = startMove("a", "c", "g2")(calm);
const owning = (keys: readonly KeyRange[]): ClusterDocument => ({
  ...calm,
  groups: calm.groups.map((group) => ({ ...group, keys })),
});
const elsewhere = startMove("c", "d", "g2")(calm);
const movingLogs = (prefix: string): ClusterDocument => startLogMoves({ prefix }, [1], "g2")(calm);
const subject = { kind: "cancel-keys", from: "b", to: "c", group: "g2", selection: { name: "orders" } };

test("the manual gives every reason", () => {
  const page = readFileSync(new URL("../../../docs/operating/cluster-changes.md", import.meta.url), "utf8")
    .replace(/\s+/g, " ");
  expect(Object.values(reasons).map(({ manual }) => manual).filter((words) => !page.includes(words))).toEqual(
    [],
  );
});

test.each<[string, Change, ClusterDocument, ClusterDocument]>([
  ["unknown group", startMove("b", "c", "g3"), documentWith({}, {}), calm],
  ["moving keys", startMove("b", "c", "g3"), moving, elsewhere],
  ["cleanup", startMove("b", "c", "g3"), cancelMoves("a", "c", "g2")(moving), moving],
  [
    "late cancellation",
    cancelMoves("b", "c", "g2"),
    advanceMove(moving.openMoves![0]!, "committed")(moving),
    moving,
  ],
  ["moving logs", startLogMoves(subject.selection, [1], "g3"), movingLogs("o"), movingLogs("p")],
  ["group with keys", removeGroup("g2"), owning([{ from: "a", to: "c" }]), owning([])],
  ["busy group", removeGroup("g2"), moving, calm],
  ["only acceptor", removeNode("n1"), documentWith({ acceptors: ["n1"] }), calm],
])("the reason %p is valid only where it holds", (reason, change, refusing, other) => {
  let refusal: Facts;
  try {
    change(refusing);
  } catch (error) {
    refusal = factsOfThrown(error);
  }
  expect([refusing, other].map((document) => validReason(refusal, document, subject))).toEqual([
    reason,
    undefined,
  ]);
});

test("a refusal is not judged as another of its kind", () => {
  const closed = {
    ...calm,
    groups: calm.groups.map((group) => ({ ...group, closed: [], keys: [{ from: "a", to: "c" }] })),
  };
  const reasonOf = (kind: ErrorKind, facts = {}): string | undefined =>
    validReason(
      factsOfThrown(errorFrom("bad-request", { kind, subject: "g2", text: "it is Friday" }, { facts })),
      closed,
      { from: "c", to: "a" },
    );
  expect([
    reasonOf("being-removed"),
    reasonOf("not-empty"),
    reasonOf("invalid-value", { isEmptyRange: true }),
  ])
    .toEqual(["closed group", "group with keys", "empty range"]);
  expect(reasonOf("being-removed", { region: "g2" })).toBeUndefined();
  expect(reasonOf("not-empty", { region: "g2" })).toBeUndefined();
  expect(reasonOf("leaving-target")).toBeUndefined();
  expect(reasonOf("invalid-value")).toBeUndefined();
});

test.each(
  [
    ["unknown-node", /gives no reason to refuse/],
    ["invalid-change", /gives no reason to refuse/],
    ["absent-acceptor", /no node accepts .* after healing/],
  ] as const,
)("a run fails if its order is always refused as %s", async (kind, message) => {
  using _ = spyOn(ClusterControl.prototype, "change").mockImplementation(() =>
    Promise.reject(errorFrom("bad-request", { kind, subject: "n1", text: "it is Friday" }))
  );
  const plan = drawPlan(1, { only: ["single-node"], seconds: 0.1 });
  const { failure } = await runPlan({
    ...plan,
    work: { ...plan.work, clients: {} },
    orders: [{ at: 0, kind: "drain", node: "n1", isDrained: true }],
  });
  expect(failure).toMatchObject({ check: "orders", message: expect.stringMatching(message) });
}, 30_000);

test("a broken node excuses no refusal in a cluster without hosts", async () => {
  const plan = drawPlan(1, { only: ["dead-node"] });
  const { node } = plan.death!;
  using _ = spyOn(ClusterControl.prototype, "change").mockImplementation(() =>
    Promise.reject(errorFrom("joining", { kind: "absent-acceptor", subject: `n${node}`, text: "it is down" }))
  );
  const { failure } = await runPlan({
    ...plan,
    death: { at: 0, node },
    faults: [],
    work: { ...plan.work, clients: {} },
    orders: [{ at: 0, kind: "drain", node: `n${node}`, isDrained: true }],
  });
  expect(failure).toMatchObject({ check: "orders", message: expect.stringMatching(/no node accepts/) });
}, 60_000);

slow.test(
  "the operator removes a node that has died without a host, if an order waits for that",
  async () => {
    const plan = drawPlan(5, { only: ["shards", "dead-node"] });
    // A repair would take its vote, and so end the refusal.
    const regions = plan.topology.regions!.map((one) => ({ ...one, replaceAfterMs: 3_600_000 }));
    const { failure } = await runPlan({
      ...plan,
      topology: { ...plan.topology, regions },
      death: { at: 0, node: 3 },
      faults: [],
      work: { ...plan.work, clients: {} },
      sharding: { ...plan.sharding!, removals: [{ at: 900, node: 2 }] },
    });
    expect(failure).toBeNull();
  },
  60_000,
);
