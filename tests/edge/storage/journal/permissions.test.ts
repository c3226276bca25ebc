/** Permissions of a data directory: its owner, and a group that an operator has granted access. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { chmodSync, mkdirSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "../../../../mod.ts";

let root: string;
let umask: number;

beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), "carillon-rights-"));
  umask = process.umask(0o022);
});

afterAll(async () => {
  process.umask(umask);
  await rm(root, { recursive: true });
});

const modeOf = (path: string): string => (statSync(path).mode & 0o777).toString(8);

/** Runs a node on the directory with one write. Returns the distinct modes of its files, and its notices. */
async function used(data: string): Promise<{ readonly files: string[]; readonly notices: string[] }> {
  const notices: string[] = [];
  await using node = await open({ data, onNotice: (notice) => void notices.push(notice) });
  await node.kv.put("key", "value");
  const files = readdirSync(data).filter((name) => !name.startsWith("lock-")).map((name) =>
    modeOf(join(data, name))
  );
  return { files: [...new Set(files)], notices };
}

test.skipIf(process.platform === "win32")(
  "a new directory and its files are private, and its parents get the usual mode",
  async () => {
    const data = join(root, "way", "data");
    expect(await used(data)).toEqual({ files: ["600"], notices: [] });
    expect([modeOf(join(root, "way")), modeOf(data)]).toEqual(["755", "700"]);
  },
);

test.skipIf(process.platform === "win32")(
  "a world-readable directory is made private with a notice, and granted group access stays",
  async () => {
    const data = join(root, "older");
    await used(data);
    chmodSync(data, 0o755);
    for (const name of readdirSync(data)) chmodSync(join(data, name), 0o644);
    const notice =
      `Other users of this machine could read "${data}", and no longer can; to grant a group access from the next start: chmod 750 "${data}"`;
    expect(await used(data)).toEqual({ files: ["600"], notices: [notice] });
    expect(modeOf(data)).toBe("700");
    chmodSync(data, 0o750);
    writeFileSync(join(data, "node.key"), "a secret", { mode: 0o600 });
    expect(await used(data)).toEqual({ files: expect.arrayContaining(["600", "640"]), notices: [] });
    expect([modeOf(data), modeOf(join(data, "superblock")), modeOf(join(data, "node.key"))]).toEqual([
      "750",
      "640",
      "600",
    ]);
  },
);

test.skipIf(process.platform === "win32")(
  "a directory with other files keeps its mode, and so do they",
  async () => {
    const data = join(root, "shared");
    mkdirSync(data);
    writeFileSync(join(data, "notes.txt"), "not ours");
    expect(await used(data)).toEqual({ files: expect.arrayContaining(["600", "644"]), notices: [] });
    expect([modeOf(data), modeOf(join(data, "notes.txt")), modeOf(join(data, "superblock"))]).toEqual([
      "755",
      "644",
      "600",
    ]);
  },
);
