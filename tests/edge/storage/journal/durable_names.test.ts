/** File names that acknowledged data depends on survive a power failure, because their directories have been synced. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readdirSync, readlinkSync, statSync } from "node:fs";
import { mkdtemp, open as openFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { runtime } from "#runtime";
import { addKey, dropKeys, makeKeyFile } from "../../../../edge/network/link/keys/key_file.ts";
import { keyText } from "../../../../edge/network/link/keys/key.ts";
import { open } from "../../../../mod.ts";

/** The names and inodes in each directory as of its last sync, which is what survives a power failure. */
const safe = new Map<string, ReadonlyMap<string, number>>();
let root: string;
let restore: () => void;

beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), "carillon-names-"));
  const handle = await openFile(root, "r");
  const prototype = Object.getPrototypeOf(handle);
  await handle.close();
  const { sync } = prototype;
  prototype.sync = async function (this: { readonly fd: number }): Promise<void> {
    const path = readlinkSync(`/proc/self/fd/${this.fd}`);
    await sync.call(this);
    if (statSync(path).isDirectory()) {
      safe.set(path, new Map(readdirSync(path).map((name) => [name, inode(join(path, name))])));
    }
  };
  restore = () => void (prototype.sync = sync);
});

afterAll(async () => {
  restore();
  await rm(root, { recursive: true });
});

function inode(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.ino ?? 0;
}

/** Returns the components of `path` below `root` that a power failure would lose or revert. */
function lost(path: string): string[] {
  const above = path === root ? [] : lost(dirname(path));
  return safe.get(dirname(path))?.get(basename(path)) === inode(path) ? above : [...above, path];
}

test.skipIf(process.platform !== "linux")(
  "a node's directory and its parents are durable after the first write",
  async () => {
    const data = join(root, "made", "by the node", "data");
    await using node = await open({ data });
    await node.kv.put("key", "value");
    for (const name of readdirSync(data).filter((name) => !/^(reserve|lock-)/.test(name))) {
      expect(
        lost(join(data, name)),
      ).toEqual([]);
    }
    expect(readdirSync(data)).toContain("superblock");
  },
);

test.skipIf(process.platform !== "linux")("a key file and each of its replacements are durable", async () => {
  const path = join(root, "key", "for", "node.key");
  const { keys } = await makeKeyFile(path, runtime);
  expect(lost(path)).toEqual([]);
  await addKey(path, runtime);
  expect(lost(path)).toEqual([]);
  await dropKeys(path, keys.map(({ publicKey }) => keyText(publicKey)), runtime);
  expect(lost(path)).toEqual([]);
});
