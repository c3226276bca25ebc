/**
 * Writes the archive of a release, with its own executable and library:
 *
 *   npm run archive -- DIST RELEASE
 *
 * DIST is the folder that `npm run build` makes at the release's commit. The nodes listen on ports 5884 to 5889 and 6884
 * to 6886. First add the release's new commands to `writeEra`. Then copy the newest test of this folder for it.
 */
import { Database } from "bun:sqlite";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { packed, sumOf } from "../../edge/protocols/facades/deno/kit.ts";
import { until } from "../../harness/until.ts";
import { account, expectUsers, library, partitions, resumeMirror, vote } from "./applications.ts";
import { type Client, Cluster } from "./cluster.ts";
import { base64, call, etcd, type Json, keyed, rootToken, settled } from "./http.ts";
import { contents, eras, everything, sites } from "./newest.ts";

const [dist, release] = process.argv.slice(2);
if (release === undefined) throw new Error("Usage: npm run archive -- DIST RELEASE");
const executable = resolve(dist!, "carillon");
for (const entry of ["mirror", "sqlite", "state-machine"]) {
  Object.assign(library, await import(resolve(dist!, `package/${entry}.js`)));
}
const { open } = await import(resolve(dist!, "package/client.js"));
const folder = mkdtempSync(join(tmpdir(), "carillon-archive-"));
const yearMs = 365 * 86_400_000;
const expected: Json = { sites: {}, requests: [], leases: [], tokens: [], banks: {}, mirror: { loads: 0 } };

try {
  await writeWorld();
  await writeFiled();
  await writeRestored();
  writeFileSync(join(folder, "expected.json"), JSON.stringify({ ...expected, at: Date.now() }));
  const file = join(import.meta.dir, `../../data/archives/${release}.tar.xz`);
  const flags = "--owner 0 --group 0 --numeric-owner --exclude reserve --exclude lock-*";
  await Bun.$`tar -c ${flags.split(" ")} . | xz -9 > ${file}`.cwd(folder);
} finally {
  rmSync(folder, { recursive: true, force: true });
}

function connect({ url }: Cluster): Promise<Client> {
  return open(url, { token: rootToken });
}

/** Records what the site holds, and kills its nodes. */
async function finish(cluster: Cluster, name: keyof typeof sites): Promise<void> {
  await settled(cluster.url);
  // Every node has then received every command.
  for (const url of cluster.urls) expected.sites[name] = await everything(url);
  await cluster.kill();
}

async function writeWorld(): Promise<void> {
  await using cluster = new Cluster(folder, sites.world, executable);
  await cluster.bootstrap('[regions.fra]\nsurvive = "region"\n[regions.iad]\n[regions.sin]\n');
  for (const era of eras) {
    await cluster.start();
    await writeEra(cluster, era);
    // A node that stops cleanly writes checkpoints.
    if (era === 1) await cluster.stop();
  }
  await cluster.run("backup save @/whole.carillon");
  expected.backup = await contents(cluster.url);
  await finish(cluster, "world");
}

async function writeEra(cluster: Cluster, era: number): Promise<void> {
  await using client = await connect(cluster);
  // This comes first, because the nodes write checkpoints before they remove a group.
  await client.admin.addGroup(`brief${era}`, { acceptors: ["fra-1"] });
  await settled(cluster.url, (await client.admin.removeGroup(`brief${era}`)).version);
  await writeKeys(cluster, client, era);
  await writeLogs(client, era);
  await writeJobs(client, era);
  await writeAsEtcd(cluster.url, era);
  await call(cluster.url, "POST /v1/deno/app/atomic_write", sumOf(packed("hits"), era));
  await administer(cluster, client, era);
  await writeApplications(client, era);
}

async function writeKeys({ url }: Cluster, client: Client, era: number): Promise<void> {
  const { kv } = client;
  const [fra, sin] = [`fra/${era}/`, `sin/${era}/`];
  for (const key of ["plain", "deleted", "range/a", "purged", "cut"]) await kv.put(fra + key, key);
  await kv.put(`${fra}purged`, Uint8Array.of(0, 255));
  await kv.delete(`${fra}deleted`);
  await kv.add(`${fra}added/`, { json: { era } });
  const lasting: Json = await kv.put(`${fra}lasting`, "x", { ttlMs: yearMs });
  await kv.renew(`${fra}lasting`, lasting.version, 2 * yearMs);
  await kv.put(`${fra}brief`, "x", { ttlMs: 1_000 });
  await kv.deleteRange({ prefix: `${fra}range/` });
  await kv.purge({ key: `${fra}purged` });
  await client.multicast(["fra"], `one group ${era}`);
  await client.multicast(["fra", "sin"], `two groups ${era}`);
  const { position } = await kv.scan({ prefix: sin });
  await client.txn().check(`${sin}absent`, null).checkValue(`${fra}plain`, "plain")
    .checkRange({ prefix: sin }, position).put(`${sin}put`, "x", { ttlMs: yearMs })
    .put(`${fra}lasting`, "y", { keepTtl: true }).delete(`${fra}cut`).deleteRange({ prefix: `${sin}none/` })
    .add(`${sin}added/`, "x", { suffix: "/end" }).sum(`${fra}sum`, 2).max(`${sin}max`, 7).get(`${fra}plain`)
    .list(`${sin}empty/`).commit();
  await client.transact(async (tx) =>
    tx.put(`${sin}copy`, (await tx.getMany([`${fra}plain`, `${sin}put`]))[0]!.text())
  );
  await contend(client, era);
  const requests = [
    { line: `PUT /v1/kv/tenant/${era}/name`, body: "once" },
    { line: `POST /v1/increment?key=tenant/${era}/count` },
    { line: `POST /v1/logs/tenant%2F${era}%2Faudit/records`, body: "once" },
    {
      line: "POST /v1/txn",
      body: { ops: [{ sum: `${fra}sent`, by: -1 }, { sum: `${sin}received`, by: 1 }] },
    },
  ];
  await client.log(`tenant/${era}/audit`).create();
  for (const [index, { line, body }] of requests.entries()) {
    const headers = keyed(`${era} ${index}`);
    const { status, json } = await call(url, line, body, headers);
    expected.requests.push({ line, body, headers, answer: { status, json } });
  }
  await until("the brief key has expired", async () => await kv.get(`${fra}brief`) === null);
}

/** A read of two groups that keep changing takes a read lock. */
async function contend({ kv }: Client, era: number): Promise<void> {
  const keys = [`fra/${era}/hot`, `sin/${era}/hot`];
  let isReading = true;
  const writers = Array.from({ length: 16 }, (_, index) => keys[index % 2]!).map(async (key) => {
    while (isReading) await kv.put(key, "x");
  });
  for (let reads = 0; reads < 30; reads++) await kv.scan({ start: keys[0]!, end: `${keys[1]}0` });
  isReading = false;
  await Promise.all(writers);
}

async function writeLogs(client: Client, era: number): Promise<void> {
  const [kept, trimmed, deleted] = ["kept", "trimmed", "deleted"].map((name) =>
    client.log(`fra/${era}/${name}`)
  );
  await kept!.create({ retention: { records: 2 } });
  await trimmed!.create({ group: "sin" });
  await deleted!.create();
  for (const log of [kept!, trimmed!, deleted!]) await log.appendAll(["a", "b", "c"]);
  await client.append([kept!.name, trimmed!.name], ["to both"]);
  await trimmed!.retain({ records: 100 });
  await trimmed!.trim(1);
  await deleted!.delete({ idempotencyKey: `delete ${era}` });
  await until("retention has trimmed", async () => (await kept!.info()).first === 2);
}

async function writeJobs(client: Client, era: number): Promise<void> {
  const name = `tenant/${era}/jobs`;
  const log = client.log(name);
  await log.create({ consumers: ["worker", "gone"] });
  await log.appendAll([
    "done",
    "in a txn",
    "backs off",
    "postponed",
    "replayed",
    "cleared",
    "dead",
    "leased",
  ]);
  for (const id of ["later", "cancelled", "cancelled in a txn"]) {
    await log.append(id, { delayMs: yearMs, id });
  }
  await log.cancel("cancelled");
  const worker = log.consumer("worker");
  const { jobs } = await worker.take({ limit: 8, leaseMs: 86_400_000, countCrashes: true });
  const ids = (...indexes: number[]): string[] => indexes.map((index) => jobs[index]!.id);
  await worker.settle({ done: ids(0), start: ids(7), leaseMs: 86_400_000 });
  await client.txn<Json>().done(jobs[1]!).cancel(name, "cancelled in a txn")
    .append(name, "from a txn", { delayMs: yearMs, id: "txn" }).append(`tenant/${era}/audit`, "from a txn")
    .commit();
  await worker.settle({ retry: ids(2), postpone: ids(3), afterMs: 86_400_000, reason: "busy" });
  await worker.settle({ fail: ids(4, 5, 6), reason: "broken" });
  await log.replay("worker", { limit: 1 });
  await log.cancelJob((await log.jobs({ state: "dead" })).jobs[0]!.key);
  await log.runJob((await log.jobs({ consumer: "worker", state: "backing-off" })).jobs[0]!.key);
  await log.consumer("gone").seek(2);
  await log.consumer("gone").forget();
  await log.schedule("yearly", { cron: "0 0 1 7 *", timeZone: "Europe/Zurich" }, "summer");
  await log.schedule("report:2027", { everyMs: yearMs }, "its name needs another op");
  expected.leases.push({ log: name, id: jobs[7]!.id });

  const ticks = client.log(`fra/${era}/ticks`);
  await ticks.create({ consumers: ["clock"] });
  await ticks.schedule("often", { everyMs: 1_000 }, "tick");
  await until("the schedule has run", async () => (await ticks.info()).next > 0);
  await ticks.unschedule("often");
  const offset = (await ticks.info()).next;
  await ticks.appendAll(["delayed", "last"]);
  await ticks.delay([{ offset, untilMs: Date.now() + yearMs }]);
  await ticks.consumer("clock").take({ limit: 1 });
  // Retention passes the delayed job, so its queue keeps it.
  await ticks.consumer("clock").seek(offset + 2, {
    unfinished: [offset],
    delays: [{ offset, untilMs: Date.now() + yearMs }],
  });
  await ticks.retain({ records: 1 });
  await until("retention has trimmed", async () => (await ticks.info()).first > offset);

  const emptied = client.log(`fra/${era}/emptied`);
  await emptied.create({ consumers: ["worker"], retention: { ageMs: 1_000 } });
  await emptied.append("x");
  await emptied.consumer("worker").settle({
    done: (await emptied.consumer("worker").take()).jobs.map(({ id }) => id),
  });
  await until("the finished job is trimmed", async () => (await emptied.info()).first === 1);
}

async function writeAsEtcd(url: string, era: number): Promise<void> {
  const [key, value] = [base64(`/${era}/plain`), base64("one")];
  await etcd(url, "lease/grant", { ID: era, TTL: 7 * 86_400 });
  await etcd(url, "kv/put", { key, value });
  await etcd(url, "kv/txn", {
    compare: [{ key, target: "VALUE", value }],
    success: [{ request_put: { key: base64(`/${era}/leased`), value, lease: era } }],
  });
}

/** The bank ends with 75 and 25 in era 1, and with 150 and 50 in era 2. */
async function writeApplications(client: Client, era: number): Promise<void> {
  const bank = library.stateMachine(client, { partitions });
  await using replicas = new AsyncDisposableStack();
  for (const name of partitions) {
    replicas.use(await bank.serve(name, account(name, expected.banks[name] ??= {}, 1)));
  }
  await bank.call("fra/bank", { deposit: 100 });
  await bank.call(partitions, { transfer: 20 });
  await bank.call(partitions, { transfer: 5 }, era === 2 ? { idempotencyKey: "invoice" } : {});
  await client.kv.put("fra/users/ada", "Paris");
  await client.kv.put("fra/users/bob", Uint8Array.of(0, 255), { ttlMs: yearMs });
  await expectUsers(client, join(folder, "users.db"));
  await resumeMirror(client, "fra/mirrored/", expected.mirror);
  await client.kv.put(`fra/mirrored/${era}`, "x");
  using db = new Database(join(folder, "votes.db"));
  await vote(client, db, era === 1 ? ["ada", "bob"] : ["eve"]);
}

async function administer(cluster: Cluster, client: Client, era: number): Promise<void> {
  const { admin } = client;
  const change = async (changing: Promise<{ readonly version: number }>): Promise<void> =>
    await settled(cluster.url, (await changing).version);
  await admin.setQuota(`sin/${era}/trial/`, { keys: 1 });
  await client.kv.put(`sin/${era}/trial/a`, "x");
  expected.tokens.push(
    (await cluster.run(`token create reader-${era} --keys fra/*=read --json`).then(JSON.parse)).token,
  );
  await client.place(`tenant/${era}/`, "sin");
  await client.kv.put(`leaving/${era}/name`, "x");
  await client.log(`leaving/${era}/log`).create();
  await client.erase(`leaving/${era}/`);
  await change(admin.addGlobal(`flags/${era}/`));
  await client.kv.put(`flags/${era}/on`, "yes");

  // A move that is cancelled, because its target is down.
  const [spare, range] = [`spare${era}`, { prefix: `staying/${era}/` }];
  await client.kv.put(`${range.prefix}key`, "x");
  await client.log(`${range.prefix}log`).create();
  await change(admin.addGroup(spare, { acceptors: ["iad-1"], learners: ["iad-1"] }));
  await cluster.kill("iad-1");
  await admin.moveKeys(spare, range);
  const cancelled = admin.cancelMoves(spare, range);
  await cluster.start();
  await change(cancelled);
}

async function writeFiled(): Promise<void> {
  await using cluster = new Cluster(folder, sites.filed, executable);
  await cluster.bootstrap('[groups.main]\nkeys = { to = "x" }\n[groups.second]\nkeys = { from = "x" }\n');
  const file = join(cluster.home, "carillon.toml");
  const put = async (...keys: string[]): Promise<void> => {
    for (const key of keys) await call(cluster.url, `PUT /v1/kv/${key}`, key);
  };
  await cluster.start();
  await put("a", "z");
  for (const [from, to, key] of [["x", "m", "user/ada"], ["m", "p", "name"]] as const) {
    await cluster.stop();
    writeFileSync(file, readFileSync(file, "utf8").replaceAll(`= "${from}" }`, `= "${to}" }`));
    await cluster.start();
    await put(key);
  }
  await finish(cluster, "filed");
}

async function writeRestored(): Promise<void> {
  await using cluster = new Cluster(folder, sites.restored, executable);
  await cluster.start();
  await cluster.run("backup restore @/whole.carillon --layout keep --credentials add");
  await finish(cluster, "restored");
}
