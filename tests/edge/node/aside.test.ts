/** Copies of a data directory on a real disk. old_directories.test.ts shows when a node makes them. */
import { expect, test } from "bun:test";
import { mkdtempSync, readdirSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { runtime } from "#runtime";
import { openNode } from "../../../edge/node/open.ts";
import { adoptDirectory } from "../../../edge/storage/journal/superblock.ts";

test("a copy made beside writes opens with all earlier ones, and shares no segment", async () => {
  const data = mkdtempSync(`${tmpdir()}/carillon-aside-`);
  using _ = { [Symbol.dispose]: () => rmSync(data, { recursive: true }) };
  const notices: string[] = [];
  const open = (data: string) =>
    openNode({ data, onNotice: (text) => notices.push(text) }, runtime, {
      segmentBytes: 1 << 18,
      serviceLimits: { dataFileBytes: 1 << 16 },
    });
  await using node = await open(data);
  const write = async (prefix: string) => {
    for (let at = 0; at < 20; at++) await node.kv.put(`${prefix}${at}`, new Uint8Array(20_000));
  };
  await write("before/a");
  await node.components.checkpoints.makeAll();
  await write("before/b");
  await Promise.all([write("beside/"), node.components.node.aside.keep([1])]);
  await node.kv.deleteRange({ prefix: "before/" });
  await node.close();

  const copy = `${data}/${readdirSync(data).find((name) => name.startsWith("aside-"))}`;
  const shared = readdirSync(copy).filter((file) => statSync(`${copy}/${file}`).nlink > 1).join();
  expect(shared).toContain("data-");
  expect(shared).not.toMatch(/journal-|superblock/);
  const disk = await runtime.openDisk(copy);
  await adoptDirectory({ disk, crc32: runtime.crc32, entropy: () => 7 }, await disk.list(), true);
  await using opened = await open(copy);
  for (const key of ["before/a0", "before/b19"]) {
    expect((await opened.kv.get(key))?.text()).toHaveLength(20_000);
  }

  notices.length = 0;
  await (await open(data)).close();
  expect(notices.join()).toContain(copy);
});
