/** `backup restore` after a loss: which backup it takes, where the data goes, and what has moved since. */
import { afterAll, expect, test } from "bun:test";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CarillonError } from "../../core/errors.ts";
import { Directory } from "../../edge/backups/destinations/directory.ts";
import { BlockWriter } from "../../edge/backups/file/blocks.ts";
import { readBackup } from "../../edge/backups/file/content.ts";
import { formatName, type NewPart, storePart } from "../../edge/backups/stored/layout.ts";
import { newFolder } from "../edge/cli/deploy/kit.ts";
import type { Cluster } from "../harness/cluster.ts";
import type { Ended } from "../harness/program.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { replace } from "../harness/simulation/time.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();
const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

function run(cluster: Cluster, command: string): Promise<Ended> {
  return cluster.carillon("eu1", command.split(" "), { cwd: root });
}

async function ends(cluster: Cluster, command: string, code = 0, text = ""): Promise<void> {
  const ended = await run(cluster, command);
  expect([ended.code, ended.stderr]).toEqual([code, expect.stringContaining(text)]);
}

/** Stores a part for each group. As with 0.2.0, the manifests do not list the groups. */
async function store(
  cluster: Cluster,
  folder: string,
  series = "5f3a9c1e",
  more: Partial<NewPart> = {},
): Promise<string> {
  const { admin } = cluster.node("eu1");
  const config = await admin.config();
  const parts = config.groups.map(({ name }) => name);
  const at = Date.now() + 1_000;
  const backup = formatName({ atMs: at, series });
  const about = { backup, cluster: config.cluster, parts, writer: "w", partial: false, recipients: [] };
  const destination = new Directory(join(root, folder));
  await Promise.all(
    parts.map((part) =>
      storePart(destination, { ...about, ...more, part }, admin.backup({ groups: [part], at }))
    ),
  );
  return backup;
}

async function giveUp(cluster: Cluster, flags = ""): Promise<void> {
  cluster.kill("us1");
  await cluster.sleep(5_000);
  await ends(cluster, `recover --lose us1 --give-up us${flags}`);
}

async function keysOf(cluster: Cluster): Promise<unknown[]> {
  return (await cluster.node("eu1").kv.scan({})).entries.map(({ key }) => key);
}

slow.test("a lost group gets its data from before the loss, and in another region only on request", async () => {
  await using cluster = await startRegional({ durability: "sync" });
  await cluster.node("eu1").kv.put("us/a", "1");
  const before = await store(cluster, "lost");
  await giveUp(cluster);
  const after = await store(cluster, "lost");
  const restore = "backup restore lost --group us --existing keep";
  await ends(cluster, `${restore} --layout keep --backup ${after}`, 3, "has none of its keys or logs");
  await ends(cluster, `backup restore lost --backup ${before}`, 4, "its data belongs in us");
  await ends(cluster, restore, 4, "it is stored in eu, and its data belongs in us");
  expect(await keysOf(cluster)).toEqual([]);
  rmSync(join(root, "lost", before, "ap"), { recursive: true });
  await ends(
    cluster,
    `${restore} --layout keep`,
    0,
    `backup ${before}; skipped 1 newer backup, made after the loss`,
  );
  expect(await keysOf(cluster)).toEqual(["us/a"]);
  expect((await cluster.node("eu1").admin.config()).lostGroups).toMatchObject([{ isRestored: true }]);
});

slow.test("the restore of a file that was saved after a give-up names the group whose data it lacks", async () => {
  await using cluster = await startRegional({ durability: "sync" });
  await cluster.node("eu1").kv.put("eu/a", "1");
  await giveUp(cluster);
  await ends(cluster, "backup save after.carillon");
  await ends(
    cluster,
    "backup restore after.carillon --existing keep",
    0,
    "Group us was given up before this backup",
  );
});

slow.test.each(["open", "closed"])(
  "a group that is %s gets what has moved to it, and not what has left",
  async (state) => {
    await using cluster = await startRegional({ durability: "sync" });
    const node = cluster.node("eu1");
    for (const name of ["ap/came/a", "us/left/a", "us/stayed"]) {
      await node.kv.put(name, "1");
      await node.log(name).create({ consumers: ["worker"] });
      await node.log(name).append("saved");
    }
    const name = await store(cluster, state);
    await ends(cluster, "keys move us --prefix ap/came/");
    await ends(cluster, "keys move eu --prefix us/left/");
    await node.kv.delete("us/left/a");
    await node.log("us/left/a").consumer("worker").seek(1);
    await giveUp(cluster, state === "closed" ? ` --restoring ${name}` : "");
    const flags = "--group us --existing replace --layout keep";
    await ends(cluster, `backup restore ${state}/${name}/us/w.carillon ${flags}`, 4, "without --partial");
    await ends(cluster, `backup restore ${state} ${flags}`, 0, "restored 2 keys, and 2 records in 2 logs");
    expect(await keysOf(cluster)).toEqual(["ap/came/a", "us/stayed"]);
    expect(await node.logs()).toMatchObject(["us", "eu", "us"].map((group) => ({ group, next: 1 })));
    expect(await node.log("us/left/a").consumers()).toMatchObject([{ waiting: 0 }]);
    expect((await node.admin.config()).restoring).toBeUndefined();
  },
);

test("a damaged backup is not listed as complete, and its restore names the one before", async () => {
  await using cluster = await startRegional({ regions: { eu: 1 } });
  const names: string[] = [];
  for (const value of "12345") {
    await cluster.node("eu1").kv.put("a", value);
    names.push(await store(cluster, "damaged"));
  }
  const [part] = readdirSync(join(root, "damaged", names[0]!));
  const file = (index: number): string => join(root, "damaged", names[index]!, part!, "w.carillon");
  writeFileSync(file(2), readFileSync(file(0)));
  rmSync(file(3));
  writeFileSync(file(4), readFileSync(file(4)).subarray(0, -1));
  expect((await run(cluster, "backup ls damaged")).stdout.match(/\w+$/gm)!.slice(-2)).toEqual([
    "damaged",
    "damaged",
  ]);
  await ends(cluster, "backup restore damaged --existing replace", 1, `pass --backup ${names[2]}`);
  await ends(cluster, `backup inspect damaged --backup ${names[2]}`, 1, `pass --backup ${names[1]}`);
  expect((await cluster.node("eu1").kv.get("a"))!.text()).toBe("5");
});

test("an empty backup is refused, and one without credentials gives a warning", async () => {
  await using cluster = await startRegional({ regions: { eu: 1 } });
  await ends(cluster, "backup save empty");
  await ends(cluster, "backup restore empty --layout exact", 3, "it has no key or log");
  await cluster.node("eu1").kv.put("a", "1");
  const writer = new BlockWriter();
  const blocks = await Array.fromAsync(
    readBackup(cluster.node("eu1").admin.backup(), "it"),
    ({ kind, content }) => {
      Reflect.deleteProperty(content, "credentials");
      return writer.block(kind, [content].flat());
    },
  );
  writeFileSync(join(root, "bare"), Buffer.concat(blocks));
  await ends(cluster, "backup inspect bare", 0, "has no credentials");
  await ends(cluster, "backup restore bare --existing keep", 0, "has no credentials");
});

slow.test("a closed group stays closed after a backup without its data, and needs only its own part intact", async () => {
  await using cluster = await startRegional({ durability: "sync" });
  for (const key of ["eu/a", "us/a"]) await cluster.node("eu1").kv.put(key, "1");
  const before = await store(cluster, "successor");
  await giveUp(cluster);
  await store(cluster, "successor");
  await ends(cluster, `backup close ${before} --group us`);
  const restore = "backup restore successor --existing keep --layout keep";
  await ends(cluster, restore, 0, "Group us stays closed");
  await expect(cluster.node("eu1").kv.get("us/a")).rejects.toThrow("is closed");

  const other = join(root, "successor", before, "ap", "w.carillon");
  writeFileSync(other, readFileSync(other).fill(0, 40, 50));
  await ends(cluster, `${restore} --group us`, 0, "opened group us");
  expect(await keysOf(cluster)).toEqual(["eu/a", "us/a"]);
});

slow.test("a group is restored although the file of another region cannot be read", async () => {
  await using cluster = await startRegional({ durability: "sync" });
  await cluster.node("eu1").kv.put("us/a", "1");
  await store(cluster, "denied");
  await giveUp(cluster);
  const { read } = Directory.prototype;
  let denied = "us";
  const undo = replace(Directory.prototype, {
    read(this: Directory, file: string) {
      if (file.endsWith(`/${denied}/w.carillon`)) throw new CarillonError("config", "Cannot read: denied");
      return read.call(this, file);
    },
  });
  try {
    const restore = "backup restore denied --group us --existing keep --layout keep";
    await ends(cluster, restore, 2, "Cannot read: denied");
    denied = "ap";
    await ends(cluster, restore, 0, "restored 1 key");
  } finally {
    undo();
  }
});

test("after a second loss, the backup that the settings still name is not taken unasked", async () => {
  let [first, latest] = ["", ""];
  {
    await using lost = await startRegional({ regions: { eu: 1 } });
    await lost.node("eu1").kv.put("a", "1");
    first = await store(lost, "twice");
    await lost.node("eu1").kv.put("b", "1");
    latest = await store(lost, "twice", "0000000b", { restoredFrom: first });
  }
  await using cluster = await startRegional({ regions: { eu: 1 } });
  await ends(cluster, `backup close ${first}`);
  await ends(cluster, "backup restore twice", 2, `--backup ${latest}`);
  await ends(cluster, `backup restore twice --backup ${latest}`, 0, "opened the cluster");
  expect(await keysOf(cluster)).toEqual(["a", "b"]);
});

slow.test("closing a cluster that is in use does not make its data count as none", async () => {
  await using cluster = await startRegional();
  const { kv } = cluster.node("eu1");
  for (const key of ["eu/a", "eu/moved/a"]) await kv.put(key, "good");
  const name = await store(cluster, "used");
  await kv.put("eu/a", "bad");
  await ends(cluster, "keys move us --prefix eu/moved/");
  await ends(cluster, `backup close ${name}`);
  await ends(cluster, "backup restore used", 4, "it has data");
  await ends(cluster, "backup restore used --existing replace", 0, "so it keeps its layout");
  expect((await kv.get("eu/a"))!.text()).toBe("good");
});
