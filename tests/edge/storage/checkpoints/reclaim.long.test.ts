/** Unused space is reclaimed without further traffic, after which the node is idle. */
import { expect, test } from "bun:test";
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Topology } from "../../../../core/topology.ts";
import { FilesView } from "../../../../services/machines/store/view.ts";
import { until } from "../../../harness/until.ts";
import { again, digests, inDirectory, Node, topologyOf } from "./kit.ts";

const fileBytes = 100_000;
const segmentBytes = 128 << 10;
const value = "x".repeat(10_000);
const count = 95;
/** Less than one value, so that what is deleted is soon beyond the history. */
const historyBytes = 500;
/** Only checkpoints that reclaim space are due by time. */
const limits = { everyBytes: fileBytes, restMs: 3_600_000, everyMs: 3_600_000, reclaimMs: 100 };

function start(topology: Topology, self: number, directory: string, more = {}): Promise<Node> {
  const all = { ...limits, ...more };
  return Node.start(topology, self, directory, "sync", all, segmentBytes, runtime, fileBytes, historyBytes);
}

function bytesOf(directory: string, self: number, kind: RegExp): number {
  const folder = join(directory, `n${self}`);
  return readdirSync(folder).filter((name) => kind.test(name))
    .reduce((sum, name) => sum + (statSync(join(folder, name), { throwIfNoEntry: false })?.size ?? 0), 0);
}

const stored = (directory: string, self = 1): number => bytesOf(directory, self, /^(data|checkpoint)-/);

async function each(write: (n: number) => Promise<unknown>): Promise<void> {
  for (let n = 0; n < count; n++) await again(() => write(n));
}

async function fill({ services: { kv }, checkpoints }: Node): Promise<void> {
  await each((n) => kv.put(`key/${n}`, value));
  await checkpoints.makeAll();
}

/** Waits until no checkpoint has been written for ten times `reclaimMs`. */
async function idle({ checkpoints }: Node): Promise<void> {
  let last = { made: -1, at: 0 };
  await until("the node is idle", () => {
    const { made } = checkpoints.stats();
    if (made !== last.made) last = { made, at: performance.now() };
    return performance.now() - last.at > 10 * limits.reclaimMs;
  });
}

test("deleted values leave every node's disk, and the nodes are idle afterwards", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(3);
    const nodes = await Promise.all([1, 2, 3].map((self) => start(topology, self, directory)));
    await fill(nodes[0]!);
    expect(stored(directory)).toBeGreaterThan(count * value.length);
    await each((n) => nodes[0]!.services.kv.delete(`key/${n}`));
    await until("the space is back", () => [1, 2, 3].every((self) => stored(directory, self) < value.length));
    await Promise.all(nodes.map(idle));
    for (const node of nodes) await node.stop();
  });
});

const ways: Record<string, (node: Node) => Promise<unknown>> = {
  "a range is deleted": ({ services }) => services.kv.deleteRange({ prefix: "key/" }),
  "values are replaced by small ones": ({ services }) => each((n) => services.kv.put(`key/${n}`, "small")),
  "less than a file of each is left": ({ services }) =>
    each((n) => n % 20 === 0 ? Promise.resolve() : services.kv.delete(`key/${n}`)),
};

for (const [way, free] of Object.entries(ways)) {
  test(`space comes back when ${way}`, async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(1);
      const node = await start(topology, 1, directory);
      await fill(node);
      await free(node);
      await until("the space is back", () => stored(directory) < fileBytes);
      const before = digests(node);
      await node.stop();
      const next = await start(topology, 1, directory);
      await next.services.kv.get("key/0");
      expect(digests(next)).toEqual(before);
      await next.stop();
    });
  });
}

test("space comes back when a log is trimmed, and when it is deleted", async () => {
  await inDirectory(async (directory) => {
    const node = await start(await topologyOf(1), 1, directory);
    const log = node.services.log("events");
    await log.create();
    await each(() => log.append(value));
    await node.checkpoints.makeAll();
    // The first file also has the catalog entry, so it goes only once over a quarter of all bytes are dead.
    await log.trim(count - 20);
    await until("the trimmed records are gone", () => stored(directory) < 4 * fileBytes);
    await log.delete();
    await until("the log is gone", () => stored(directory) < value.length);
    await node.stop();
  });
});

test("values that only checkpoints hold leave the disk", async () => {
  await inDirectory(async (directory) => {
    const node = await start(await topologyOf(1), 1, directory);
    for (let n = 0; n < 6; n++) {
      await node.services.kv.put(`key/${n}`, value);
      await node.checkpoints.makeAll();
    }
    expect(stored(directory)).toBeGreaterThan(10 * value.length);
    await node.services.kv.deleteRange({ prefix: "key/" });
    await until("the space is back", () => stored(directory) < value.length);
    await node.stop();
  });
});

test("the journal may be trimmed after a burst of overwrites that made no checkpoint due", async () => {
  await inDirectory(async (directory) => {
    const node = await start(await topologyOf(1), 1, directory, { reclaimMs: 1_000 });
    await Promise.all(Array.from({ length: 20 }, () => node.services.kv.put("key", value)));
    await until("the burst is not needed in the log", () => node.running.view().groups[0]!.safe > 1);
    await node.stop();
  });
});

test("space is still reclaimed after a restart", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(1);
    const node = await start(topology, 1, directory, { lookMs: 3_600_000, reclaimMs: 3_600_000 });
    await fill(node);
    await node.services.kv.deleteRange({ prefix: "key/" });
    await node.checkpoints.makeAll();
    await node.stop();
    expect(stored(directory)).toBeGreaterThan(8 * fileBytes);
    const next = await start(topology, 1, directory);
    await until("the space is back", () => stored(directory) < value.length);
    await next.stop();
  });
});

test("files that were kept for a backup are removed when it ends", async () => {
  await inDirectory(async (directory) => {
    const node = await start(await topologyOf(1), 1, directory);
    await fill(node);
    const { files } = node.services.replicas.find(({ name }) => name === "main")!;
    const view = new FilesView(files);
    await node.services.kv.deleteRange({ prefix: "key/" });
    await until("the replica has given its files up", () => files.full.length === 0);
    await idle(node);
    expect(stored(directory)).toBeGreaterThan(8 * fileBytes);
    view.close();
    await until("the space is back", () => stored(directory) < value.length);
    await node.stop();
  });
});
