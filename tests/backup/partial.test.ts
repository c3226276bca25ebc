/** While a group is down, a backup is refused, or is partial and reported as such wherever it is used. */
import { expect, test } from "bun:test";
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { TopologyInput } from "../../core/topology.ts";
import { readBackup } from "../../edge/backups/file/content.ts";
import { catalogMoved } from "../harness/catalog.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { serve, type Served } from "./served.ts";

onVirtualTime();

const nodes = ["n1", "n2", "n3"].map((name) => ({ name, region: name }));
/** The group that goes down is the first one. */
const regions: TopologyInput = {
  nodes,
  groups: [
    { name: "asia", acceptors: ["n3"], keys: [{ from: "m", to: "t" }] },
    { name: "eu", acceptors: ["n1"], keys: [{ to: "m" }, { from: "t" }] },
    { name: "us", acceptors: ["n2"] },
  ],
};
const missing = {
  groups: ["asia"],
  keys: [{ group: "asia", start: { key: "m" }, end: { key: "t" } }],
  logs: [{ name: "far", group: "asia" }],
};
const notice =
  'This backup is partial. It lacks:\n  group asia\n  keys from "m" before "t" (asia)\n  log far (asia)\n';

async function filled(topology: TopologyInput = regions): Promise<Served> {
  const served = await serve(topology);
  const { services } = served;
  await catalogMoved(services);
  for (const key of ["a", "n", "z"]) await services.kv.put(key, key);
  for (const [name, group] of [["far", "asia"], ["near", "eu"]] as const) {
    await services.log(name).create({ group });
    await services.log(name).append(name);
  }
  return served;
}

test("a backup names the group that is down, and a partial one reports what is missing", async () => {
  await using served = await filled();
  // With nothing missing, it is a whole backup like any other.
  const whole = await fetch(`${served.url}/v1/backup?partial=true`);
  expect([whole.headers.get("carillon-partial"), (await whole.text()).slice(0, 17)]).toEqual([
    null,
    "carillon backup 1",
  ]);
  served.cluster.kill(3);
  await served.services.log("empty").create({ group: "eu", retention: { records: 3 } });

  // The time-out is longer than the test's.
  const refused = await served.carillon(["backup", "save", "b", "--timeout", "2m"]);
  expect([refused.code, existsSync(join(served.directory, "b"))]).toEqual([5, false]);
  expect(refused.stderr).toContain('group "asia" has no quorum');
  expect(refused.stderr).toContain("try: carillon backup save b --partial");

  const saved = await served.carillon(["backup", "save", "b", "--partial"]);
  expect([saved.code, saved.stdout.split("\t").slice(2, 6), saved.stderr])
    .toEqual([0, ["asia(missing),eu,us", "2", "2", "1"], notice]);
  const inspected = await served.carillon(["backup", "inspect", "b", "--json"]);
  expect([JSON.parse(inspected.stdout).missing, inspected.stderr]).toEqual([missing, notice]);
  const response = await fetch(`${served.url}/v1/backup?partial=true`);
  expect(response.headers.get("carillon-partial")).toBe("true");
  const bytes = new Uint8Array(await response.arrayBuffer());

  await using target = await serve();
  const path = join(served.directory, "b");
  for (const [operand, input] of [[path, undefined], ["-", bytes]] as const) {
    const { code, stderr } = await target.carillon(["backup", "restore", operand], input);
    expect([code, stderr]).toEqual([4, expect.stringContaining("it lacks group asia")]);
    expect(stderr).toContain(`try: carillon backup restore ${operand} --partial`);
  }
  expect(await target.services.kv.get("a")).toBeNull();
  const restored = await target.carillon(["backup", "restore", path, "--partial"]);
  expect([restored.code, restored.stderr]).toEqual([0, expect.stringContaining(notice)]);
  expect((await target.services.kv.scan()).entries.map(({ key }) => key)).toEqual(["a", "z"]);
  expect(await target.services.logs()).toMatchObject([{ name: "empty", retention: { records: 3 } }, {
    name: "near",
    next: 1,
  }]);
}, 100_000);

test("without the configuration group, a partial backup reports that logs may be missing", async () => {
  await using served = await filled();
  served.cluster.kill(2, 3);
  const backup = await served.services.backup({ partial: true });
  backup.close();
  expect([backup.missing, (await Array.fromAsync(backup.logs)).map(({ name }) => name)]).toEqual([{
    ...missing,
    groups: ["asia", "us"],
    unlistedLogs: true,
  }, ["near"]]);
});

test("a spanning group that is down takes the logs away, and leaves the keys", async () => {
  await using served = await filled({
    nodes,
    groups: [
      { name: "asia", acceptors: ["n2"], keys: [{ from: "m" }] },
      { name: "eu", acceptors: ["n1"], keys: [{ to: "m" }] },
      { name: "world", acceptors: ["n3"], spans: ["asia", "eu"] },
    ],
  });
  served.cluster.kill(3);
  await expect(served.services.backup()).rejects.toMatchObject({
    code: "no-quorum",
    facts: { groups: ["world"] },
  });
  const backup = await served.services.backup({ partial: true });
  backup.close();
  expect([backup.keys, backup.missing]).toEqual([3, {
    groups: ["world"],
    keys: [],
    logs: [{ name: "far", group: "asia" }, { name: "near", group: "eu" }],
  }]);
});

test("a partial backup of this release stays readable", async () => {
  const file =
    "Y2FyaWxsb24gYmFja3VwIDIKSK8AAACnaHBvc2l0aW9udDAwNTMwNDkyZDJjM2FhMDAwMTAwYmF0eBgyMDI2LTAxLTMxVDEyOjAw" +
    "OjAwLjAwMFpmZ3JvdXBzgmJldWRhc2lhZ21pc3NpbmejZmdyb3Vwc4FkYXNpYWRrZXlzgaJlZ3JvdXBkYXNpYWVzdGFydKFja2V5" +
    "YW1kbG9nc4GiZG5hbWVjZmFyZWdyb3VwZGFzaWFka2V5cwBkbG9ncwBlYnl0ZXMA5WczjEUdAAAApGRrZXlzAGRsb2dzAGdyZWNv" +
    "cmRzAGVieXRlcwDtBKk9";
  async function* chunks(): AsyncGenerator<Uint8Array> {
    yield Buffer.from(file, "base64");
  }
  const [head] = await Array.fromAsync(readBackup(chunks(), "it"));
  expect(head!.content).toMatchObject({
    missing: { ...missing, keys: [{ group: "asia", start: { key: "m" } }] },
  });
});

test("the suggested repeat of a failed backup keeps its flags", async () => {
  await using served = await serve({ nodes: nodes.map(({ name }) => ({ name })) });
  await served.services.kv.put("a", "a");
  served.cluster.kill(2);
  served.cluster.kill(3);
  const { code, stderr } = await served.carillon(["backup", "save", "b", "--partial", "--timeout", "2m"]);
  expect([code, stderr]).toEqual([5, expect.stringContaining("try: carillon backup save b --partial")]);
}, 100_000);
