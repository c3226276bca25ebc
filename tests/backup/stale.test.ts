/** A group that has missed a move still stores the data. Neither a backup nor a restore may bring that back. */
import { expect, spyOn, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { BlockWriter } from "../../edge/backups/file/blocks.ts";
import { type BackupSource, joinParts } from "../../edge/backups/restore/parts.ts";
import { ClusterCheck } from "../../edge/cluster/check/check.ts";
import { dataGrants } from "../../edge/security/credentials/record.ts";
import { binaryBytes, binaryString } from "../../services/memory/bytes.ts";
import type { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

/** 0.2.0 saved it after `sin/t/` had moved to fra, and sin was recovered from a copy of before. */
const fixture = join(import.meta.dirname, "../data/backup-stale-keys.carillon");

/** Group us continues from a copy that has missed the move of `us/t/` and of a log to ap, without a repair. */
async function afterMissedMove(): Promise<Cluster> {
  const cluster = await startRegional({
    groups: (all) =>
      all.map((group) =>
        group.name === "us" ? { ...group, learners: ["us1", "eu1"], proposers: ["us1", "eu1"] } : group
      ),
    durability: "sync",
  });
  const run = async (node: string, command: string): Promise<void> =>
    expect(await cluster.carillon(node, command.split(" "))).toMatchObject({ code: 0 });
  const { kv, log } = cluster.at("ap1");
  for (const key of ["us/own", "us/t/changed", "us/t/deleted"]) await kv.put(key, "old");
  await log("jobs").create({ group: "us" });
  await log("jobs").append("old");
  await run("ap1", "keys move eu --prefix ap/unused/");
  await cluster.stop("eu1");
  await run("ap1", "keys move ap --prefix us/t/");
  await run("ap1", "log move ap jobs");
  await kv.put("us/t/changed", "new");
  await kv.delete("us/t/deleted");
  await log("jobs").append("new");
  cluster.kill("us1");
  await cluster.open("eu1");
  await cluster.sleep(5_000);
  using _ = spyOn(ClusterCheck.prototype, "afterRecovery").mockResolvedValue({
    unchecked: [],
    repaired: [],
  });
  await run("eu1", "recover --lose us1");
  return cluster;
}

slow.test("a backup has only what each group owns", async () => {
  await using cluster = await afterMissedMove();
  for (const node of ["ap1", "eu1"]) {
    const backup = await cluster.at(node).backup();
    const entries = (await Array.fromAsync(backup.entries())).flat().map((one) => `${one.key}=${one.text()}`);
    backup.close();
    expect([backup.keys, entries]).toEqual([2, ["us/t/changed=new", "us/own=old"]]);
    expect(await Array.fromAsync(backup.logs)).toMatchObject([{ name: "jobs", group: "ap", next: 2 }]);
  }
  const part = await cluster.at("eu1").backup({ groups: ["us"] });
  part.close();
  expect([await Array.fromAsync(part.logs), part.missing!.logs]).toEqual([[], [{
    name: "jobs",
    group: "ap",
  }]]);
});

slow.test("a restore fails if one of its groups fails the check", async () => {
  await using cluster = await afterMissedMove();
  const { code, stderr } = await cluster.carillon("ap1", [
    "backup",
    "restore",
    fixture,
    "--existing",
    "keep",
  ]);
  expect(stderr).toMatch(/is restored, but the cluster fails its check.*carillon recover --repair/s);
  expect(code).toBe(1);
  for (const only of [["--group", "eu"], ["--prefix", "sin/"]]) {
    expect(await cluster.carillon("ap1", ["backup", "restore", fixture, "--existing", "keep", ...only]))
      .toMatchObject({ code: 0, stderr: expect.stringContaining("carillon recover --repair") });
  }
});

test.each([[[]], [["--existing", "replace"]]])(
  "a restore takes the owner's keys from a backup of 0.2.0: %j",
  async (flags) => {
    await using cluster = await startRegional({ regions: { eu: 1 } });
    const { code, stderr } = await cluster.carillon(1, ["backup", "restore", fixture, ...flags]);
    expect([code, stderr]).toEqual([0, expect.stringContaining("The backup has 2 stale values")]);
    const { entries } = await cluster.at(1).kv.scan();
    expect(entries.map((one) => `${one.key}=${one.text()}`)).toEqual(["sin/k=x", "sin/t/changed=current"]);
  },
);

test("the time before a restore is compacted, and a token that may only write data restores with a warning", async () => {
  const root = "root-token-of-the-tests";
  await using cluster = await startRegional({ regions: { eu: 1 }, options: () => ({ token: root }) });
  const { kv, admin } = cluster.node(1);
  const at = new Date(Date.now()).toISOString();
  await cluster.sleep(1_000);
  const restore = (token: string) =>
    cluster.carillon(1, ["backup", "restore", fixture, "--existing", "keep"], {
      env: { CARILLON_TOKEN: token },
    });
  const { token } = await admin.createToken("data", {
    grants: [...dataGrants, { kind: "cluster", rights: ["observe"] }],
  });
  expect(await restore(token!)).toMatchObject({
    code: 0,
    stderr: expect.stringContaining("was not announced"),
  });
  expect(await kv.get("sin/k", { at })).toBeNull();
  expect(await restore(root)).toMatchObject({ code: 0 });
  expect((await failure(kv.get("sin/k", { at }))).code).toBe("compacted");
});

test("a restore from a pipe fails if the backup has a key twice", async () => {
  await using cluster = await startRegional({ regions: { eu: 1 } });
  const { code, stderr } = await cluster.carillon(1, ["backup", "restore", "-"], {
    input: readFileSync(fixture),
  });
  expect(stderr).toContain("it has keys twice");
  expect(code).not.toBe(0);
});

/** Each of the groups a, b and c owns the keys with its letter, and b also those with m. An entry is `key@version`. */
function fileOf(text: string): BackupSource {
  const [list, part] = text.split(": ").reverse();
  const entries = list!.split(" ").map((one) => {
    const [key, version = "1"] = one.split("@");
    return { key: binaryBytes(key!), version: version.padStart(20, "0"), type: "", bytes: binaryBytes(one) };
  });
  const groups = ["a", "bm", "c"].map((letters) => ({
    name: letters[0],
    keys: Array.from(letters, (from) => ({ from, to: `${from}~` })),
  }));
  const totals = { keys: entries.length, logs: 0, records: 0, bytes: list!.replaceAll(" ", "").length };
  return {
    name: text,
    async *open() {
      const writer = new BlockWriter(false);
      const own = part && { part: { groups: [...part], arriving: [], deletedLogs: [] } };
      yield writer.block("head", [{
        ...totals,
        position: "",
        groups: ["a", "b", "c"],
        layout: { groups },
        ...own,
      }]);
      yield writer.block("keys", entries);
      yield writer.block("end", [totals]);
    },
  };
}

test.each([
  ["the stale group comes first", ["m2 m1 a1 m1@2 m3 c1"], "a1 m1@2 m3 c1"],
  ["the stale group comes last", ["a1 m3 m1@2 c1 m1 m2"], "a1 m3 m1@2 c1"],
  ["the owner's copy is older", ["m1 c1 m1@2 m2"], "m1 c1 m2"],
  ["only the versions tell", ["m2 m1 m1@2 m3"], "m2 m1@2 m3"],
  ["the owner's other keys tell", ["b1 m1 m1 m2"], "b1 m1"],
  ["two groups are stale", ["m1 m1@2 m2 m1@3"], "m1@2 m2"],
  ["they are in two parts", ["ac: m1 m2 c1", "b: m3 m1@2"], "c1 m3 m1@2"],
  ["keys have moved just after the position", ["m1 a1 b1 c1"], "m1 a1 b1 c1"],
])("the valid entries are found if %s", async (_, files, valid) => {
  const { head, sections } = await joinParts(files.map(fileOf));
  const entries = (await Array.fromAsync(sections())).flatMap(({ kind, content }) =>
    kind === "keys" ? content : []
  );
  expect([entries.map(({ bytes }) => binaryString(bytes)).join(" "), head.keys]).toEqual([
    valid,
    valid.split(" ").length,
  ]);
});

slow.test("the restore of a group names a log that may have moved there, and restores it once it is there", async () => {
  await using cluster = await startRegional({ durability: "sync" });
  const run = (command: string) => cluster.carillon("eu1", command.split(" "));
  const log = cluster.at("eu1").log("came");
  await log.create({ group: "eu" });
  await log.append("saved");
  const file = `${cluster.directory("eu1")}.carillon`;
  await run(`backup save ${file}`);
  await run("log move us came");
  cluster.kill("us1");
  await cluster.sleep(5_000);
  expect(await run("recover --lose us1 --give-up us")).toMatchObject({ code: 0 });

  const restore = `backup restore ${file} --group us --existing keep --layout keep`;
  const [, advice] = /Skipping 1 log .*try: carillon (.*)/.exec((await run(restore)).stderr)!;
  expect([await run(advice!), await run(restore)]).toMatchObject([{ code: 0 }, { code: 0 }]);
  expect((await log.read({ from: 0 })).records.map((record) => record.text())).toEqual(["saved"]);
  expect(await log.info()).toMatchObject({ group: "us" });
});
