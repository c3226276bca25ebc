/** A loss excuses only what it can reach: the checks still fail for the time before it, for other groups and for synced writes. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { metaId } from "../../core/topology.ts";
import type { ClusterDocument } from "../../edge/cluster/document/document.ts";
import type { RegisterOperation } from "../harness/register.ts";
import { findingOf } from "../search/finding.ts";
import { findings } from "../search/findings.ts";
import { Violation } from "../sim/oracle/violation.ts";
import { demandLinearizable } from "./check/linearizable.ts";
import { ListOrder } from "./check/list_order.ts";
import { judgeFailedRecovery } from "./check/refused_recovery.ts";
import { judgeMissing } from "./check/synced.ts";
import { written } from "./features/layouts.ts";
import { drawPlan } from "./plan.ts";
import { footprints } from "./work/footprints.ts";
import { World } from "./world.ts";

/** The keys "a", "n" and "z" are in the groups 1, 2 and 3. */
const topology = written(["local", "local", "local"], [{}, {}, {}]);
const lossAt: Millis = 100;

function newWorld(...workloads: readonly string[]): World {
  return new World({ ...drawPlan(1, { only: workloads }), topology });
}

function losePower(world: World, group: GroupId): World {
  world.loop.queue.now = lossAt;
  world.losses.record({
    kind: "power failure",
    at: lossAt,
    groups: [group],
    unsyncedSince: new Map([[group, 50]]),
  });
  return world;
}

/** Moves the key "a" to group 3. */
function move(world: World, endsAt: Millis, endsAtNode: NodeId = 1): World {
  const openMoves = [{ number: 1, source: 1, target: 3, from: "a", to: "b" }];
  world.losses.configured({ ...topology, version: 1, openMoves } as unknown as ClusterDocument);
  world.loop.queue.now = endsAt;
  world.losses.configured({ ...topology, version: 2 } as ClusterDocument, endsAtNode);
  return world;
}

/** A read that misses a write. */
function readStale({ work: { versions } }: World, key: string): void {
  versions.write(key, "1", "v", "a writer");
  const times = { calledAt: 0, answeredAt: 1 };
  versions.tell({
    key,
    value: null,
    version: "",
    position: "2",
    linearizable: true,
    who: "a reader",
    ...times,
  });
}

/** The violation, if the key "a" is missing although n1, n2 and n3 have synced it at these times. */
function missing({ losses }: World, times: readonly Millis[]): Violation | null {
  const syncedAt = (node: NodeId): Millis => times[node - 1]!;
  try {
    judgeMissing(losses, { key: "a", calledAt: 0, quorums: [topology.groups[0]!], syncedAt }, "a reader");
    return null;
  } catch (error) {
    return error as Violation;
  }
}

test("a loss reaches other groups only through moves and multi-group commands", () => {
  const world = losePower(newWorld(), 3);
  const reached = () => [1, 2, 3, metaId].filter((group) => world.faults.dataLoss.mayHaveLost(group));
  world.losses.link([1, 2]);
  expect(reached()).toEqual([3]);
  move(world, 200);
  expect(reached()).toEqual([1, 2, 3]);
  expect(["a", "b", "n", "z"].filter((key) => world.losses.strikes(key))).toEqual(["a", "z"]);
});

test("a stale read before a loss fails the run, also in the struck group", async () => {
  const world = newWorld();
  readStale(world, "z");
  await expect(losePower(world, 3).loop.run(lossAt)).rejects.toThrow("was told nothing");
});

test("a stale read after a loss is accepted only for keys that it can reach", () => {
  const world = losePower(newWorld(), 3);
  world.losses.link([2, 3]);
  world.work.versions.writtenAlone(["n-alone"]);
  for (const key of ["z", "n"]) readStale(world, key);
  world.work.check();
  readStale(world, "n-alone");
  expect(() => world.work.check()).toThrow('"n-alone"');
});

test("a register is linearizable up to a loss, and to the end in other groups", () => {
  const world = losePower(newWorld(), 3);
  const forgottenAt = (at: Millis): RegisterOperation[] => [
    {
      client: "c",
      request: { kind: "put", value: "v" },
      answer: { kind: "written" },
      calledAt: 0,
      answeredAt: 1,
    },
    {
      client: "c",
      request: { kind: "get" },
      answer: { kind: "value", value: null },
      calledAt: at,
      answeredAt: at + 1,
    },
  ];
  demandLinearizable(world, "z", forgottenAt(150));
  expect(() => demandLinearizable(world, "z", forgottenAt(50))).toThrow(Violation);
  expect(() => demandLinearizable(world, "a", forgottenAt(150))).toThrow(Violation);
});

test("a workload is excused only if a loss has struck its own keys", () => {
  const world = newWorld("counts");
  world.work.begin();
  const ignored = () =>
    ["exactly-once", "durability"].filter((oracle) => world.loop.ignores(new Violation(oracle, "")));
  losePower(world, 2);
  expect(ignored()).toEqual([]);
  losePower(world, 3);
  expect(ignored()).toEqual(["exactly-once"]);
});

test("half a transaction is found without the final reads", () => {
  const order = new ListOrder();
  order.appended({ who: "a writer", calledAt: 0, answeredAt: 3 }, "e", ["a", "z"]);
  order.checkSoFar();
  order.saw({ who: "a reader", calledAt: 1, answeredAt: 2 }, ["a", "z"], ["e", undefined]);
  expect(() => order.checkSoFar()).toThrow("in no order");
});

test("a power failure may take only what no quorum has synced", () => {
  const world = losePower(newWorld(), 1);
  expect(missing(world, [10, 150, Infinity])).toBeNull();
  expect(missing(world, [10, 20, Infinity])?.oracle).toBe("synced");
});

test("a recovery may take only what no survivor has synced", () => {
  const world = newWorld();
  world.losses.record({ kind: "recovery", at: lossAt, groups: [1], topology, gone: [1, 2] });
  expect(missing(world, [10, 20, Infinity])).toBeNull();
  expect(missing(world, [10, Infinity, 20])?.oracle).toBe("synced");
});

test("no finding stands for a lost write, even if the power failed during its move", () => {
  const counted = findings.flatMap(({ evidence }) => evidence.kind === "seed" ? evidence.counted : []);
  const counts = Object.fromEntries(counted.map((name) => [name, 1]));
  for (const world of [newWorld(), move(newWorld(), 60)]) {
    const { oracle: check, message } = missing(losePower(world, 1), [10, 20, 20])!;
    const task = { target: { simulator: "world" }, seed: 1 } as const;
    expect(findingOf({ task, failure: { check, message, stack: "" }, counts }, findings)).toBeUndefined();
  }
});

test("a recovery of the configuration may take a moved key only if no survivor knew that the move had ended", () => {
  const recovered = (group: GroupId, endsAtNode: NodeId): Violation | null => {
    const world = move(newWorld(), 40, endsAtNode);
    world.losses.record({ kind: "recovery", at: lossAt, groups: [group], topology, gone: [1, 2] });
    return missing(world, [10, 20, 20]);
  };
  expect(recovered(metaId, 3)?.oracle).toBe("synced");
  expect([recovered(metaId, 1), recovered(1, 3), recovered(3, 3)]).toEqual([null, null, null]);
});

test("no two workloads are excused by the same oracle's name", () => {
  const names = Object.values(footprints).flatMap(({ oracles }) => oracles);
  expect(names).toEqual([...new Set(names)]);
});

test("a recovery may be refused only shortly after a fault", () => {
  const refusal = new CarillonError("bad-request", "Cannot recover: n3 is reachable");
  judgeFailedRecovery(refusal, 1_000);
  expect(() => judgeFailedRecovery(refusal, 8_000)).toThrow("is refused");
});
