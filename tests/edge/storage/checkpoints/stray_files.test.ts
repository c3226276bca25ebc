/** No failure leaves a file behind that the node has forgotten, and that an erasure would therefore miss. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { FailedRemovals } from "../../../../edge/storage/checkpoints/failed_removals.ts";
import { memoryFiles } from "../../../../edge/storage/checkpoints/memory_files.ts";
import { CheckpointStore } from "../../../../edge/storage/checkpoints/store.ts";
import { DataDirectory } from "../../../../edge/storage/data/directory.ts";
import { type Files, PartialFile } from "../../../../edge/storage/data/partial_file.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { hurried, kindsWith, pendingAt } from "./erasure_kit.ts";

const position = { major: 1, group: 1, minor: 0 };
const contents = { next: () => null, isLate: () => false, pause: () => Promise.resolve() };
const fail = () => Promise.reject(Object.assign(new Error("i/o error"), { code: "EIO" }));
const storeOn = (files: Files) =>
  new CheckpointStore(files, "test", (key, data) => runtime.cryptography.hmacSha256(key, data), () => {});

test.each(["sync", "rename", "directory's sync"])(
  "a checkpoint whose %s fails leaves no file",
  async (step) => {
    const files = memoryFiles();
    const rename = files.rename.bind(files);
    using _ = step === "sync"
      ? spyOn(PartialFile.prototype, "finish").mockImplementation(fail)
      : spyOn(files, "rename").mockImplementation((...names) =>
        step === "rename" ? fail() : rename(...names).then(fail)
      );
    const written = storeOn(files).write({ replica: "main", position, groups: [], files: [] }, contents);
    expect(await written.catch(({ code }) => code)).toBe("EIO");
    expect(await files.list()).toEqual([]);
  },
);

test("a partly fetched checkpoint is removed with its replica", async () => {
  const files = memoryFiles();
  const store = storeOn(files);
  for (const replica of ["kept", "lost"]) await (await store.receive(replica, position, 100)).leave();
  await store.keepOnly(["kept"]);
  expect((await files.list()).filter((name) => name.endsWith(".part"))).toEqual([
    expect.stringContaining("kept"),
  ]);
});

slow.test.each([["checkpoint", "could not be"], ["journal", "is being"]])(
  "an erasure ends only when an old file is gone: a %s that %s removed",
  async (kind) => {
    const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
    await using cluster = await Cluster.start(topology, { durability: "sync", options: hurried() });
    await cluster.settled();
    await cluster.sleep(1_000);
    const { kv, components: { checkpoints, node } } = cluster.node("n1");
    const disk = node.checkpointing.disk!;
    await kv.put("tenant/a", "PURGED-VALUE");
    await checkpoints.makeAll();
    const old = (await disk.list()).filter((name) => name.startsWith(kind));
    {
      const slow = Promise.withResolvers<void>();
      const remove = disk.remove.bind(disk);
      using _ = spyOn(disk, "remove").mockImplementation((name) =>
        !old.includes(name)
          ? remove(name)
          : kind === "checkpoint"
          ? fail()
          : slow.promise.then(() => remove(name))
      );
      await kv.delete("tenant/a");
      await kv.purge({ prefix: "tenant/" });
      await cluster.sleep(60_000);
      slow.resolve();
      expect(kindsWith(cluster, "PURGED-VALUE", "n1")).toEqual([kind]);
      expect(pendingAt(cluster, "n1")).not.toBeNull();
    }
    await until("the erasure has ended", () => pendingAt(cluster, "n1") === null, 30_000);
    expect(kindsWith(cluster, "PURGED-VALUE", "n1")).toEqual([]);
  },
);

test.each(["before", "during"])(
  "a file that takes the name %s a retry of its removal stays",
  async (when) => {
    const disk = memoryFiles();
    const removals = new FailedRemovals(disk, () => {});
    const { files } = removals;
    for (const name of ["data", "part"]) await files.preallocate(name, 0);
    const remove = disk.remove.bind(disk);
    const slow = Promise.withResolvers<void>();
    spyOn(disk, "remove").mockImplementation((name) => slow.promise.then(() => remove(name)))
      .mockImplementationOnce(fail);
    await files.remove("data").catch(() => {});
    if (when === "during") await Promise.race([removals.retry(), new Promise(setImmediate)]);
    const renamed = files.rename("part", "data");
    slow.resolve();
    await renamed;
    expect(await removals.retry()).toBe(true);
    expect(await disk.list()).toEqual(["data"]);
  },
);

function failAfterRename(files: Files): void {
  const rename = files.rename.bind(files);
  spyOn(files, "rename").mockImplementationOnce((...names) => rename(...names).then(fail));
}

test("a checkpoint is still known after its rename to a copy was not synced", async () => {
  const files = memoryFiles();
  const store = storeOn(files);
  const write = () => store.write({ replica: "main", position, groups: [], files: [] }, contents);
  await write();
  failAfterRename(files);
  expect(await write().catch(({ code }) => code)).toBe("EIO");
  expect(await files.list()).toEqual(store.of("main").map(({ file }) => file));
  await write();
  expect(await files.list()).toHaveLength(2);
});

test.each([false, true])(
  "a data file whose rename was not synced stays only if it is registered: %p",
  async (isRegistered) => {
    const files = memoryFiles();
    const directory = new DataDirectory({ files } as never);
    const install = () => files.preallocate("part", 1).then(() => directory.replace("part", "a", 1));
    if (isRegistered) await install();
    failAfterRename(files);
    expect(await install().catch(({ code }) => code)).toBe("EIO");
    expect(await files.list()).toEqual(isRegistered ? ["data-a"] : []);
  },
);
