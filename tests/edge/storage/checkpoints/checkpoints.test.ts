/** Complete nodes that write checkpoints, restart from them, trim their logs, and transfer checkpoints to peers. */
import { expect, spyOn, test } from "bun:test";
import { readdir, readFile, writeFile } from "node:fs/promises";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Disk, Runtime } from "../../../../edge/runtime.ts";
import { reaching } from "../../../harness/marks.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import {
  again,
  checkpointFiles,
  digests,
  forget,
  inDirectory,
  Node,
  polled,
  topologyOf,
  write,
} from "./kit.ts";

onVirtualTime({ stepMs: 2 });

slow.test("a standalone node trims its log after checkpoints, and restarts from them", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(1);
    const first = await Node.start(topology, 1, directory, "sync");
    await write(first, 0, 800);
    await forget([first], 800);
    // The rebase that follows a checkpoint lags behind the writes.
    const stats = () => first.running.checkpointing.journalStats();
    const quarter = stats().bytesWritten / 4;
    for (let at = 20_000; stats().bytesSinceRebase > quarter; at += 20) {
      await write(first, at, 20);
      await polled(first);
    }
    const sent = await first.services.multicast(["main"], "once", { idempotencyKey: "message" });
    const before = digests(first);
    const { next } = await first.services.log("audit").info();
    await first.stop();
    expect((await checkpointFiles(join(directory, "n1"))).length).toBe(2);

    const second = await Node.start(topology, 1, directory, "sync");
    await second.services.kv.get("key/1");
    expect(digests(second)).toEqual(before);
    // An idempotency key used before the checkpoint is still known after it.
    const again = await second.services.log("audit").append("record 0", { idempotencyKey: "append 0" });
    expect(again).toMatchObject({ ok: true, first: 0, replayed: true });
    const after = second.services.position();
    expect(await second.services.multicast(["main"], "once", { idempotencyKey: "message" })).toEqual({
      ...sent,
      replayed: true,
    });
    await second.services.multicast(["main"], "last");
    for await (const event of second.services.deliveries(["main"], { after })) {
      if (event.kind !== "message") continue;
      expect(event.text()).toBe("last");
      break;
    }
    // Behind all that was written before, under keys that were not used.
    await write(second, 40_000, 100);
    expect((await second.services.log("audit").info()).next).toBe(next + 5);
    expect(second.running.recovery.records).toBeLessThan(600);
    await second.stop();
  });
}, 120_000);

test("soon after a checkpoint, the next one needs four times as many writes", async () => {
  await inDirectory(async (directory) => {
    const node = await Node.start(await topologyOf(1), 1, directory, "sync", {
      everyBytes: 60_000,
      restMs: 3_600_000,
    });
    const written = () => node.running.checkpointing.journalStats().bytesWritten;
    const begun = written();
    let number = 0;
    while (written() < begun + 120_000) await write(node, number, 20).then(() => number += 20);
    await polled(node);
    expect(node.checkpoints.stats().made).toBe(0);
    while (written() < begun + 240_000) await write(node, number, 20).then(() => number += 20);
    await until("a checkpoint was made", () => node.checkpoints.stats().made > 0);
    await node.stop();
  });
}, 60_000);

for (const durability of ["sync", "memory"] as const) {
  slow.test(
    `a node that was down for longer than the log is kept installs a checkpoint (${durability})`,
    async () => {
      await inDirectory(async (directory) => {
        const topology = await topologyOf(3);
        const [one, two, three] = await Promise.all(
          [1, 2, 3].map((self) => Node.start(topology, self, directory, durability)),
        );
        await write(one!, 0, 100);
        await three!.services.kv.get("key/1");
        await three!.stop();
        let written = 100;
        for (; one!.trimmed < 60 || two!.trimmed < 60; written += 100) {
          expect(written, "both have forgotten what the third needs").toBeLessThan(5_000);
          await write(one!, written, 100);
          await Promise.all([one!, two!].map(polled));
        }

        const back = await Node.start(topology, 3, directory, durability);
        await until("a checkpoint was taken over", () => back.checkpoints.stats().installed > 0);
        await write(two!, written, 100);
        // For some numbers of writes, the last one of this key was a deletion.
        await again(() => two!.services.kv.put("key/1", "last"));
        expect((await back.services.kv.get("key/1"))!.text()).toBe(
          (await one!.services.kv.get("key/1"))!.text(),
        );
        await back.services.log("audit").read({ from: 0, limit: 1 });
        await until(
          "the states are the same",
          () => JSON.stringify(digests(back)) === JSON.stringify(digests(one!)),
        );
        await until("it votes again", () => back.running.view().groups[0]!.voting);
        for (const node of [one!, two!, back]) await node.stop();
        expect(back.notices.filter((sentence) => sentence.startsWith("Cannot continue"))).toEqual([]);
      });
    },
    120_000,
  );
}

slow.test(
  "an acceptor without a replica resumes from a checkpoint's metadata, and stores none of its state",
  reaching(["checkpoint transfer: an acceptor without a replica resumes"], async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(3, {
        groups: [{ name: "main", acceptors: ["n1", "n2", "n3"], learners: ["n1", "n2"], keys: [{}] }],
      });
      const [one, two, three] = await Promise.all(
        [1, 2, 3].map((self) => Node.start(topology, self, directory, "sync")),
      );
      await write(one!, 0, 100);
      await three!.stop();
      let written = 100;
      for (; one!.trimmed < 60 || two!.trimmed < 60; written += 100) {
        expect(written, "both have forgotten what the third needs").toBeLessThan(5_000);
        await write(one!, written, 100);
        await Promise.all([one!, two!].map(polled));
      }
      const served = (): number => one!.checkpoints.stats().served + two!.checkpoints.stats().served;
      const before = served();
      const back = await Node.start(topology, 3, directory, "sync");
      const decided = (node: Node): number => node.running.view().groups[0]!.decided;
      await until("it knows all that is decided", () => decided(back) === decided(one!));
      await until("it holds a ballot's log again", () => back.running.view().groups[0]!.logBallot !== 0);
      // Only what it needs: the rest is as large as the state.
      expect(served() - before).toBeGreaterThan(0);
      expect(served() - before).toBeLessThan(one!.checkpoints.stats().replicas[0]!.bytes / 4);
      for (const node of [one!, two!, back]) await node.stop();
      expect((await readdir(join(directory, "n3"))).filter((file) => file.startsWith("checkpoint-"))).toEqual(
        [],
      );
    });
  }),
  60_000,
);

slow.test(
  "a node with a damaged journal quarantines it, recovers from its peers, and then votes",
  async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(3);
      const nodes = await Promise.all([1, 2, 3].map((self) => Node.start(topology, self, directory, "sync")));
      await write(nodes[0]!, 0, 200);
      await nodes[2]!.stop();
      const folder = join(directory, "n3");
      const newest = (await readdir(folder)).filter((file) => /^journal-\d+$/.test(file)).sort()
        // The last one may have been made for a rebase that did not happen any more.
        .findLast((file) => readFileSync(join(folder, file)).findLastIndex((byte) => byte !== 0) >= 0)!;
      const bytes = readFileSync(join(folder, newest));
      // Damage the middle of the written data, well before the mark that proves it durable.
      const end = bytes.findLastIndex((byte) => byte !== 0);
      const middle = bytes.subarray(0, end >> 1).findLastIndex((byte) => byte !== 0);
      bytes[middle]! ^= 16;
      await writeFile(join(folder, newest), bytes);

      const back = await Node.start(topology, 3, directory, "sync");
      expect(back.notices.filter((sentence) => sentence.includes("quarantining the journal")).length).toBe(1);
      expect(back.running.recovery.rejoining).toBe(true);
      await until("it votes again", () => back.running.view().groups[0]!.voting);
      await until(
        "the states are the same",
        () => JSON.stringify(digests(back)) === JSON.stringify(digests(nodes[0]!)),
      );
      await until("nothing is under way", () => !back.running.view().groups[0]!.pendingCommands);
      // Its new votes are valid, also after another restart.
      await nodes[1]!.stop();
      await write(nodes[0]!, 200, 20);
      await back.stop();
      const again = await Node.start(topology, 3, directory, "sync");
      expect([again.running.recovery.rejoining, again.running.recovery.damage]).toEqual([false, []]);
      await write(again, 220, 20);
      await until(
        "the states are the same",
        () => JSON.stringify(digests(again)) === JSON.stringify(digests(nodes[0]!)),
      );
      for (const node of [nodes[0]!, again]) await node.stop();
    });
  },
  60_000,
);

test("damage to an unused checkpoint is detected, and a new one is written", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(1);
    const node = await Node.start(topology, 1, directory, "sync", { scrubEveryMs: 50 });
    await write(node, 0, 400);
    await forget([node], 400);
    // After the second no other is due, and the files stay what they are.
    await node.checkpoints.makeAll();
    await node.checkpoints.makeAll();
    const folder = join(directory, "n1");
    const [newest] = await checkpointFiles(folder);
    const bytes = readFileSync(join(folder, newest!));
    bytes[bytes.length - 30]! ^= 1;
    const { made } = node.checkpoints.stats();
    await writeFile(join(folder, newest!), bytes);
    await until("the damage is found", () => node.checkpoints.stats().damaged === 1);
    await until("a new one is made", () => node.checkpoints.stats().made > made);
    await node.stop();
    expect(node.notices.filter((sentence) => sentence.includes("damaged")).length).toBe(1);
    const again = await Node.start(topology, 1, directory, "sync");
    await again.services.kv.get("key/1");
    expect(again.notices).toEqual([]);
    expect(digests(again)).toEqual(digests(node));
    await again.stop();
  });
}, 60_000);

test("a standalone node whose newest checkpoint is damaged resumes from the previous one", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(1);
    const first = await Node.start(topology, 1, directory, "sync");
    await write(first, 0, 800);
    await forget([first], 800);
    const before = digests(first);
    await first.stop();
    const folder = join(directory, "n1");
    const [newest] = await checkpointFiles(folder);
    const bytes = readFileSync(join(folder, newest!));
    bytes[100]! ^= 1;
    await writeFile(join(folder, newest!), bytes);
    const second = await Node.start(topology, 1, directory, "sync");
    await second.services.kv.get("key/1");
    expect(digests(second)).toEqual(before);
    expect(second.notices.length).toBe(1);
    await second.stop();
  });
}, 60_000);

test("data files that the replica has released stay while the previous checkpoint refers to them", async () => {
  await inDirectory(async (directory) => {
    const [dataFileBytes, historyBytes] = [5_000, 1];
    const node = await Node.start(
      await topologyOf(1),
      1,
      directory,
      "sync",
      { everyBytes: 1 << 30 },
      undefined,
      undefined,
      dataFileBytes,
      historyBytes,
    );
    const { services: { kv }, checkpoints } = node;
    const filesAfterCheckpoint = async (): Promise<string[]> => {
      await checkpoints.makeAll();
      await polled(node);
      return (await readdir(join(directory, "n1"))).filter((file) => file.startsWith("data-"));
    };
    await again(() => kv.put("large", "x".repeat(6_000)));
    const [file] = await filesAfterCheckpoint();
    await kv.delete("large");
    // Evicts the deleted value from the history.
    await kv.put("small", "");
    expect(await filesAfterCheckpoint()).toContain(file!);
    await until("later checkpoints have replaced it", async () => {
      await kv.put("small", "");
      return !(await filesAfterCheckpoint()).includes(file!);
    });
    await node.stop();
  });
});

test("a standalone node with damaged data files recovers fully once they are restored", async () => {
  const topology = await topologyOf(1);
  await inDirectory(async (directory) => {
    const first = await Node.start(topology, 1, directory, "sync");
    await write(first, 0, 200);
    await forget([first], 200);
    await first.checkpoints.makeAll();
    const digest = digests(first);
    await first.stop();
    const folder = join(directory, "n1");
    const names = (await readdir(folder)).filter((file) => file.startsWith("data-"));
    const files = new Map(names.map((name) => [join(folder, name), readFileSync(join(folder, name))]));
    // Without the magic number in its footer, a file cannot be read.
    for (const [path, bytes] of files) await writeFile(path, bytes.subarray(0, -1));
    await expect(Node.start(topology, 1, directory, "sync")).rejects.toThrow(
      /data file "data-.*" is missing or damaged/,
    );
    for (const [path, bytes] of files) await writeFile(path, bytes);
    const third = await Node.start(topology, 1, directory, "sync");
    expect(digests(third)).toEqual(digest);
    await third.stop();
  });
}, 60_000);

slow.test("a damaged checkpoint is skipped in favour of the previous one, or a peer's", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(3);
    const nodes = await Promise.all([1, 2, 3].map((self) => Node.start(topology, self, directory, "sync")));
    await write(nodes[0]!, 0, 800);
    await forget(nodes, 800);
    await nodes[2]!.stop();
    const folder = join(directory, "n3");
    const files = await checkpointFiles(folder);
    expect(files.length).toBe(2);
    for (const file of files) {
      const bytes = readFileSync(join(folder, file));
      bytes[bytes.length >> 1]! ^= 4;
      await writeFile(join(folder, file), bytes);
    }
    const back = await Node.start(topology, 3, directory, "sync");
    expect(back.notices.filter((sentence) => sentence.includes("damaged")).length).toBe(2);
    await until(
      "the states are the same",
      () => JSON.stringify(digests(back)) === JSON.stringify(digests(nodes[0]!)),
    );
    expect(back.checkpoints.stats().installed).toBe(1);
    for (const node of [nodes[0]!, nodes[1]!, back]) await node.stop();
  });
}, 120_000);

test("a temporarily unreadable checkpoint does not block new ones", async () => {
  await inDirectory(async (directory) => {
    let isBroken = false;
    const machine: Runtime = {
      ...runtime,
      openDisk: async (path) => {
        const disk = await runtime.openDisk(path);
        const read: Disk["read"] = (file, offset, length) =>
          isBroken && file.startsWith("checkpoint-")
            ? Promise.reject(new Error("EIO: i/o error"))
            : disk.read(file, offset, length);
        return { ...disk, read };
      },
    };
    const often = { scrubEveryMs: 50 };
    const node = await Node.start(await topologyOf(1), 1, directory, "sync", often, undefined, machine);
    await write(node, 0, 400);
    await forget([node], 400);
    isBroken = true;
    await until("the error is told", () => node.notices.some((notice) => notice.includes("i/o error")));
    const { made } = node.checkpoints.stats();
    for (let from = 800; node.checkpoints.stats().made < made + 2; from += 20) await write(node, from, 20);
    await node.stop();
    expect(node.checkpoints.stats().damaged).toBe(0);
  });
}, 60_000);

test("a slow scrub of data files does not block checkpoints", async () => {
  await inDirectory(async (directory) => {
    const gate = Promise.withResolvers<void>();
    let reads = 0;
    const machine: Runtime = {
      ...runtime,
      openDisk: async (path) => {
        const disk = await runtime.openDisk(path);
        const open: Disk["open"] = async (name) => {
          const file = await disk.open(name);
          const read: typeof file.read = async (...where) => {
            reads++;
            await gate.promise;
            return await file.read(...where);
          };
          return /^data-[0-9a-f]+$/.test(name) ? { ...file, read } : file;
        };
        return { ...disk, open };
      },
    };
    const often = { scrubEveryMs: 50 };
    const node = await Node.start(await topologyOf(1), 1, directory, "sync", often, undefined, machine);
    await write(node, 0, 400);
    await until("data files are read", () => reads > 0);
    const { made } = node.checkpoints.stats();
    for (let from = 400; node.checkpoints.stats().made < made + 2; from += 20) await write(node, from, 20);
    gate.resolve();
    await node.stop();
  });
}, 60_000);

slow.test("a scrub survives a full disk, and repairs the damaged file once there is space", async () => {
  await inDirectory(async (directory) => {
    let isFull = false;
    const machine: Runtime = {
      ...runtime,
      openDisk: async (path) => {
        const disk = await runtime.openDisk(path);
        const preallocate: Disk["preallocate"] = (name, ...rest) =>
          isFull && name.startsWith("data-")
            ? Promise.reject(Object.assign(new Error("no space left on device"), { code: "ENOSPC" }))
            : disk.preallocate(name, ...rest);
        return { ...disk, preallocate };
      },
    };
    const topology = await topologyOf(3);
    const nodes = await Promise.all(
      [1, 2, 3].map((self) =>
        Node.start(topology, self, directory, "sync", { scrubEveryMs: 100 }, undefined, machine)
      ),
    );
    const [one] = nodes;
    const said = (text: string) => one!.notices.some((notice) => notice.includes(text));
    for (let key = 0; key < 60; key++) {
      await again(() => one!.services.kv.put(`once/${key}`, "x".repeat(300)));
    }
    await until("there are data files", () => nodes.every((node) => node.checkpoints.stats().data.files > 1));
    isFull = true;
    for (const file of await readdir(join(directory, "n1"))) {
      const path = join(directory, "n1", file);
      if (/^data-[0-9a-f]+$/.test(file)) await writeFile(path, (await readFile(path)).fill(0xee, 100, 200));
    }
    await until("the repair fails", () => said("Cannot repair the data file"));
    expect(said("may be lost")).toBe(false);
    isFull = false;
    await until("a file is repaired", () => said("is repaired"));
    await Promise.all(nodes.map((node) => node.stop()));
  });
}, 60_000);

slow.test(
  "a node whose damaged data file no peer has installs a peer's checkpoint",
  reaching(["repair: no peer has a damaged data file"], async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(3);
      const start = (self: number, dataFileBytes: number): Promise<Node> =>
        Node.start(topology, self, directory, "sync", { cacheBytes: 0 }, undefined, runtime, dataFileBytes);
      // The third has files of its own.
      const nodes = await Promise.all([start(1, 5_000), start(2, 5_000), start(3, 7_000)]);
      const [one, , three] = nodes;
      await write(one!, 0, 400);
      for (let key = 0; key < 60; key++) {
        await again(() => one!.services.kv.put(`once/${key}`, `${key} ${"x".repeat(300)}`));
      }
      await three!.services.kv.get("key/1");
      // Files that wait for a slow disk are read from memory, so the ones with these values must have been written.
      const data = () => three!.checkpoints.stats().data;
      await until("there are data files", () => data().files > 3);
      const { misses } = data();
      await until("a value is read from disk", async () => {
        await three!.services.kv.get("once/30");
        return data().misses > misses;
      });
      const folder = join(directory, "n3");
      for (const file of await readdir(folder)) {
        if (!/^data-[0-9a-f]+$/.test(file)) continue;
        // The node may have removed one that it no longer needs.
        const bytes = await readFile(join(folder, file)).catch(() => null);
        if (bytes === null) continue;
        await writeFile(join(folder, file), bytes.fill(0xee, 0, Math.floor(bytes.byteLength * 0.8)));
      }
      const texts = async (node: Node): Promise<string[]> =>
        (await Array.fromAsync(node.services.kv.list())).map((entry) => entry.text());
      const expected = await texts(one!);
      // It may have detected the damage and started the repair before the read.
      const seen = await until("the values are readable", () =>
        texts(three!).catch((error) => {
          expect(error.code).toBe("behind");
          return null;
        }));
      expect(seen).toEqual(expected);
      expect(three!.checkpoints.stats().installed).toBeGreaterThan(0);
      for (const node of nodes) await node.stop();
    });
  }),
  120_000,
);

test("the store's reserve grows with unwritten data files while a checkpoint waits for them", async () => {
  await inDirectory(async (directory) => {
    const gate = Promise.withResolvers<void>();
    const machine: Runtime = {
      ...runtime,
      openDisk: async (path) => {
        const disk = await runtime.openDisk(path);
        const open: Disk["open"] = async (name) => {
          if (/^(data|checkpoint)/.test(name)) await gate.promise;
          return await disk.open(name);
        };
        return { ...disk, open };
      },
    };
    const node = await Node.start(await topologyOf(1), 1, directory, "sync", {}, undefined, machine);
    const reserves = spyOn(node.running.checkpointing, "reserve");
    try {
      for (let index = 0; index < 100; index++) await node.services.kv.put(`key/${index}`, "x".repeat(1_000));
      await until(
        "the reserve covers the values",
        () => reserves.mock.calls.some(([bytes]) => bytes > 90_000),
      );
      expect([node.checkpoints.stats().made, node.checkpoints.stats().data.bytes]).toEqual([0, 0]);
    } finally {
      gate.resolve();
      await node.stop();
    }
  });
}, 30_000);
