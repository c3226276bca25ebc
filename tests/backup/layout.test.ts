/** A restore recreates the cluster: regions, global data, groups, key ranges, the groups of logs, and credentials. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { cp, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { BlockWriter } from "../../edge/backups/file/blocks.ts";
import { joinedFile, joinParts } from "../../edge/backups/restore/parts.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { type ClusterInput, parseCluster } from "../../edge/cluster/regions/input.ts";
import { dataGrants } from "../../edge/security/credentials/record.ts";
import { opHandOver } from "../../services/machines/kv/moves.ts";
import { nodesIn } from "../edge/cluster/regional.ts";
import { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import type { Ended } from "../harness/program.ts";
import { settled } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";
import { stallMovesAt } from "../harness/stalled_moves.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

const root = "root-token-of-the-tests";
const secret = "ONLY-IN-SINGAPORE";
const three = { fra: 1, iad: 1, sin: 1 };
const regions = { regions: [{ name: "fra" }, { name: "iad" }, { name: "sin" }] };
const restoredCredentials =
  "restored 2 credentials: app, ci; revoke again any that was revoked after the backup";

let directory: string;
let appToken: string;
let saved: unknown;

/** Every restore is preceded by its dry run, which must report the same layout and end in the same way. */
async function run(cluster: Cluster, command: string, input?: Uint8Array): Promise<Ended> {
  const options = { cwd: directory, env: { CARILLON_TOKEN: root }, ...input && { input } };
  const once = (...more: string[]): Promise<Ended> =>
    cluster.carillon(1, [...command.split(" "), ...more], options);
  if (!command.startsWith("backup restore") || command.includes("--dry-run")) return await once();
  const [dry, real] = [await once("--dry-run"), await once()];
  const layoutIn = ({ code, stderr }: Ended): unknown => {
    const lines = stderr.replace(/layout: would (make (?=\d))?|layout: made /g, "layout: ").match(
      /^(layout:| {2}(?!try)).*/gm,
    ) ?? [];
    // Concurrent moves end in any order, and only the first are listed.
    // Only a real run can fail after some writes, which has exit code 6.
    return { code: code === 6 ? 1 : code, lines: lines.length > 100 ? lines.at(-1) : lines.sort() };
  };
  expect(layoutIn(dry)).toEqual(layoutIn(real));
  return real;
}

async function must(cluster: Cluster, command: string): Promise<string[]> {
  const { code, stderr } = await run(cluster, command);
  expect([command, code, stderr]).toEqual([command, 0, stderr]);
  return stderr.trimEnd().split("\n");
}

/** `prefix` gives the nodes other names. */
async function start(
  counts: Record<string, number>,
  input: Omit<ClusterInput, "nodes"> = {},
  prefix = "",
): Promise<Cluster> {
  const nodes = nodesIn(counts).map(({ name, region }) => ({ name: prefix + name, region }));
  const cluster = await Cluster.start(withMeta(parseCluster({ nodes, ...input })), {
    durability: "sync",
    options: () => ({ token: root }),
  });
  await Promise.all(cluster.names.map((name) => settled(cluster, name)));
  return cluster;
}

/** Everything that a restore promises, without the names of nodes. */
async function stateOf(cluster: Cluster): Promise<unknown> {
  const [{ kv, logs }, { admin }] = [cluster.at(1), cluster.node(1)];
  const config = await admin.config();
  const where = (names: readonly string[]): string[] =>
    names.map((name) => config.nodes.find((node) => node.name === name)!.region).sort();
  return {
    groups: Object.fromEntries(config.groups.map(({ name, keys, acceptors, learners }) => [
      name,
      { keys, acceptors: where(acceptors), learners: where(learners) },
    ])),
    policies: Object.fromEntries(config.regions!.map(({ name, policy }) => [name, policy])),
    global: config.global?.keys,
    keys: (await Array.fromAsync(kv.list())).map((entry) => [entry.key, entry.text()]),
    logs: (await logs()).map(({ name, group, next }) => [name, group, next]),
    credentials: (await admin.credentials()).credentials,
  };
}

/** The nodes that have the secret in any file. */
function holders(cluster: Cluster): string[] {
  const found: string[] = [];
  for (const name of cluster.names) {
    const files = readdirSync(cluster.directory(name), { recursive: true, withFileTypes: true });
    const paths = files.filter((file) => file.isFile()).map((file) => join(file.parentPath, file.name));
    if (paths.some((path) => readFileSync(path).includes(secret))) found.push(name);
  }
  return found;
}

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "carillon-layout-"));
  await using source = await start(three, regions);
  await must(source, "keys move sin --prefix tenant/42/");
  await must(source, "regions set iad --survive region");
  await must(source, "regions set fra --local-reads home");
  await must(source, "global add flags/");
  await must(source, "groups add pair --acceptors iad-1,sin-1 --learners iad-1,sin-1");
  await must(source, "keys move pair --from p --before q5");
  const [{ kv, log }, { admin }] = [source.at(1), source.node(1)];
  for (const key of ["flags/dark", "fra/a", "iad/a", "pair", "tenant/4/a", "tenant/43/a"]) {
    await kv.put(key, key);
  }
  await kv.put("tenant/42/a", secret);
  await log("tenant/42/jobs").create({ consumers: ["worker"] });
  await log("tenant/42/jobs").append(secret);
  await log("audit").create({ group: "sin" });
  await log("audit").append(secret);
  appToken = (await admin.createToken("app", { grants: [...dataGrants] })).token!;
  await admin.createToken("ci", { grants: [...dataGrants], rate: 5 });
  saved = await stateOf(source);
  await must(source, "backup save all");
  const at = Date.now() + 100;
  const parts = { fra: ["fra", "global"], iad: ["iad", "pair"], sin: ["sin"] };
  await Promise.all(
    Object.entries(parts).map(async ([name, groups]) => {
      const chunks = await Array.fromAsync(source.node(`${name}-1`).admin.backup({ groups, at }));
      await writeFile(join(directory, name), Buffer.concat(chunks));
    }),
  );
});
afterAll(() => rm(directory, { recursive: true, force: true }));

slow.test("a cluster that starts from its first files is as before, and no value touches another region", async () => {
  await using target = await start(three, regions);
  const empty = await stateOf(target);
  const planned = await must(target, "backup restore all --dry-run");
  expect(await stateOf(target)).toEqual(empty);
  const said = await must(target, "backup restore all --layout exact");
  const changes = [
    "set region fra to --survive node --replicas home --local-reads home",
    "set region iad to --survive region --replicas home",
    'make the prefix "flags/" global',
    "add group pair on iad-1, sin-1",
    "move keys tenant/42/* to group sin",
    'move all keys from "p" before "q5" to group pair',
  ];
  expect(planned).toEqual(expect.arrayContaining(changes.map((change) => `layout: would ${change}`)));
  expect(said).toEqual([
    ...changes.map((change) => `layout: ${change}`),
    restoredCredentials,
    "restored 7 keys, and 2 records in 2 logs",
  ]);
  expect(await stateOf(target)).toEqual(saved);
  expect(holders(target)).toEqual(["sin-1"]);
  expect((await (await target.client(2, appToken)).kv.get("fra/a"))!.text()).toBe("fra/a");
  expect(await must(target, "backup restore all --existing keep --layout exact")).toEqual([
    "restored 0 keys, and 0 records in 2 logs; 9 keys and records already existed",
  ]);
});

slow.test("parts restore nodes of other names, which have no regions yet, and a missing part is named", async () => {
  await using target = await start(three, { groups: [{ name: "fra", keys: [{}] }] }, "new-");
  const refused = await run(target, "backup restore fra iad");
  expect([refused.code, refused.stderr.split("\n")[0]]).toEqual([
    4,
    '✗ Cannot restore this backup without --partial: it lacks group sin; keys from "sin/" before "sin0" (sin); ' +
    'keys from "tenant/42/" before "tenant/420" (sin); logs audit (sin), tenant/42/jobs (sin); nothing was written',
  ]);
  await must(target, "backup restore sin iad fra --layout exact");
  expect(await stateOf(target)).toEqual(saved);
  expect(holders(target)).toEqual(["new-sin-1"]);
});

slow.test("without its region, data is named before it is written elsewhere, and --layout exact refuses", async () => {
  await using target = await start({ fra: 1, iad: 1 }, { regions: regions.regions.slice(0, 2) });
  const empty = await stateOf(target);
  const refused = await run(target, "backup restore all --layout exact");
  expect([refused.code, refused.stderr]).toEqual([4, expect.stringContaining("; nothing was written")]);
  expect(await stateOf(target)).toEqual(empty);
  expect(await must(target, "backup restore all")).toEqual([
    "layout: set region fra to --survive node --replicas home --local-reads home",
    'layout: make the prefix "flags/" global',
    // The one region of its group that is left.
    'layout: move all keys from "p" before "q5" to group iad',
    "This cluster's layout differs from the backup's:",
    "  region iad has --survive node --replicas home; it had --survive region --replicas home",
    "  region sin has no nodes; it had --survive node --replicas home",
    "  group pair is absent; it had acceptors in iad (1), sin (1) and replicas in iad, sin",
    '  all keys from "p" before "q5": in group iad, formerly in group pair',
    "This layout stores data in regions where it was not:",
    "  keys sin/*, keys tenant/42/*: in fra (group fra), formerly only in sin",
    "  logs audit, tenant/42/jobs: in fra (group fra), formerly only in sin",
    restoredCredentials,
    "restored 7 keys, and 2 records in 2 logs",
  ]);
  expect((await target.node(1).kv.get("tenant/42/a"))!.text()).toBe(secret);
  expect((await target.node(1).log("audit").info()).next).toBe(1);
});

slow.test("a restore counts the changes that it does not list", async () => {
  const prefixes = Array.from({ length: 102 }, (_, at) => `t/${at}/`);
  const two = { fra: 1, sin: 1 };
  {
    await using source = await start(two, { regions: [{ name: "fra" }, { name: "sin", prefixes }] });
    await source.at(1).kv.put("t/1/name", "Ada");
    await must(source, "backup save many");
  }
  await using target = await start(two, { regions: [{ name: "fra" }, { name: "sin" }] });
  const lines = (await must(target, "backup restore many")).filter((line) => line.startsWith("layout: "));
  expect(lines).toHaveLength(101);
  // Besides the prefixes, `sin/` moves, since that region did not have it.
  expect(lines.at(-1)).toBe("layout: made 3 more changes");
});

slow.test("a pipe restores the layout too", async () => {
  await using target = await start(three, regions);
  expect((await run(target, "backup restore -", readFileSync(join(directory, "all")))).code).toBe(0);
  expect(await stateOf(target)).toEqual(saved);
  expect(holders(target)).toEqual(["sin-1"]);
});

slow.test("--prefix brings one tenant back into a cluster that is in use, and nothing else", async () => {
  await using target = await start(three, regions);
  const [{ kv, log }, { admin }] = [target.at(1), target.node(1)];
  await kv.put("tenant/43/a", "newer");
  await log("other").create();
  const before = await admin.config();
  expect(await must(target, "backup restore all --prefix tenant/42/")).toEqual([
    "layout: move keys tenant/42/* to group sin",
    "restored 1 key, and 1 record in 1 log",
  ]);
  expect(await stateOf(target)).toMatchObject({
    policies: Object.fromEntries(before.regions!.map(({ name, policy }) => [name, policy])),
    global: undefined,
    keys: [["tenant/42/a", secret], ["tenant/43/a", "newer"]],
    logs: [["other", "fra", 0], ["tenant/42/jobs", "sin", 1]],
    credentials: [],
  });
  expect(await log("tenant/42/jobs").consumers()).toMatchObject([{ name: "worker", waiting: 1 }]);
  expect(holders(target)).toEqual(["sin-1"]);
  const again = await run(target, "backup restore all --prefix tenant/42/");
  expect([again.code, again.stderr]).toEqual([
    4,
    expect.stringContaining("try: carillon backup restore all --prefix tenant/42/ --existing keep"),
  ]);
});

slow.test("a prefix that the backup lacks is refused, and changes no layout", async () => {
  await using target = await start(three, regions);
  const before = await stateOf(target);
  for (const [prefix, hint] of [["tenant/42/b", ""], ["tenant/42/*", ' (a prefix takes no "*")']]) {
    expect(await run(target, `backup restore all --prefix ${prefix}`)).toMatchObject({
      code: 2,
      stderr: expect.stringContaining(`no key or log with it${hint}; nothing was written`),
    });
  }
  expect(await run(target, "backup restore all --prefix tenant/4 --existing replace")).toMatchObject({
    code: 2,
    stderr: expect.stringContaining("To include them all, add --insist"),
  });
  expect(await stateOf(target)).toEqual(before);
  expect(await must(target, "backup restore all --prefix tenant/42/a")).toContain(
    "restored 1 key, and 0 records in 0 logs",
  );
  await must(target, "backup restore all --prefix tenant/4 --existing replace --layout keep --insist");
  expect(await target.node(1).kv.get("tenant/43/a")).not.toBeNull();
});

slow.test("a prefix that ends inside a name takes no neighbour out of its region", async () => {
  await using cluster = await start(three, regions);
  expect(await run(cluster, "keys move sin --prefix tenant/4")).toMatchObject({
    code: 2,
    stderr: expect.stringContaining("--from and --before"),
  });
  await must(cluster, "keys move fra --prefix tenant/4");
  await must(cluster, "keys move sin --from tenant/4 --before tenant/5");
});

test("the suggested restore goes to the cluster that --url has named", async () => {
  await using target = await start(three, regions);
  await target.at(1).kv.put("fra/new", "1");
  const command = `backup restore all --url ${target.url(2)}`;
  expect((await run(target, command)).stderr).toContain(
    `try: carillon ${command} --layout restore --credentials add --existing keep`,
  );
});

slow.test.each(["", " --existing keep"])(
  "after an early write, restore%s prints a command that brings all back",
  async (flags) => {
    await using target = await start(three, regions);
    await target.at(1).kv.put("tenant/42/early", "1");
    const { stderr } = await run(target, `backup restore all${flags}`);
    expect(holders(target)).toEqual([]);
    expect(await must(target, /try: carillon (.*?) {3}/.exec(stderr)![1]!)).toContain(restoredCredentials);
    await target.at(1).kv.delete("tenant/42/early");
    expect(await stateOf(target)).toEqual(saved);
    expect(holders(target)).toEqual(["sin-1"]);
  },
);

slow.test("the cluster that made the backup keeps a later move", async () => {
  await using cluster = await start(three, regions);
  await cluster.at(1).kv.put("tenant/42/a", "1");
  await must(cluster, "backup save own");
  await must(cluster, "keys move sin --prefix tenant/42/");
  expect((await must(cluster, "backup restore own --existing replace"))[0]).toContain(
    "so it keeps its layout",
  );
  // The history of the moved key shows that the cluster is older than the backup, until it is erased.
  expect((await run(cluster, "backup restore own")).stderr).not.toContain("--layout");
  await cluster.node(1).kv.purge({ prefix: "tenant/42/" });
  expect((await run(cluster, "backup restore own")).stderr).toContain("--layout restore --dry-run");
  await must(cluster, "backup restore own --existing replace");
});

slow.test("joined parts restore a closed cluster from a pipe, which opens only after the repetition", async () => {
  await using target = await start(three, regions);
  await must(target, "backup close monday");
  const parts = Object.keys(three).map((name) => ({
    name,
    async *open() {
      yield readFileSync(join(directory, name));
    },
  }));
  const blocks = await Array.fromAsync(joinedFile(await joinParts(parts), "monday"));
  const restore = (count: number): Promise<Ended> =>
    run(target, "backup restore - --layout exact", Buffer.concat(blocks.slice(0, count)));
  for (let count = 1; count < blocks.length; count++) {
    expect((await restore(count)).stderr).toContain("its end is missing");
    expect((await target.node(1).admin.config()).restoring).toEqual({ backup: "monday" });
  }
  expect((await restore(blocks.length)).stderr).toContain(`${restoredCredentials}\nopened the cluster`);
  expect(await stateOf(target)).toEqual(saved);
  expect(holders(target)).toEqual(["sin-1"]);
});

slow.test("a restore waits for a move that an earlier attempt has begun", async () => {
  await using target = await start(three, regions);
  using stall = stallMovesAt(opHandOver);
  await target.node(1).admin.moveKeys("sin", { from: "tenant/42/", to: "tenant/420" });
  await stall.reached();
  await Promise.all([
    must(target, "backup restore all --prefix tenant/42/"),
    target.sleep(1_000).then(stall.end),
  ]);
  expect(holders(target)).toEqual(["sin-1"]);
});

slow.test("a cluster that is in use changes its layout and credentials only on request", async () => {
  await using target = await start(three, regions);
  const [{ kv, log }, { admin }] = [target.at(1), target.node(1)];
  await kv.put("tenant/42/new", "1");
  await log("audit").create({ group: "fra" });
  const own = (await admin.createToken("app", { grants: [...dataGrants] })).token!;
  const before = await stateOf(target);
  expect((await run(target, "backup restore all --existing keep")).code).toBe(4);
  const planned = await run(target, "backup restore all --existing keep --layout keep --dry-run");
  expect(planned.stderr).toMatch(/stores data in regions where it was not:\n.*tenant\/42/s);
  expect(await stateOf(target)).toEqual(before);

  expect((await must(target, "backup restore all --existing keep --layout restore")).slice(-3)).toEqual([
    "! Credential app not restored: the cluster has another of this name; --credentials replace overwrites it",
    "! Credential ci not restored: the cluster is in use, and may have revoked it; --credentials add restores it",
    "restored 7 keys, and 2 records in 2 logs",
  ]);
  expect(holders(target)).toEqual(["sin-1"]);
  const name = async (token: string): Promise<string> =>
    (await (await target.client(1, token)).admin.whoami()).name;
  expect(await must(target, "backup restore all --existing keep --credentials add")).toContain(
    "restored 1 credential: ci; revoke again any that was revoked after the backup",
  );
  expect([await name(own), (await failure(name(appToken))).code]).toEqual(["app", "unauthenticated"]);
  await must(target, "backup restore all --existing keep --credentials replace");
  await kv.delete("tenant/42/new");
  expect(await stateOf(target)).toEqual(saved);
});

test("a cluster that has lost its data does not get back a credential that it has revoked", async () => {
  await using target = await start(three, regions);
  const { admin } = target.node(1);
  await admin.createToken("app", { grants: [...dataGrants] });
  await admin.revokeCredential("app");
  expect(await must(target, "backup restore all --layout keep")).toContain(
    "! Credentials app, ci not restored: the cluster is in use, and may have revoked it; --credentials add restores it",
  );
  expect((await failure((await target.client(1, appToken)).admin.whoami())).code).toBe("unauthenticated");
});

test("a group is restored while another region is down", async () => {
  await using target = await start(three, regions);
  await target.at(1).log("iad/jobs").create();
  await target.at(1).log("iad/jobs").append("a job");
  target.kill("iad-1");
  await must(target, "backup restore all --group sin --existing keep");
  expect((await target.node(1).log("audit").info()).next).toBe(1);
});

test("a pipe says that existing logs stay where they are", async () => {
  await using target = await start(three, regions);
  await target.at(1).log("audit").create({ group: "fra" });
  const command = "backup restore - --existing keep --layout exact --credentials add";
  const { code, stderr } = await run(target, command, readFileSync(join(directory, "all")));
  expect([code, stderr]).toEqual([4, expect.stringContaining("logs that exist already")]);
  expect(holders(target)).toEqual([]);
});

test("--prefix within etcd's keys leaves the revision of the others alone", async () => {
  await using cluster = await start({ fra: 1 });
  const { kv } = cluster.at(1);
  await kv.put("etcd/keys/app/a", "1");
  await kv.put("etcd/counter", "live");
  await must(cluster, "backup save etcd");
  await kv.delete("etcd/keys/app/a");
  await must(cluster, "backup restore etcd --prefix etcd/keys/app/");
  expect((await Array.fromAsync(kv.list())).map((entry) => entry.text())).toEqual(["live", "1"]);
});

slow.test("the stored parts of 0.2.0 restore the same cluster", async () => {
  await using target = await start(three, regions);
  await cp(join(import.meta.dir, "../data/backup-parts"), join(directory, "stored"), { recursive: true });
  await must(target, "backup restore stored/fra stored/iad stored/sin --layout exact");
  const credentials = [{ name: "app" }, { name: "ci", rate: 5 }];
  expect(await stateOf(target)).toMatchObject({ ...saved as object, credentials });
});

test("a backup of an earlier release is restored with a note", async () => {
  await using target = await start({ fra: 1 });
  const writer = new BlockWriter();
  const counts = { keys: 0, logs: 1, bytes: 0 };
  const head = writer.block("head", [{ position: "0".repeat(20), at: "then", groups: ["main"], ...counts }]);
  await writeFile(
    join(directory, "old"),
    Buffer.concat([
      head,
      writer.block("log", [{ name: "a", group: "main", first: 0, next: 0 }]),
      writer.block("end", [{ ...counts, records: 0 }]),
    ]),
  );
  expect(await must(target, "backup restore old")).toEqual([
    expect.stringContaining("the backup is from an earlier release, and has no layout"),
    "restored 0 keys, and 0 records in 1 log",
  ]);
  expect((await run(target, "backup restore old --layout exact")).code).toBe(4);
});
