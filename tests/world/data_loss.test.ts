/** When the simulator considers a node recovered after its journal has lost its tail. */
import { expect, test } from "bun:test";
import { crc32 } from "node:zlib";
import {
  encodeCopy,
  type SuperblockState as Superblock,
} from "../../edge/storage/journal/superblock_codec.ts";
import type { GroupView } from "../../core/view.ts";
import type { Violation } from "../sim/oracle/violation.ts";
import { Prng } from "../sim/prng.ts";
import type { FaultEnvironment } from "./faults.ts";
import { DataLoss } from "./data_loss.ts";
import type { Machine } from "./machine.ts";
import { drawPlan, type Plan } from "./plan.ts";

const superblock: Superblock = {
  version: 1,
  cluster: "world",
  node: 1,
  seed: 1,
  directory: 1,
  place: "",
  incarnation: 1,
  rejoining: false,
  base: 0,
  behind: { crc: 0, sequence: 0 },
  reached: 0,
  retained: [],
  aside: null,
};

test("a node that lost its journal's tail has recovered once it has promised as much as before", () => {
  const plan: Plan = { ...drawPlan(1, { only: [] }), durability: "async" };
  const group = plan.topology.groups[0]!;
  const id = group.acceptors[0]!;
  const running = (view: Pick<GroupView, "last" | "decided" | "promised">): Machine["incarnation"] =>
    ({
      up: true,
      leaving: false,
      node: { wholeView: () => ({ groups: [{ group: group.id, voting: true, ...view }] }) },
    }) as unknown as Machine["incarnation"];
  const disk = {
    names: [],
    safe: (_: string, copy: number) => encodeCopy(superblock, copy, (bytes) => crc32(bytes)),
  };
  const machine = {
    id,
    disk,
    incarnations: 1,
    incarnation: running({ last: 7, decided: 7, promised: 3 }),
  } as unknown as Machine;
  const world = { plan, machines: new Map([[id, machine]]), promises: { lost: () => {} } };
  const dataLoss = new DataLoss(world as unknown as FaultEnvironment, new Prng(1));
  expect(dataLoss.allRecovered).toBe(true);

  dataLoss.powerLost(machine);
  machine.incarnation = running({ last: 6, decided: 6, promised: 3 });
  expect(dataLoss.allRecovered).toBe(false);
  // Other nodes know of the promise. Once one of them reports it, the node cannot vote until it has reached them all.
  machine.incarnation = running({ last: 7, decided: 7, promised: 2 });
  expect(dataLoss.allRecovered).toBe(false);
  machine.incarnation = running({ last: 7, decided: 7, promised: 3 });
  expect(dataLoss.allRecovered).toBe(true);
});

test("an added group with one vote is a violation when that node loses its disk", () => {
  const plan = drawPlan(1, { only: [] });
  const added = { id: 99, name: "added", acceptors: [1, 2, 3] };
  const machine = { id: 1, incarnation: null };
  const failures: string[] = [];
  const loop = { fail: ({ oracle }: Violation) => failures.push(oracle) };
  const world = { plan, loop, topology: { groups: [added] }, machines: new Map([[1, machine]]) };
  const wipe = () =>
    new DataLoss(world as never, new Prng(1)).isTolerable({ kind: "wipe" } as never, machine as never);
  wipe();
  expect(failures).toEqual([]);
  added.acceptors = [1];
  wipe();
  expect(failures).toEqual(["redundancy"]);
});

test("a diskless node has not recovered before it votes in a shard that its region has added", () => {
  const plan: Plan = { ...drawPlan(1, { only: ["shards"] }), durability: "memory", orders: [] };
  const first = { group: 1, epoch: 0, acceptors: [1], voting: true };
  const shard = { group: 2, epoch: 0, acceptors: [1, 2], voting: true };
  const running = (id: number, groups: readonly Partial<GroupView>[]): Machine =>
    ({ id, incarnation: { up: true, node: { wholeView: () => ({ groups }) } } }) as unknown as Machine;
  const recoveredWith = (...groups: Partial<GroupView>[]): boolean => {
    const machines = new Map([[1, running(1, [first, shard])], [2, running(2, groups)]]);
    return new DataLoss({ plan, machines } as unknown as FaultEnvironment, new Prng(1)).allRecovered;
  };
  // After a restart it has only the configuration file, in which it is no acceptor.
  const learner = { ...first, voting: false };
  expect(recoveredWith(learner)).toBe(false);
  expect(recoveredWith(learner, { ...shard, voting: false })).toBe(false);
  expect(recoveredWith(learner, shard)).toBe(true);
});
