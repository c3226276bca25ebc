/** The switch of an upgrade, and the commands that wait for it. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Upgraded } from "../../../services/call/levels/upgraded.ts";
import { order } from "../../../services/call/order.ts";
import { kvService } from "../../../services/machines/command.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { heldAtLevel } from "../../harness/held.ts";

type Setup = {
  nodes?: number;
  keys?: readonly string[];
  startedEmpty?: boolean;
  hasOlderPeer?: () => boolean;
};

/** n2 responds to polls with `response`. n3, if listed, has never been heard. */
function start(response: number[] | null, { nodes = 2, keys = [], ...more }: Setup = {}) {
  const group = { isWritable: true, keys: new Set(keys) };
  let onNote = (_from: number, _bytes: Uint8Array) => {};
  const orderer = {
    self: 1,
    topology: { nodes: [1, 2, 3].slice(0, nodes).map((id) => ({ id, name: `n${id}` })), groups: [] },
    coordinatorOf: () => 1,
    heardNodes: () => [2],
    listen: (listener: typeof onNote) => onNote = listener,
    tell: () => response && queueMicrotask(() => onNote(2, Uint8Array.of(17, ...response))),
    ...more,
  };
  const timers = new Set<{ at: number; callback: () => void }>();
  let now = 0;
  const upgraded = new Upgraded({
    orderer: orderer as never,
    cluster: {
      get: () => Promise.resolve(null),
      put: (key: string) =>
        group.isWritable
          ? Promise.resolve(group.keys.add(key))
          : Promise.reject(new CarillonError("disk-full", "The disk is full")),
    } as never,
    has: (key) => group.keys.has(key),
    after(ms, callback) {
      const timer = { at: now + ms, callback };
      timers.add(timer);
      return () => void timers.delete(timer);
    },
  });
  upgraded.start();
  const advance = async (ms: number): Promise<void> => {
    for (const end = now + ms; now < end; now += 50) {
      for (const timer of [...timers]) if (timer.at <= now && timers.delete(timer)) timer.callback();
      await new Promise(setImmediate);
    }
  };
  return { upgraded, group, advance };
}

const what = () => "try this";

test.each([
  ["its peer is upgraded", [7, 0], {}, 7],
  ["its peer runs 0.5.0", [6, 0], {}, 6],
  ["its peer holds the upgrade", [6, 0, 7], {}, 6],
  ["its peer is silent", null, {}, 6],
  ["a node of a new cluster has never started", [7, 1], { nodes: 3, startedEmpty: true }, 7],
  ["a node of a cluster with data is down", [7, 0], { nodes: 3, startedEmpty: true }, 6],
  ["all its nodes were replaced", [7, 1], { nodes: 3, startedEmpty: true, keys: ["commands"] }, 6],
])("the level of a node if %s", async (_, response, more, level) => {
  const { upgraded, advance } = start(response, more);
  await advance(3_000);
  expect<number>(upgraded.level).toBe(level);
});

test("a restarted node has the recorded level before its first poll", () => {
  expect(start(null, { keys: ["commands/7"] }).upgraded.check(what, {})).toBeUndefined();
});

test("a new command waits for the record, or names the nodes that are not upgraded", async () => {
  const [upgrading, mixed] = [start([7, 0]), start([6, 0])];
  const calls = [upgrading.upgraded.check(what, {}), failure(mixed.upgraded.check(what, {})!)];
  await Promise.all([upgrading.advance(2_000), mixed.advance(2_000)]);
  expect(await Promise.all(calls)).toMatchObject([undefined, {
    code: "joining",
    outcome: "none",
    message: "Cannot try this yet: n2 cannot be reached, or must be upgraded first",
  }]);
});

test("beside 0.5.0, no command is proposed until the cluster is known to have level 6", async () => {
  const { upgraded, group, advance } = start([5, 0, 6], { hasOlderPeer: () => true, keys: ["commands/5"] });
  const refused = failure(upgraded.checkBase(what, {})!);
  await advance(2_000);
  expect(await refused).toMatchObject({ code: "joining", outcome: "none" });
  group.keys.add("commands/6");
  expect(upgraded.checkBase(what, {})).toBeUndefined();
});

test("a new cluster with a node of 0.5.0 records level 6 for it", async () => {
  const { upgraded, group, advance } = start([6, 1], { hasOlderPeer: () => true, startedEmpty: true });
  await advance(1_000);
  expect([upgraded.checkBase(what, {}), upgraded.level, ...group.keys])
    .toEqual([undefined, 6, "commands/native", "commands", "commands/2", "commands/6"]);
});

test("a new standalone node is native although it cannot record that yet, and records it later", async () => {
  const { upgraded, group, advance } = start(null, { nodes: 1, startedEmpty: true });
  group.isWritable = false;
  await advance(1_000);
  expect([await upgraded.isNative(), ...group.keys]).toEqual([true]);
  group.isWritable = true;
  await advance(1_000);
  expect([await upgraded.isNative(), ...group.keys]).toEqual([true, "commands/native"]);
});

test("a wiped node does not take an old cluster for a native one", async () => {
  const { upgraded, group, advance } = start([7, 1], { startedEmpty: true, keys: ["commands"] });
  await advance(1_000);
  expect([await upgraded.isNative(), ...group.keys]).toEqual([false, "commands", "commands/7"]);
});

test("a hold keeps back only the commands that declare themselves new", async () => {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] }));
  await using cluster = await Cluster.start(topology, heldAtLevel(6));
  await cluster.settled(6);
  const command = { service: kvService, group: 1, bytes: new Uint8Array(32), what, options: {}, isNew: true };
  const propose = () => failure(order(cluster.at(2).context, command));
  expect((await cluster.node(2).kv.put("k", "v")).ok).toBe(true);
  expect(await propose()).toMatchObject({ code: "joining", message: expect.stringContaining("is held") });
  await cluster.node(1).admin.finishUpgrade();
  expect((await propose()).message).toContain("the replicas could not read the command");
});
