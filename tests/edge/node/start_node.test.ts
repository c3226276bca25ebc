/** Whole nodes with links and data directories: one order, restarts, and refusals to start. */
import { expect, spyOn, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Delivery } from "../../../core/effects.ts";
import { eachCommand } from "../../../core/entry.ts";
import type { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { Durability } from "../../../core/node.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import { parseTopology, type Topology, type TopologyInput } from "../../../core/topology.ts";
import { readDocument } from "../../../edge/cluster/document/document.ts";
import { freePorts } from "../../harness/ports.ts";
import { type RunningNode, startNode, type StartNodeOptions } from "../../../edge/node/start_node.ts";
import type { SubscribeOptions, Subscription } from "../../../services/replica/orderer.ts";
import { testIdentity } from "../../harness/identity.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { inRealTime, onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

async function localTopology(nodes: number, more: Partial<TopologyInput> = {}): Promise<Topology> {
  const named = [];
  const ports = await freePorts(nodes);
  for (let id = 1; id <= nodes; id++) named.push({ name: `n${id}`, link: `127.0.0.1:${ports[id - 1]}` });
  return parseTopology({ cluster: "test", nodes: named, ...more });
}

function start(
  topology: Topology,
  self: NodeId,
  directory: string,
  more: Partial<StartNodeOptions> = {},
): Promise<RunningNode> {
  const [host, port] = topology.nodes[self - 1]!.link.split(":");
  return startNode({
    runtime,
    topology,
    self,
    data: join(directory, `n${self}`),
    durability: "sync",
    link: topology.nodes.length === 1 ? null : { host: host!, port: Number(port) },
    identity: testIdentity(runtime.cryptography, topology, self),
    log: () => {},
    onFatal: (error) => {
      throw error;
    },
    ...more,
  });
}

/** What a subscriber sees, as text in order. */
class Seen {
  readonly commands: string[] = [];
  readonly onDelivery = ({ entry, from, to, repeated }: Delivery): void => {
    let index = 0;
    entry.batches.forEach((batch, number) =>
      eachCommand(batch.bytes, (payload) => {
        if (index >= from && index < to && !repeated?.has(number)) {
          this.commands.push(new TextDecoder().decode(payload));
        }
        index++;
      })
    );
  };
}

const utf8 = new TextEncoder();
const failed = (error: Error): void => {
  throw error;
};

async function inDirectory(body: (directory: string) => Promise<void>): Promise<void> {
  const directory = await mkdtemp(join(tmpdir(), "carillon-node-"));
  try {
    await body(directory);
  } finally {
    await rm(directory, { recursive: true });
  }
}

function hear(
  { orderer }: RunningNode,
  { onDelivery }: Seen,
  more: Partial<SubscribeOptions> = {},
): Subscription {
  return orderer.subscribe({ groups: [1], after: null, demand: Infinity, onDelivery, ...more });
}

const confirm = (
  node: RunningNode,
  subscription: Subscription,
): Promise<Position> => new Promise((resolve) => node.orderer.confirm(subscription, [1], resolve));

test("one node orders, and after a restart replays the same from its journal", () =>
  inDirectory(async (directory) => {
    const topology = await localTopology(1);
    const first = await start(topology, 1, directory);
    const seen = new Seen();
    const subscription = hear(first, seen);
    for (let i = 0; i < 3_000; i++) first.orderer.propose(1, utf8.encode(`command ${i}`), failed);
    await until("all commands are delivered", () => seen.commands.length === 3_000);
    expect(seen.commands).toEqual(Array.from({ length: 3_000 }, (_, i) => `command ${i}`));
    const position = await confirm(first, subscription);
    await first.close();

    // A suffix too small to hold anything: all of it has to be read back.
    const second = await start(topology, 1, directory, { limits: { suffixBytes: 1, fetchBytes: 4_096 } });
    const again = new Seen();
    const replay = hear(second, again);
    expect(formatPosition(await confirm(second, replay)) >= formatPosition(position)).toBe(true);
    expect(again.commands).toEqual(seen.commands);
    second.orderer.propose(1, utf8.encode("one more"), failed);
    await until("all commands are replayed", () => again.commands.length === 3_001);
    await second.close();
  }));

for (const durability of ["sync", "async", "memory"] satisfies Durability[]) {
  slow.test(
    `three nodes see one order (${durability}), also while one is away and after it is back`,
    () =>
      inDirectory(async (directory) => {
        const topology = await localTopology(3);
        const nodes = await Promise.all(
          [1, 2, 3].map((id) => start(topology, id, directory, { durability })),
        );
        const seen = nodes.map(() => new Seen());
        nodes.forEach((node, i) => hear(node, seen[i]!));
        await until("a coordinator is elected", () =>
          nodes.every((node) => node.view().groups[0]!.coordinator !== 0));
        nodes.forEach((node, n) => {
          for (let i = 0; i < 200; i++) {
            node.orderer.propose(1, utf8.encode(`n${n + 1} ${i}`), failed);
          }
        });
        await until("all nodes deliver the commands", () =>
          seen.every(({ commands }) =>
            commands.length === 600
          ));
        expect(seen[1]!.commands).toEqual(seen[0]!.commands);
        expect(seen[2]!.commands).toEqual(seen[0]!.commands);

        const leader = nodes[0]!.view().groups[0]!.coordinator;
        await nodes[leader - 1]!.close();
        const others = [1, 2, 3].filter((id) =>
          id !== leader
        );
        for (const id of others) {
          for (let i = 0; i < 100; i++) {
            nodes[id - 1]!.orderer.propose(1, utf8.encode(`n${id} again ${i}`), () => {});
          }
        }
        await until("the remaining nodes deliver the commands", () =>
          others.every((id) => seen[id - 1]!.commands.length === 800));

        nodes[leader - 1] = await start(topology, leader, directory, { durability });
        const back = new Seen();
        hear(nodes[leader - 1]!, back);
        await until("the restarted node catches up", () =>
          back.commands.length === 800);
        expect(back.commands).toEqual(seen[others[0]! - 1]!.commands);
        for (const node of nodes) await node.close();
      }),
    30_000,
  );
}

test("a closing coordinator transfers leadership, so peers do not wait for its lease", () =>
  inDirectory(async (directory) => {
    const topology = await localTopology(3);
    const nodes = await Promise.all([1, 2, 3].map((id) => start(topology, id, directory)));
    await until(
      "a coordinator is elected",
      () => nodes.every((node) => node.view().groups[0]!.coordinator !== 0),
    );
    const leader = nodes[0]!.view().groups[0]!.coordinator;
    const other = nodes[leader % 3]!;
    const seen = new Seen();
    await confirm(other, hear(other, seen, { after: "now" }));
    const closing = nodes[leader - 1]!;
    const transfer = closing.transferLeadership.bind(closing);
    // The node keeps renewing its lease until this returns, so only a transfer can change the coordinator.
    const transfers = spyOn(closing, "transferLeadership").mockImplementation(async () => {
      await transfer();
      await until(
        "another node coordinates",
        () => ![0, leader].includes(other.view().groups[0]!.coordinator),
      );
    });
    await closing.close();
    expect(transfers).toHaveBeenCalledTimes(1);
    other.orderer.propose(1, utf8.encode("on"), failed);
    await until("the command is delivered", () => seen.commands.length === 1);
    await Promise.all(nodes.map((node) => node.close()));
  }));

test("demand, unsubscribing, rejections and a leadership transfer", () =>
  inDirectory(async (directory) => {
    const topology = await localTopology(1);
    const node = await start(topology, 1, directory);
    const seen = new Seen();
    const subscription = hear(node, seen, { demand: 3 });
    const refusals: string[] = [];
    const refused = (error: Error & { code?: string }): void =>
      void refusals.push(`${error.code}: ${error.message}`);
    for (let i = 0; i < 10; i++) node.orderer.propose(1, utf8.encode(`${i}`), refused);
    node.orderer.propose(1, new Uint8Array(3 << 20), refused);
    node.orderer.propose(99, utf8.encode("x"), refused);
    await until(
      "three deliveries and two refusals",
      () => seen.commands.length === 3 && refusals.length === 2,
    );
    const all = new Seen();
    const unlimited = hear(node, all);
    await until("an unlimited subscriber has all commands", () => all.commands.length === 10);
    expect(seen.commands).toEqual(["0", "1", "2"]);
    expect(refusals).toEqual([
      "too-large: Cannot order a command: a command of 3145728 bytes exceeds 2097152",
      "internal: Cannot order a command: this node is not a member of group 99",
    ]);
    subscription.more(2);
    await until("two more deliveries", () => seen.commands.length === 5);
    subscription.close();
    subscription.more(5);
    node.orderer.confirm(subscription, [1], () => failed(new Error("confirmed after the close")));
    await confirm(node, unlimited);
    expect(seen.commands.length).toBe(5);
    node.orderer.handover(1, 0);
    await node.close();
    node.orderer.propose(1, utf8.encode("late"), refused);
    expect(refusals[2]).toBe("closed: Cannot order a command: this node is closed");
  }));

test(
  "a command whose deadline passes before its tick is rejected, not ordered",
  inRealTime(() =>
    inDirectory(async (directory) => {
      const node = await start(await localTopology(1), 1, directory);
      const seen = new Seen();
      const subscription = hear(node, seen);
      await confirm(node, subscription);
      const refusals: unknown[] = [];
      const refused = ({ code, outcome, retryable, message }: CarillonError): void =>
        void refusals.push({ code, outcome, retryable, message });
      node.orderer.propose(1, utf8.encode("before"), failed);
      node.orderer.propose(1, utf8.encode("late"), refused, 5);
      node.orderer.propose(1, utf8.encode("behind"), failed, 60_000);
      // Block the event loop for longer than the second command's timeout.
      for (const since = performance.now(); performance.now() - since < 10;);
      await until("the commands without a deadline are delivered", () => seen.commands.length >= 2);
      node.orderer.propose(1, utf8.encode("after"), failed);
      await until("the last command is delivered", () => seen.commands.includes("after"));
      expect(seen.commands).toEqual(["before", "behind", "after"]);
      expect(refusals).toEqual([{
        code: "timeout",
        outcome: "none",
        retryable: true,
        message: "Cannot order a command: its deadline passed before this node could propose it",
      }]);
      await node.close();
    })
  ),
);

test("a directory that is in use, foreign or unnecessary is rejected, and nothing is left behind", () =>
  inDirectory(async (directory) => {
    const topology = await localTopology(1);
    const node = await start(topology, 1, directory);
    await expect(start(topology, 1, directory)).rejects.toThrow(
      /^Cannot use ".*n1": another process is using it$/,
    );
    await node.close();
    const other = parseTopology({ cluster: "other", nodes: [{ name: "n1" }] });
    await expect(start(other, 1, directory)).rejects.toThrow(/it belongs to cluster "test", not "other"$/);
    await expect(startNode({ ...options(topology), self: 2, durability: "memory" })).rejects.toThrow(
      "Cannot start node 2: the cluster has no such node",
    );
    await expect(startNode({ ...options(topology), durability: "sync" })).rejects.toThrow(
      'Cannot start node 1: durability "sync" needs a data directory',
    );
    const three = await localTopology(3);
    await expect(start(three, 1, join(directory, "three"), { identity: null })).rejects.toThrow(
      "Cannot start node 1: it has peers and no node keys",
    );
    await (await start(three, 1, join(directory, "three"))).close();
    await (await start(topology, 1, directory)).close();
  }));

function options(topology: Topology): Omit<StartNodeOptions, "durability"> {
  return { runtime, topology, self: 1, link: null, identity: null, log: () => {}, onFatal: failed };
}

test("a node whose disk hangs holds a bounded backlog, and catches up afterwards", () =>
  inDirectory(async (directory) => {
    const topology = await localTopology(3);
    let resumed = Promise.resolve();
    const openDisk: typeof runtime.openDisk = async (root) => {
      const disk = await runtime.openDisk(root);
      const open: typeof disk.open = async (name) => {
        const file = await disk.open(name);
        return {
          ...file,
          write: (...args) => void resumed.then(() => file.write(...args)),
          commit: (...args) => void resumed.then(() => file.commit(...args)),
        };
      };
      return { ...disk, open };
    };
    const nodes = [
      await start(topology, 1, directory),
      await start(topology, 2, directory),
      await start(topology, 3, directory, { runtime: { ...runtime, openDisk }, backlogBytes: 50_000 }),
    ] as const;
    const { promise, resolve: resume } = Promise.withResolvers<void>();
    try {
      const [quick, slow] = [new Seen(), new Seen()];
      hear(nodes[0], quick);
      hear(nodes[2], slow);
      const order = async (count: number): Promise<void> => {
        nodes[0].orderer.propose(1, utf8.encode(`${count}`.padEnd(20_000)), failed);
        await until("the command is delivered", () => quick.commands.length === count);
      };
      await until("all nodes vote", () => nodes.every((node) => node.view().groups[0]!.voting));
      await until("n1 coordinates", () => {
        for (const { orderer } of nodes.slice(1)) orderer.handover(1, 1);
        return nodes[0].view().groups[0]!.coordinates !== 0;
      });
      await order(1);
      await until("n3 follows", () => slow.commands.length === 1);
      resumed = promise;
      for (let count = 2; count <= 20; count++) await order(count);
      await until("n3 is backlogged", () => nodes[2].orderer.isBacklogged());
      const refusal = await new Promise((refused) =>
        nodes[2].orderer.propose(1, utf8.encode("own"), refused)
      );
      expect(refusal).toMatchObject({ code: "overloaded", outcome: "none" });
      expect(nodes[2].view().groups[0]!.suffix.filter(({ kind }) => kind === "batch").length).toBeLessThan(
        10,
      );
      resume();
      await until("n3 has caught up", () => slow.commands.length === 20);
      expect(slow.commands).toEqual(quick.commands);
    } finally {
      resume();
      await Promise.all(nodes.map((node) => node.close()));
    }
  }));

test("a new node follows only its own groups, whichever release made the last change of its configuration", async () => {
  const stored = readDocument(await Bun.file(join(import.meta.dir, "../../data/unmixed_1.json")).json())!;
  const hostedGroups = async (version: number) => {
    const ports = await freePorts(stored.nodes.length);
    const nodes = stored.nodes.map((node, index) => ({ ...node, link: `127.0.0.1:${ports[index]}` }));
    const document = { ...stored, nodes, version };
    const node = await start(document, 1, "", { durability: "memory" });
    try {
      await until("the core has started", () => node.view().groups[0]!.coordinator !== 0);
      return node.view().groups.map(({ group }) => group);
    } finally {
      await node.close();
    }
  };
  expect(await hostedGroups(stored.version)).toEqual([1]);
  // An earlier release increments the version, and copies `unmixedVersion` unchanged.
  expect(await hostedGroups(stored.version + 1)).toEqual([1]);
});
