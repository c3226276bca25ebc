/** How far a node's history reaches: for a time, within its memory, and while its disk fills up. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { historyFindings } from "../../../edge/cli/doctor/history.ts";
import type { LocalNode } from "../../../edge/node/node.ts";
import { openNode } from "../../../edge/node/open.ts";
import type { NodeOptions } from "../../../mod.ts";
import type { HistoryStatus } from "../../../services/api.ts";
import { smallDisk } from "../../harness/small_disk.ts";
import { elapse, until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { fill, now, started } from "../../services/revert/kit.ts";
import { inDirectory } from "../storage/checkpoints/kit.ts";

onVirtualTime();

const mebibyte = 1 << 20;
const value = "x".repeat(64 << 10);

const historyOf = async (node: LocalNode): Promise<HistoryStatus> => (await node.status()).history![0]!;
const textAt = (node: LocalNode, at: string): Promise<string> =>
  node.kv.get("k", { at }).then((entry) => entry!.text(), ({ code }) => code);

async function overwrite(node: LocalNode, bytes: number, pauseMs = 0): Promise<void> {
  for (let written = 0; written < bytes; written += value.length) {
    await node.kv.put("k", value);
    if (pauseMs > 0) await elapse(pauseMs, "paces the writes");
  }
}

test("with store.history, changes outlast the bound on size for that time, also across a crash", async () => {
  await using cluster = await started(1, {
    durability: "sync",
    simulation: { stepMs: 50 },
    options: () => ({ store: { historyMb: 1, history: "30s" } }),
  });
  await cluster.node("n1").kv.put("k", "first");
  const at = await now(cluster.node("n1").kv);
  await overwrite(cluster.node("n1"), 3 * mebibyte);
  await cluster.restart(["n1"]);
  await cluster.ready();
  const node = cluster.node("n1");
  await cluster.sleep(2_000);
  expect(await textAt(node, at)).toBe("first");
  expect((await cluster.carillon("n1", ["doctor"])).stdout).not.toContain("instead of");

  await cluster.sleep(32_000);
  expect(await textAt(node, at)).toBe("compacted");
  const { bytes, reachMs, keepMs, cutShortBy } = await historyOf(node);
  expect([bytes <= mebibyte, reachMs! >= 30_000, keepMs, cutShortBy]).toEqual([
    true,
    true,
    30_000,
    undefined,
  ]);
});

test("if the index cuts the time short, an event, a metric and doctor say so, until it no longer does", async () => {
  const events: string[] = [];
  await using cluster = await started(1, {
    serviceLimits: { historyIndexBytes: 256 << 10 },
    options: () => ({ store: { history: "5s" }, onEvent: ({ kind }) => void events.push(kind) }),
  });
  const metrics = async (): Promise<string> => await (await fetch(`${cluster.url("n1")}/metrics`)).text();
  await fill(cluster.node("n1"), "k", 10_000, () => "");
  await until("the event", () => events.includes("history-cut"));
  expect(await metrics()).toMatch(/^carillon_history_cut_short\{group="main"\} 1$/m);
  expect(await metrics()).toMatch(/^carillon_history_seconds\{group="main"\} [0-4](\.\d+)?$/m);
  expect((await cluster.carillon("n1", ["doctor"])).stdout)
    .toMatch(
      /the history of group main at n1 reaches back .* instead of 5s: its share of the memory budget is used up/,
    );
  expect((await cluster.carillon("n1", ["status"])).stdout).toContain("n1 drops history early");
  await until("the second event", () => events.includes("history-back"));
  expect(historyFindings([{ name: "n1", history: [await historyOf(cluster.node("n1"))] }]))
    .toMatchObject([{ level: "fine" }]);
});

test("a node without a disk holds its history within its memory budget", async () => {
  await using cluster = await started(1, { options: () => ({ memoryMb: 128, store: { history: "1h" } }) });
  const node = cluster.node("n1");
  await overwrite(node, 20 * mebibyte);
  await cluster.sleep(1_500);
  const { bytes, cutShortBy } = await historyOf(node);
  expect([Math.round(bytes / mebibyte), cutShortBy]).toEqual([16, "memory"]);
});

test("a peer that a full disk has left behind costs history only once deletions can help it", async () => {
  await using cluster = await started(2);
  const node = cluster.node("n1");
  for (let key = 0; key < 32; key++) await node.kv.put(`old/${key}`, value);
  await overwrite(node, 4 * mebibyte);
  const report = async (): Promise<number> => {
    const message = { kind: "advisory", topic: "data", group: 1, bytes: 33 * value.length } as const;
    cluster.running("n2").link!.send({ to: [1], message });
    await cluster.sleep(100);
    return Math.round((await historyOf(node)).bytes / mebibyte);
  };
  expect(await report()).toBe(4);
  await node.kv.deleteRange({ prefix: "old/" });
  expect(await report()).toBe(1);
});

/** A segment, a data file and what makes a checkpoint due have the same size, as by default. */
const unit = 256 << 10;

async function onDisk(
  room: number,
  use: (node: LocalNode, machine: { room: number }, events: readonly string[]) => Promise<void>,
): Promise<void> {
  await inDirectory(async (data) => {
    const machine = smallDisk(room);
    const events: string[] = [];
    const options: NodeOptions = {
      data,
      http: false,
      store: { history: "24h" },
      checkpoints: { everyBytes: unit, reclaimMs: 200, restMs: 200, lookMs: 100 },
      onEvent: ({ kind }) => void events.push(kind),
    };
    await using node = await openNode(options, machine, {
      segmentBytes: unit,
      limits: { retainBytes: unit },
      serviceLimits: { dataFileBytes: unit },
    });
    await use(node, machine, events);
  });
}

test("a disk that fills up drops the oldest history, and refuses no write", async () => {
  await onDisk(32 * mebibyte, async (node, _, events) => {
    await overwrite(node, 36 * mebibyte, 50);
    expect(events.filter((kind) => /history|full/.test(kind))).toEqual(["history-cut"]);
    const { bytes, cutShortBy } = await historyOf(node);
    expect([bytes > 4 * mebibyte, cutShortBy]).toEqual([true, "disk"]);
  });
});

test("a disk that is suddenly full drops history, and accepts writes while it reclaims the space", async () => {
  await onDisk(1_024 * mebibyte, async (node, machine, events) => {
    await overwrite(node, 8 * mebibyte);
    await elapse(2_000, "lets the node write its files");
    // The node learns of it from a write that fails.
    const { space } = node.components.node.checkpointing.disk!;
    const before = (await space!())!;
    node.components.node.checkpointing.disk!.space = () => Promise.resolve(before);
    machine.room -= before.freeBytes;
    const began = runtime.clock.mono();
    while (!events.includes("space-back")) {
      await node.kv.put("k", value.slice(0, 8 << 10));
      await elapse(200, "paces the writes");
      expect(runtime.clock.mono() - began).toBeLessThan(60_000);
    }
    expect((await historyOf(node)).cutShortBy).toBe("disk");
  });
});
