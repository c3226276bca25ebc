/** The dry run of a restore changes nothing, and reports what the restore then does. */
import { expect, test } from "bun:test";
import { fra, twoSites } from "../edge/cluster/two_sites.ts";
import type { Cluster } from "../harness/cluster.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { drain, fill, saved } from "./queues.ts";

onVirtualTime();

const queues = ["t/worked", "t/idle", "t/sought", "t/forgotten", "t/shorter", "deleted"];

async function backUp(cluster: Cluster): Promise<string> {
  const { kv, log } = await cluster.client(fra);
  for (const key of ["t/changed", "t/deleted", "t/same", "other"]) await kv.put(key, "saved");
  await kv.put("t/expired", "saved", { ttlMs: 60_000 });
  await fill(log("t/states"));
  for (const name of queues) {
    await log(name).create({ consumers: ["w"] });
    await log(name).appendAll(["a", "b", "c"]);
  }
  return await saved(cluster);
}

async function change(cluster: Cluster): Promise<void> {
  const { kv, log } = await cluster.client(fra);
  await kv.put("t/changed", "newer");
  await kv.put("t/added", "newer");
  await kv.delete("t/deleted");
  await drain(log("t/states"));
  await log("t/worked").append("later, finished");
  await drain(log("t/worked"));
  await log("t/sought").consumer("w").seek(2, { insist: true });
  await log("t/forgotten").consumer("w").forget({ insist: true });
  for (const name of queues.slice(0, 4)) await log(name).append("later");
  for (const name of queues.slice(4)) await log(name).delete({ insist: true });
  await log("t/shorter").create({ consumers: ["w"] });
  await log("t/shorter").append("a");
  await drain(log("t/shorter"));
  await cluster.sleep(61_000);
}

async function stateOf(cluster: Cluster): Promise<unknown> {
  const client = await cluster.client(fra);
  const logs = (await client.logs()).map(async ({ name, first, next, retention }) => {
    const consumers = (await client.log(name).consumers()).map((one) => [one.name, one.waiting, one.done]);
    return { name, first, next, retention, consumers };
  });
  const keys = (await client.kv.scan()).entries.map(({ key, version }) => [key, version]);
  return [keys, await Promise.all(logs)];
}

function inPastTense(report: string): string {
  return report.replace(/; would overwrite \d+ existing keys?|(; n|N)othing was changed \(dry run\)\n?/g, "")
    .replace(/; it has (\d)/g, "; it had $1").replaceAll("would restore", "restored")
    .replaceAll("would skip", "skipped").replaceAll("would be", "was").replaceAll("would have", "has");
}

/** Returns what the dry run has printed. */
async function compare(cluster: Cluster, file: string, flags: string): Promise<string> {
  const words = ["backup", "restore", file, ...flags.split(" ").filter(Boolean)];
  const before = await stateOf(cluster);
  const dry = await cluster.carillon(fra, [...words, "--dry-run"]);
  expect(await stateOf(cluster)).toEqual(before);
  const real = await cluster.carillon(fra, words);
  expect(dry.code).toBe(real.code);
  if (real.code === 0) expect(inPastTense(dry.stderr)).toBe(real.stderr);
  if (flags.includes("--json")) {
    const { dryRun, overwrites: _, ...report } = JSON.parse(dry.stdout);
    expect([dryRun, report]).toEqual([true, JSON.parse(real.stdout)]);
  }
  return dry.stderr + dry.stdout;
}

test.each([
  ["", /it has data/],
  ["--existing keep", /"t\/worked" keeps its progress.*would restore 1 key, and 5 records in 8 logs/s],
  ["--existing keep --json", /"action": ?"kept"/],
  [
    "--existing replace",
    /"t\/worked" would be moved back.*4 keys.*overwrite 3 existing keys.*1 expired key/s,
  ],
  ["--existing replace --json", /"overwrites": ?3/],
  ["--existing keep --prefix t/", /would restore 1 key, and 2 records in 7 logs/],
  ["--existing replace --prefix t/ --json", /"overwrites": ?2/],
])("over a cluster with data, with the flags '%s'", async (flags, expected) => {
  await using cluster = await twoSites();
  const file = await backUp(cluster);
  await change(cluster);
  expect(await compare(cluster, file, flags)).toMatch(expected);
});

test.each(["", "--json", "--prefix t/"])("into an empty cluster, with the flags '%s'", async (flags) => {
  await using source = await twoSites();
  await using target = await twoSites();
  expect(await compare(target, await backUp(source), flags)).toMatch(/would restore \d keys|"keys": ?5/);
});

test("it says that it would open a closed cluster, and leaves it closed", async () => {
  await using cluster = await twoSites();
  await (await cluster.client(fra)).kv.put("a", "1");
  const file = await saved(cluster);
  expect((await cluster.carillon(fra, ["backup", "close", file])).code).toBe(0);
  const words = ["backup", "restore", file, "--existing", "keep"];
  expect((await cluster.carillon(fra, [...words, "--dry-run"])).stderr).toContain("would open the cluster");
  expect((await cluster.carillon(fra, words)).stderr).toContain("opened the cluster");
});
