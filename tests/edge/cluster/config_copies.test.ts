/** A node keeps two copies of the stored configuration. */
import { expect, test } from "bun:test";
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { mayStore } from "../../../edge/cluster/document/former_roles.ts";
import { ConfigFile, readSaved } from "../../../edge/cluster/store/config_file.ts";
import { Cluster } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";

const { crc32 } = runtime;
const fixture = join(import.meta.dir, "../../data/cluster_2");

function copyOfFixture(source = fixture): Disposable & { readonly path: string } {
  const path = mkdtempSync(join(tmpdir(), "carillon-copies-"));
  cpSync(source, path, { recursive: true });
  return { path, [Symbol.dispose]: () => rmSync(path, { recursive: true }) };
}

test("any one file may be damaged or missing, and is rewritten", async () => {
  using data = copyOfFixture();
  const disk = await runtime.openDisk(data.path);
  const saved = await readSaved(disk, crc32);
  await new ConfigFile(disk, crc32).mend();
  for (const file of readdirSync(data.path)) {
    const path = join(data.path, file);
    const bytes = readFileSync(path);
    for (const spoiled of [null, Buffer.alloc(0), Buffer.alloc(bytes.length), bytes.subarray(1)]) {
      if (spoiled === null) rmSync(path);
      else writeFileSync(path, spoiled);
      expect((await readSaved(disk, crc32))!.document).toEqual(saved!.document);
      expect(await new ConfigFile(disk, crc32).mend()).toEqual(spoiled === null ? [] : [file]);
      expect(readFileSync(path)).toEqual(bytes);
    }
  }
});

test("the second copy is never outdated", async () => {
  using data = copyOfFixture();
  const disk = await runtime.openDisk(data.path);
  const saved = (await readSaved(disk, crc32))!;
  await new ConfigFile(disk, crc32).mend();
  await new ConfigFile(disk, crc32).save({ ...saved, self: 9 });
  rmSync(join(data.path, "cluster"));
  expect((await readSaved(disk, crc32))!.self).toBe(9);
});

test("a node with a damaged file starts, and repairs it", async () => {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] }));
  await using cluster = await Cluster.start(topology, { durability: "sync" });
  await cluster.settled();
  await cluster.node(1).admin.addGroup("added", { acceptors: ["n1"] });
  await cluster.sleep(500);
  await cluster.restart([1], (directory) => writeFileSync(join(directory, "cluster"), "damaged"));
  expect(cluster.node(1).components.topology.groups).toHaveLength(2);
  await until("it is repaired", () => cluster.notices.some((one) => one.includes('/cluster" was damaged')));
});

test("a file with former roles stays readable", async () => {
  using data = copyOfFixture(join(fixture, "../former_roles_1"));
  const { document } = (await readSaved(await runtime.openDisk(data.path), crc32))!;
  // Node 1 has group 1, node 2 has left it, and node 3 was in a group that is removed.
  expect(document.formerRoles).toEqual({ 2: [1], 3: [0] });
  expect([1, 2, 3, 4].map((node) => mayStore(document, node, [1]))).toEqual([true, true, true, false]);
});
