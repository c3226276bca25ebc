/**
 * A node stops while fetching a checkpoint. After a restart it resumes the transfer, if that checkpoint is still
 * offered.
 */
import { expect, test } from "bun:test";
import { readdir, truncate } from "node:fs/promises";
import { copyFileSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Topology } from "../../../../core/topology.ts";
import { until } from "../../../harness/until.ts";
import { digests, inDirectory, Node, topologyOf, write } from "./kit.ts";

const pieceBytes = 256 << 10;
/** A few pieces per second, which leaves time to stop mid-transfer. */
const slowly = { bytesPerSecond: 4 * pieceBytes };
const never = { everyBytes: Infinity, everyMs: Infinity };

interface Story {
  readonly topology: Topology;
  readonly directory: string;
  readonly others: readonly Node[];
  /** Size of the offered checkpoint. */
  readonly bytes: number;
  /** The third node's partial file. */
  part(): Promise<string | undefined>;
  served(): number;
}

/** Two nodes with a state of several pieces and a trimmed log, and a third that was down all that time. */
async function behind(body: (story: Story) => Promise<void>): Promise<void> {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(3);
    const [one, two, three] = await Promise.all(
      [1, 2, 3].map((self) => Node.start(topology, self, directory, "sync", never)),
    );
    await write(one!, 0, 20);
    await three!.services.kv.get("key/1");
    await three!.stop();
    // Unfinished jobs are in the checkpoint itself, and make it large without filling a data file.
    const log = one!.services.log("jobs");
    const unfinished = Array.from({ length: 1_000 }, (_, offset) => offset);
    await log.create();
    await log.appendAll(unfinished.map(() => ""));
    for (let n = 0; n < 110; n++) await log.consumer(`c${n}`).seek(unfinished.length, { unfinished });
    // The previous checkpoint determines the trim point.
    for (let round = 0; round < 2; round++) {
      await write(one!, 20, 100);
      await two!.services.kv.get("key/1");
      for (const node of [one!, two!]) await node.checkpoints.makeAll();
    }
    await until("both have forgotten what the third needs", () => one!.trimmed > 25 && two!.trimmed > 25);
    const folder = join(directory, "n3");
    const story: Story = {
      topology,
      directory,
      others: [one!, two!],
      bytes: one!.checkpoints.stats().replicas[0]!.bytes,
      part: async () =>
        (await readdir(folder)).filter((file) => file.endsWith(".part")).map((file) => join(folder, file))[0],
      served: () => one!.checkpoints.stats().served + two!.checkpoints.stats().served,
    };
    expect(story.bytes).toBeGreaterThan(8 * pieceBytes);
    await body(story);
    for (const node of [one!, two!]) await node.stop();
  });
}

/** Stops the third node while it fetches the checkpoint. */
async function stopped(body: (story: Story) => Promise<void>): Promise<void> {
  await behind(async (story) => {
    // The peers' checkpoints differ, and a slow offer is not waited for. With one peer, both runs choose the same.
    await story.others[1]!.stop();
    const fetching = await Node.start(story.topology, 3, story.directory, "sync", { ...never, ...slowly });
    await until("three pieces are fetched", async () => {
      const part = await story.part();
      if (part !== undefined && statSync(part).size >= 3 * pieceBytes) return true;
      expect(fetching.checkpoints.stats().installed).toBe(0);
      return false;
    });
    await fetching.stop();
    await body(story);
  });
}

/** Restarts the third node, which installs a checkpoint. Returns the number of bytes that it fetched. */
async function takesOver({ topology, directory, others, served, part }: Story): Promise<number> {
  const before = served();
  const back = await Node.start(topology, 3, directory, "sync", never);
  await until("it was taken over", () => back.checkpoints.stats().installed === 1);
  await until(
    "the states are the same",
    () => JSON.stringify(digests(back)) === JSON.stringify(digests(others[0]!)),
  );
  expect([back.checkpoints.stats().damaged, await part()]).toEqual([0, undefined]);
  await back.stop();
  return served() - before;
}

test("what was fetched is not fetched again", async () => {
  await stopped(async (story) => {
    const had = statSync((await story.part())!).size;
    expect(had).toBeGreaterThanOrEqual(3 * pieceBytes);
    // Up to the block in which it ended.
    expect(await takesOver(story)).toBeLessThan(story.bytes - had + pieceBytes / 2);
  });
}, 60_000);

test("a damaged or truncated partial file is fetched again from the point of damage", async () => {
  await stopped(async (story) => {
    const part = (await story.part())!;
    const bytes = readFileSync(part);
    bytes[2 * pieceBytes]! ^= 1;
    writeFileSync(part, bytes);
    await truncate(part, bytes.byteLength - 1_000);
    const fetched = await takesOver(story);
    expect([fetched > story.bytes - 2 * pieceBytes, fetched < story.bytes - pieceBytes]).toEqual([
      true,
      true,
    ]);
  });
}, 60_000);

test(
  "partial files are deleted if their checkpoint is no longer offered, or no local replica needs them",
  async () => {
    await stopped(async (story) => {
      const one = story.others[0]!;
      // Writes need a quorum.
      const two = await Node.start(story.topology, 2, story.directory, "sync", never);
      await write(one, 20, 20);
      await two.services.kv.get("key/1");
      await one.checkpoints.makeAll();
      await two.stop();
      const part = (await story.part())!;
      copyFileSync(part, part.replace("checkpoint-main-", "checkpoint-nobody-"));
      expect(await takesOver(story)).toBeGreaterThanOrEqual(story.bytes);
    });
  },
  60_000,
);

test("a peer's damaged checkpoint is skipped in favour of another peer's", async () => {
  await behind(async ({ topology, directory, others }) => {
    const [one, two] = others as [Node, Node];
    await write(one, 20, 20);
    await two.services.kv.get("key/1");
    await one.checkpoints.makeAll();
    const folder = join(directory, "n1");
    const newest = (await readdir(folder)).filter((file) => file.startsWith("checkpoint-")).sort().at(-1)!;
    turnMiddle(join(folder, newest));
    // At first, no other peer offers one.
    await two.stop();
    const back = await Node.start(topology, 3, directory, "sync", never);
    await until("the damage was found", () => back.checkpoints.stats().damaged > 0);
    expect(back.checkpoints.stats().installed).toBe(0);
    const other = await Node.start(topology, 2, directory, "sync", never);
    await until("the other one was taken over", () => back.checkpoints.stats().installed === 1);
    await until(
      "the states are the same",
      () => JSON.stringify(digests(back)) === JSON.stringify(digests(other)),
    );
    for (const node of [back, other]) await node.stop();
  });
}, 60_000);

test("peers write a newer checkpoint for a node that cannot resume from their current one", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(3);
    const [one, two, three] = await Promise.all(
      [1, 2, 3].map((self) => Node.start(topology, self, directory, "sync", never)),
    );
    const folder = join(directory, "n3");
    const newest = async (pattern: RegExp): Promise<string> =>
      join(folder, (await readdir(folder)).filter((file) => pattern.test(file)).sort().at(-1)!);
    await write(one!, 0, 100);
    for (const node of [one!, two!, three!]) {
      await node.services.kv.get("key/1");
      await node.checkpoints.makeAll();
    }
    await write(one!, 100, 100);
    await three!.services.kv.get("key/1");
    await three!.checkpoints.makeAll();
    await three!.stop();
    // With its journal it loses the log between its two checkpoints, and then the newer of them.
    turnMiddle(await newest(/^journal-\d+$/));
    const again = await Node.start(topology, 3, directory, "sync", never);
    expect(again.running.recovery.rejoining).toBe(true);
    await until("it votes again", () => again.running.view().groups[0]!.voting);
    await again.stop();
    turnMiddle(await newest(/^checkpoint-/));
    const back = await Node.start(topology, 3, directory, "sync", never);
    await until(
      "the states are the same",
      () => JSON.stringify(digests(back)) === JSON.stringify(digests(one!)),
    );
    expect([one!, two!].some((node) => node.checkpoints.stats().made === 2)).toBe(true);
    for (const node of [one!, two!, back]) await node.stop();
  });
}, 60_000);

/** Flips a bit in the middle of the written data. */
function turnMiddle(file: string): void {
  const bytes = readFileSync(file);
  const end = bytes.findLastIndex((byte) => byte !== 0);
  bytes[bytes.subarray(0, end >> 1).findLastIndex((byte) => byte !== 0)]! ^= 16;
  writeFileSync(file, bytes);
}
