/** Streams of every kind stay within the node's memory for streams while their clients stall, and a client that reads gets everything. */
import { expect } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { Readers } from "../../../../edge/access/readers.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import type { LocalNode } from "../../../../edge/node/node.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";

const [stalledCount, itemCount, valueBytes] = [30, 3, 200_000];
/** Of a budget of 32 MiB: four times its 32nd, and the chunks of each stream. */
const heldBytesMax = (4 << 20) + stalledCount * (48 << 10);
const valueOf = (item: number): string => `item${item}`.padEnd(valueBytes, "x");

interface Kind {
  /** Of client `n`. */
  path(n: number): string;
  write(node: LocalNode, item: number): Promise<unknown>;
  /** The items exist before the streams begin. */
  readonly isStored?: true;
  /** At a replica, streams share what they hold of an item, so none has to be dropped for the client that reads. */
  readonly isShared?: true;
}

/** Watchers of one key would share its encoding. The client that reads is the last. */
const putForEach = (node: LocalNode, item: number): Promise<unknown> =>
  Promise.all(
    Array.from({ length: item === 0 ? stalledCount + 1 : 1 }, async (_, n) => {
      await new Promise((resolve) => node.components.services.context.after(2 * n, () => resolve(null)));
      await node.kv.put(`${stalledCount - n}/${item}`, valueOf(item));
    }),
  );
const put = (node: LocalNode, item: number): Promise<unknown> => node.kv.put(`v/${item}`, valueOf(item));
const append = (node: LocalNode, item: number): Promise<unknown> => node.log("l").append(valueOf(item));
const send = (node: LocalNode, item: number): Promise<unknown> => node.multicast(["main"], valueOf(item));

const kinds: Record<string, Kind> = {
  "changes": { path: (n) => `/v1/watch?prefix=${n}/&limit=${itemCount}`, write: putForEach },
  "existing entries": {
    path: () => `/v1/watch?prefix=v/&limit=${itemCount}`,
    write: put,
    isStored: true,
    isShared: true,
  },
  "scans": { path: () => "/v1/kv?prefix=v/&timeout=120s", write: put, isStored: true },
  "tails": { path: () => `/v1/logs/l/records?follow&limit=${itemCount}`, write: append, isShared: true },
  "stored records": { path: () => "/v1/logs/l/records?from=0&timeout=120s", write: append, isStored: true },
  "deliveries": { path: () => `/v1/deliveries?groups=main&limit=${itemCount}`, write: send, isShared: true },
  "old deliveries": {
    path: () => `/v1/deliveries?groups=main&after=start&limit=${itemCount}`,
    write: send,
    isStored: true,
  },
};

for (const [name, { path, write, isStored, isShared }] of Object.entries(kinds)) {
  for (const entry of ["replica", "other"]) {
    slow.test(`${name} for stalled clients stay within the budget, at node "${entry}"`, async () => {
      await using cluster = await start();
      const node = cluster.node("replica");
      await node.log("l").create();
      const writeAll = async (): Promise<void> => {
        for (let item = 0; item < itemCount; item++) await write(node, item);
      };
      if (isStored) await writeAll();
      using held = recordHeld();
      const { mono } = cluster.at(entry).context;
      const sinceMs = mono();
      const responses = Array.from({ length: stalledCount + 1 }, (_, n) =>
        cluster.node(entry).fetch(
          new Request(`http://localhost${path(n)}`, { headers: { accept: "application/x-ndjson" } }),
        ));
      const text = Promise.resolve(responses.at(-1)!).then((response) => response.text());
      await cluster.sleep(100);
      if (!isStored) await writeAll();
      expect((await text).match(/item\d|"code":"[^"]*"/g)?.sort()).toEqual(["item0", "item1", "item2"]);
      if (isShared && entry === "replica") expect(mono() - sinceMs).toBeLessThan(1_500);
      expect(held.mostBytes).toBeWithin(valueBytes, heldBytesMax);
      for (const response of responses.slice(0, -1)) await (await response).body!.cancel().catch(() => {});
      await until("nothing is counted", () => [...held.all].every(({ bytes }) => bytes === 0));
    });
  }
}

async function start(): Promise<Cluster> {
  const topology = parseTopology({
    nodes: [{ name: "replica" }, { name: "other" }],
    groups: [{ name: "main", acceptors: ["replica"], learners: ["replica"], keys: [{ from: "" }] }],
  });
  const cluster = await Cluster.start(withMeta(topology), {
    durability: "sync",
    hasPageCache: true,
    runtime: (runtime) => ({
      ...runtime,
      resources: { ...runtime.resources, memoryLimit: () => ({ bytes: 32 << 20, source: "container" }) },
    }),
  });
  await cluster.settled();
  return cluster;
}

/** The most that the streams of any node have held. */
function recordHeld(): { mostBytes: number; readonly all: Set<Readers> } & Disposable {
  const { add } = Readers.prototype;
  const held = {
    mostBytes: 0,
    all: new Set<Readers>(),
    [Symbol.dispose]: () => void (Readers.prototype.add = add),
  };
  Readers.prototype.add = function (bytes): void {
    add.call(this, bytes);
    held.all.add(this);
    held.mostBytes = Math.max(held.mostBytes, this.bytes);
  };
  return held;
}
