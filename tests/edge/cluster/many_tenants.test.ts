/** Commands, backups and restores in a cluster with many placed tenants. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { run } from "../../../edge/cli/run.ts";
import { ownSystem } from "../../../edge/cli/system.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import { abridged } from "../../../edge/protocols/http/abridged.ts";
import { Cluster } from "../../harness/cluster.ts";
import { isExhaustive } from "../../harness/exhaustive.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { tenant, withTenants } from "./tenants.ts";

onVirtualTime();

async function onTerminal(cluster: Cluster, ...args: string[]): Promise<string> {
  let text = "";
  const code = await run(args, { NO_COLOR: "1", CARILLON_URL: cluster.url("fra") }, {
    ...ownSystem,
    write: (_, data) => Promise.resolve(void (text += data)),
    isTerminal: () => true,
    columns: () => 240,
  });
  expect(code, text).toBe(0);
  return text;
}

slow.test("a terminal gets summaries, a pipe gets every range, and a backup has them all", async () => {
  // Their ranges are more items than a CBOR value of a user may have.
  const count = isExhaustive ? 50_000 : 10_500;
  await using cluster = await Cluster.start(withTenants(count), { durability: "sync" });
  await cluster.settled();
  const summary = `${tenant(0)}* ${tenant(1)}* ${tenant(2)}* and ${count - 3} more key ranges`;
  expect(await onTerminal(cluster, "status")).toContain(summary);
  expect(await onTerminal(cluster, "regions", "ls")).toMatch(`  ${count + 1} key ranges\n`);
  const listed = await onTerminal(cluster, "keys", "ls");
  expect(listed.split("\n")).toHaveLength(203);
  expect(listed).toContain(`the first 200 of ${2 * count + 1} ranges`);

  const piped = async (...args: string[]) => (await cluster.carillon("fra", args)).stdout;
  expect(await piped("keys", "ls", "--prefix", `${tenant(77)}a`)).toBe(
    `${tenant(77)}\ttenant/0000770\tiad\n`,
  );
  expect(JSON.parse(await piped("keys", "ls", "--group", "iad", "--json"))).toHaveLength(count);
  const { groups } = JSON.parse(await piped("status", "--json"));
  expect([groups[1].keys.length, groups[1].rangeCount]).toEqual([count, undefined]);

  await cluster.node("fra").kv.put(`${tenant(77)}a`, "1");
  const usage = await fetch(`${cluster.url("iad")}/v1/usage`, { headers: { "carillon-ranges-max": "1" } });
  expect(await usage.json()).toMatchObject({ ranges: [{ from: tenant(77) }], rangeCount: 2 * count + 1 });

  const file = join(cluster.directory("fra"), "all.carillon");
  expect(await cluster.carillon("fra", ["backup", "save", file])).toMatchObject({ code: 0 });
  expect(await cluster.carillon("fra", ["backup", "inspect", file])).toMatchObject({ code: 0 });
});

slow.test("a restore places its tenants concurrently, and the next backup has each key once", async () => {
  const count = isExhaustive ? 2_000 : 140;
  const options = { durability: "sync", delayMs: () => 20 } as const;
  await using source = await Cluster.start(withTenants(count), options);
  await source.settled();
  await Promise.all([0, 70, 139].map((at) => source.node("iad").kv.put(`${tenant(at)}a`, "1")));
  const file = join(source.directory("fra"), "all.carillon");
  await source.carillon("fra", ["backup", "save", file]);
  const layout = source.control("fra").config().groups;
  await source.stop("fra", "iad");

  await using target = await Cluster.start(withTenants(0), options);
  await target.settled();
  const tookMs = await target.time(async () => {
    expect(await target.carillon("fra", ["backup", "restore", file])).toMatchObject({ code: 0 });
  });
  const { groups, version } = target.control("fra").config();
  expect(groups).toEqual(layout);
  // A move takes four changes, and a dozen round trips.
  expect(version).toBeLessThan(count);
  expect(tookMs).toBeLessThan(count * 2 * 40);
  const saved = await target.carillon("fra", ["backup", "save", `${file}.2`, "--json"]);
  expect(JSON.parse(saved.stdout)).toMatchObject({ keys: 3 });
});

test("a response lists many open moves, unless it is asked for no ranges", async () => {
  await using cluster = await Cluster.start(withTenants(0));
  await cluster.settled();
  await cluster.node("fra").place("first/", "iad");
  const control = cluster.control("fra");
  const begun = await Promise.all(
    Array.from({ length: 80 }, (_, at) => control.moveKeys(prefixRange(tenant(at)), "iad", false)),
  );
  const whole = JSON.parse(JSON.stringify(abridged(begun.at(-1)!, 200)));
  expect(whole.moves.filter(({ state }: { state: string }) => state === "moving")).toHaveLength(80);
  expect(whole.moveJobs).toHaveLength(80);
  expect(whole.pending).toContain(whole.moves.at(-1).description);
  const brief = abridged(begun.at(-1)!, 0);
  expect(brief).toMatchObject({ version: whole.version, pending: [expect.stringContaining("not listed")] });
  expect(brief).not.toContainAnyKeys(["moves", "logMoves", "moveJobs"]);
});
