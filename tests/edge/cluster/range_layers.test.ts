/** Key ranges that are stored apart from the document: in the configuration group, and in each node's files. */
import { expect, spyOn, test } from "bun:test";
import { cpSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import { withoutRange, withRange } from "../../../core/key_ranges.ts";
import { ConfigEntries } from "../../../edge/cluster/store/config_entries.ts";
import { ConfigFile, readSaved } from "../../../edge/cluster/store/config_file.ts";
import {
  type ClusterDocument,
  documentKey,
  initialDocument,
} from "../../../edge/cluster/document/document.ts";
import { checkRoom, rangesMax } from "../../../edge/cluster/rules/document_size.ts";
import { assertChange } from "../../../edge/cluster/rules/invariants.ts";
import { startMove } from "../../../edge/cluster/changes/keys.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import { jsonOf, pack, type Stored, unpack } from "../../../edge/cluster/document/range_layers.ts";
import type { Disk } from "../../../edge/runtime.ts";
import { open } from "../../../mod.ts";
import { Partitions } from "../../../services/call/partitions.ts";
import { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { testSeed } from "../../harness/seed.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { Prng } from "../../sim/prng.ts";
import { move } from "./lagging.ts";
import { tenant, withTenants } from "./tenants.ts";

const written = "configuration: a layer is written, and the document is not";

function placed(document: ClusterDocument, prefix: string, target: number): ClusterDocument {
  const groups = document.groups.map((group, at) => ({
    ...group,
    keys: (at === target ? withRange : withoutRange)(group.keys, prefixRange(prefix)),
  }));
  return { ...document, version: document.version + 1, groups };
}

function first(tenants: number, inlineBytes: number): Stored {
  const document = initialDocument(withTenants(tenants), {});
  return pack({ ...document, version: 1 }, { document }, inlineBytes);
}

function folder(): { path: string } & Disposable {
  const path = mkdtempSync(join(tmpdir(), "carillon-layers-"));
  return { path, [Symbol.dispose]: () => rmSync(path, { recursive: true }) };
}

slow.test(`every version is read correctly from any other, also a later or a lost one (seed ${testSeed})`, () => {
  const prng = new Prng(testSeed);
  const versions = [first(40, 100)];
  const topology = { ...versions[0]!.document };
  const partitions = new Partitions(topology);
  for (let step = 0; step < 150; step++) {
    const before = prng.chance(0.05) ? prng.pick(versions) : versions.at(-1)!;
    const prefix = prng.pick([
      tenant(prng.int(60)),
      tenant(prng.int(60)),
      `${prng.pick(["😀", "\ue000"])}${step % 9}`,
    ]);
    const document = placed(before.document, prng.chance(0.02) ? "tenant/00001" : prefix, prng.int(2));
    assertChange(before.document, document);
    const stored = pack(document, before, 100);
    const json = JSON.parse(JSON.stringify(jsonOf(stored)));
    for (const known of [null, before, prng.pick(versions)]) {
      expect(unpack(json, stored.contents!, known)!.document).toEqual(document);
    }
    topology.groups = stored.document.groups;
    expect(partitions.within("", null, false)).toEqual(new Partitions(document).within("", null, false));
    versions.push(stored);
  }
});

slow.test("the bytes that placing a tenant writes hardly depend on the number of tenants", () => {
  const [few, many] = [200, 5_000].map((tenants) => {
    let [stored, bytes] = [first(tenants, 2_048), 0];
    for (let at = 0; at < 300; at++) {
      const next = pack(placed(stored.document, tenant(tenants + at), 1), stored, 2_048);
      expect(next.document.groups[1]!.keys[0]).toBe(stored.document.groups[1]!.keys[0]!);
      const added = next.ranges!.layers.filter(({ name }) => !stored.contents!.has(name));
      bytes += JSON.stringify(jsonOf(next)).length + (added[0]?.bytes ?? 0);
      stored = next;
    }
    return bytes / 300;
  });
  expect(many).toBeLessThan(Math.min(1.2 * few!, 4_000));
});

test("a move that could exceed the limit of ranges is refused, unless it adds no bound", () => {
  const document = initialDocument(withTenants(rangesMax / 2 - 1), {});
  const check = (prefix: string, group: string) => () => {
    const { from, to } = prefixRange(prefix);
    checkRoom(document, startMove(from, to, group)(document), { bytesMax: 1 << 20, boundsSize: 0 });
  };
  expect(check("new/", "iad")).toThrow(/250001 key ranges, and the limit is 250000.*Nothing was changed/);
  expect(check(tenant(7), "fra")).not.toThrow();
});

test("after a failure at any step of saving, the files hold the old or the new configuration", async () => {
  const old = first(10, 0);
  const next = pack(placed(old.document, "tenant/", 1), old, 0);
  expect(next.contents!.has(old.ranges!.layers[0]!.name)).toBe(false);
  for (const [failing, found] of [old, old, old, old, next, next].entries()) {
    using data = folder();
    const disk = await runtime.openDisk(data.path);
    await new ConfigFile(disk, runtime.crc32).save({ ...old, self: 1 });
    let steps = 0;
    const step = <T>(run: () => Promise<T>) =>
      steps++ === failing ? Promise.reject(new Error("failed")) : run();
    const faulty: Pick<Disk, "list" | "replace" | "remove"> = {
      list: () => disk.list(),
      replace: (...args) => step(() => disk.replace(...args)),
      remove: (...args) => step(() => disk.remove(...args)),
    };
    const file = new ConfigFile(faulty as Disk, runtime.crc32);
    await expect(file.save({ ...next, self: 1 })).rejects.toThrow("failed");
    expect((await readSaved(disk, runtime.crc32))!.document).toEqual(found.document);
    await file.save({ ...next, self: 1 });
    expect((await disk.list()).sort()).toEqual(
      ["cluster", `cluster-${next.ranges!.layers[0]!.name}`].flatMap((name) => [name, `${name}.mirror`])
        .sort(),
    );
  }
});

test("saving deletes unused layers, but no other file with a similar name", async () => {
  using data = folder();
  const foreign = ["cluster-ca.pem", "cluster-old"];
  for (const file of [...foreign, "cluster-000000000009-0123abcd", "cluster-000000000009-4567cdef.tmp"]) {
    writeFileSync(join(data.path, file), "");
  }
  const stored = first(1, Infinity);
  await new ConfigFile(await runtime.openDisk(data.path), runtime.crc32).save({ ...stored, self: 1 });
  expect(readdirSync(data.path).sort()).toEqual(["cluster", ...foreign, "cluster.mirror"]);
});

test("a layer that a recovery loses before the document that names it is written again", async () => {
  await using node = await open({ http: false });
  const { kv } = node;
  const entriesOf = () =>
    new ConfigEntries({
      kv,
      closing: new AbortController().signal,
      inlineBytes: 0,
      adopted: () => null,
    });
  const put = kv.put.bind(kv);
  using _ = spyOn(kv, "put").mockImplementation(async (key, ...rest) => {
    if (key === documentKey) expect((await kv.deleteRange({ prefix: "ranges/" })).deleted).toBe(1);
    return await put(key, ...rest);
  });
  const document = initialDocument(withTenants(20), {});
  await entriesOf().write({ ...document, version: 1 }, { document, version: null }, {});
  await until("the layer is back", async () => (await kv.count({ prefix: "ranges/" })).count === 1);
  expect((await entriesOf().load((await kv.get(documentKey))!, {}))!.document.groups).toEqual(
    document.groups,
  );
});

test("format 2 opens, but not with a damaged or missing layer", async () => {
  using data = folder();
  cpSync(join(import.meta.dir, "../../data/cluster_2"), data.path, { recursive: true });
  const read = async () => await readSaved(await runtime.openDisk(data.path), runtime.crc32);
  const { document, ranges } = (await read())!;
  expect([ranges!.layers.length, ranges!.recent.length > 0]).toEqual([2, true]);
  expect(document.groups[1]!.keys).toEqual(
    [...Array.from({ length: 19 }, (_, at) => tenant(at + 1)), "é/", "😀/"].map(prefixRange),
  );
  const file = `cluster-${ranges!.layers[1]!.name}`;
  for (
    const spoil of [() => writeFileSync(join(data.path, file), "[]"), () => rmSync(join(data.path, file))]
  ) {
    spoil();
    await expect(read()).rejects.toThrow(`"${file}" file, which holds the cluster configuration, is damaged`);
  }
});

slow.test("ranges leave the document, and survive restarts, a lost disk and a repair", async () => {
  // Their layer has two parts.
  await using cluster = await Cluster.start(withTenants(3_500), {
    durability: "sync",
    serviceLimits: { inlineRangeBytes: 100 },
  });
  await cluster.ready();
  const store = () => cluster.at("fra").cluster!;
  const stored = async () => (await store().get("cluster"))!.json<{ format: number }>();
  const owned = (node: string) => cluster.control(node).config().groups.map(({ keys }) => keys);
  await cluster.node("fra").kv.put("a/key", "kept");
  await move(cluster, "iad", "a/");
  const inline = (await readSaved(await runtime.openDisk(cluster.directory("fra")), runtime.crc32))!.document;
  expect(inline.format).toBe(1);

  for (const prefix of ["b/", "c/", "d/", "e/"]) await move(cluster, "iad", prefix);
  expect(await stored()).toMatchObject({ format: 2, groups: [{ keys: [] }, { keys: [] }] });
  const wanted = owned("fra");
  expect(wanted[1]).toHaveLength(3_505);

  await cluster.restart(["fra", "iad"]);
  await cluster.ready();
  expect([owned("fra"), owned("iad")]).toEqual([wanted, wanted]);

  // As after a recovery from a copy that had missed the migration, with only `iad` ahead of it.
  await cluster.restart(["fra"], (directory) => {
    for (const file of readdirSync(directory).filter((one) => one.startsWith("cluster"))) {
      rmSync(join(directory, file));
    }
  });
  await until("fra has fetched the ranges", () => owned("fra")[1]!.length === 3_505);
  await store().put("cluster", { json: inline });
  await store().deleteRange({ prefix: "ranges/" });
  await cluster.restart(["fra"], (directory) => {
    for (const file of ["cluster", "cluster.mirror"]) rmSync(join(directory, file), { force: true });
  });
  await cluster.ready();
  expect((await cluster.node("fra").admin.repair()).repaired).toContainEqual(
    expect.stringContaining("had gone back"),
  );
  await until(
    "both have the repaired version",
    () => cluster.names.every((one) => owned(one)[1]!.length === 3_505),
  );
  await move(cluster, "fra", "a/");
  expect((await cluster.node("iad").kv.get("a/key"))!.text()).toBe("kept");

  const { ranges } = (await readSaved(await runtime.openDisk(cluster.directory("fra")), runtime.crc32))!;
  const { entries } = await store().scan({ prefix: "ranges/", keysOnly: true });
  expect([...new Set(entries.map(({ key }) => key.split("/")[1]))]).toEqual(
    ranges!.layers.map(({ name }) => name),
  );
});

test(
  "a layer that a crashed node has left changes nothing, and is deleted later",
  reaching([written], async () => {
    await using cluster = await Cluster.start(withTenants(1), {
      durability: "sync",
      hasPageCache: true,
      serviceLimits: { inlineRangeBytes: 0 },
    });
    await cluster.settled();
    const paused = cluster.pauseAt(written);
    void cluster.node("iad").admin.moveKeys("iad", { prefix: "lost/" }).catch(() => {});
    cluster.cutPower((await paused).node);
    await cluster.open("iad");
    await cluster.settled();
    const layers = async () => (await cluster.at("fra").cluster!.scan({ prefix: "ranges/" })).entries;
    const [orphan] = await layers();
    await move(cluster, "iad", "a/");
    expect(cluster.control("iad").config().groups[1]!.keys).toContainEqual(prefixRange("a/"));
    await until("it is deleted", async () => (await layers()).every(({ key }) => key !== orphan!.key));
  }),
);
