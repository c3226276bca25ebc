// A partition in trouble shows in the list of unmet goals, and the commands of the runbook get it going.
import { expect, test } from "bun:test";
import { namesPerPass, PartitionWatch, readsPerPass } from "../../../edge/node/goals/partitions.ts";
import { concernsOf, goalsOf } from "../../../edge/node/goals/partition_goals.ts";
import { type Logs, partitionStatus } from "../../../state-machine.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { type Listing, listing, Process, startNode, startRegions } from "./kit.ts";

onVirtualTime();

const command = '{"id":"1","command":"x"}';
const briefly = { timeoutMs: 500 };

async function listed(cluster: Cluster, node = "n1"): Promise<string[]> {
  const { unmet } = await cluster.node(node).admin.unmet();
  return unmet.filter(({ next }) => next?.startsWith("carillon machine")).map(({ text }) => text).sort();
}

/** `group`: that of all but the commands. */
async function createLogs(carillon: Logs, partition: string, group?: string): Promise<void> {
  const settings = group === undefined ? {} : { group };
  await Promise.all([
    carillon.log(`${partition}/commands`).create(),
    carillon.log(`${partition}/results`).create(settings),
    carillon.log(`${partition}/snapshots`).create(settings),
    carillon.log(`${partition}/notices`).create({ ...settings, retention: { records: 100 } }),
  ]);
}

/** A second watch, which lists the partitions that it reads. */
function watchAt(
  cluster: Cluster,
  name: string,
): { readonly watch: PartitionWatch; readonly reads: string[] } {
  const { services, node } = cluster.node(name).components;
  const reads: string[] = [];
  const log: Logs["log"] = (name) => {
    if (name.endsWith("/commands")) reads.push(name);
    return services.log(name);
  };
  const onFailure = (error: unknown): void => expect(error).toBeUndefined();
  const options = {
    context: services.context,
    carillon: { ...services, log },
    view: () => node.view(),
    onFailure,
  };
  return { watch: new PartitionWatch(options), reads };
}

test("a poison command shows in doctor and the metrics without its message, and can be skipped", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const fragile = (): Listing => ({
    ...listing(),
    rulesVersion: 1,
    apply(command) {
      if (command === "poison") throw new Error("card 4242\x1b[2J\nstate\tidle");
      return this.list.push(command);
    },
  });
  await process.serve("a/m", fragile());
  await process.machine.call("a/m", "first");
  await process.machine.call("a/m", "poison", briefly).catch(() => {});
  await cluster.sleep(25_000);
  const run = (...words: string[]) => cluster.carillon("n1", words);
  const { offset } = await partitionStatus(cluster.node("n1"), "a/m");
  const doctor = await run("doctor");
  expect(doctor.stdout).toMatch(
    /✗\tstate machine\tpartition a\/m has stalled .* has thrown .*\tcarillon machine show a\/m\n/,
  );
  expect(doctor.stdout).not.toMatch(/4242|a\/m\/commands/);
  expect(await cluster.node("n1").admin.metrics()).toContain(
    'carillon_unmet_goals{kind="partition-stalled"} 1\n',
  );
  expect((await run("machine", "ls")).stdout).toMatch(/^a\/m\tstalled\t1\t.*\tmachine-failed\n$/);
  const shown = (await run("machine", "show", "a/m")).stdout;
  expect(shown).toContain("machine skip");
  expect(shown).toContain("card 4242\\u001b[2J\\nstate");
  expect((await run(.../^command\tcarillon (.*)/m.exec(shown)![1]!.split(" "))).stdout).toContain("poison");

  expect((await run("machine", "skip", "a/m", "1e1")).stderr).toContain("must be a whole number");
  expect((await run("machine", "skip", "a/typo", "1")).stderr).toContain("carillon machine ls");
  expect((await run("machine", "skip", "a/m", `${offset}`)).stdout).toStartWith("skipped");
  await process.serve("a/m", fragile());
  expect(await process.machine.call("a/m", "second")).toBe(2);
  await cluster.sleep(6_000);
  expect(await listed(cluster)).toEqual([]);
});

test("a skip is not offered if a restore or a replay has failed", async () => {
  await using cluster = await startNode();
  using old = new Process(cluster.node("n1"));
  await old.serve("a/m", { ...listing(), rulesVersion: 1 });
  await old.callAll("a/m", 1);
  old.kill();
  await cluster.node("n1").log("a/m/commands").append(command);
  for (const method of ["restore", "apply"]) {
    using process = new Process(cluster.node("n1"));
    await process.serve("a/m", {
      ...listing(),
      rulesVersion: 1,
      [method]: () => Promise.reject(new Error("no")),
    })
      .catch(() => {});
    const { stdout } = await cluster.carillon("n1", ["machine", "show", "a/m"]);
    expect(stdout).toContain("cause\tmachine-failed");
    expect([stdout.includes("log read"), stdout.includes("machine skip")]).toEqual([
      method === "apply",
      false,
    ]);
  }
});

test("a partition whose old replicas are lost names their version, and continues once a replay is accepted", async () => {
  await using cluster = await startNode();
  using old = new Process(cluster.node("n1"));
  await old.serve("a/m", { ...listing(), rulesVersion: 1 });
  await old.callAll("a/m", 2);
  old.kill();
  using process = new Process(cluster.node("n1"));
  await process.serve("a/m", { ...listing(), rulesVersion: 2 });
  const call = process.machine.call("a/m", "x", { timeoutMs: 90_000 });
  await cluster.sleep(25_000);
  expect(await listed(cluster)).toEqual([
    expect.stringContaining("its replicas lack the rules of version 1"),
  ]);
  expect((await cluster.carillon("n1", ["machine", "accept", "a/m", "20"])).stderr).toContain(
    "version 2, not 20",
  );
  expect((await partitionStatus(cluster.node("n1"), "a/m")).cause).toBe("version");
  expect((await cluster.carillon("n1", ["machine", "accept", "a/m", "2"])).stdout).toStartWith(
    "version 2 may replay",
  );
  expect(await call).toBe(3);
  const { stdout } = await cluster.carillon("n1", ["machine", "show", "a/m"]);
  expect([stdout.includes("decision\t"), stdout.includes("machine accept")]).toEqual([true, false]);
  expect(await partitionStatus(cluster.node("n1"), "a/m")).toMatchObject({
    state: "idle",
    version: 2,
    snapshotsFail: false,
  });
});

slow.test("any node tells which partition waits for which, and a lost region does not hide the others", async () => {
  await using cluster = await startRegions();
  using process = new Process(cluster.node("na"));
  await process.serve("a/m", { ...listing(), rulesVersion: 1 });
  await (await process.serve("b/m", { ...listing(), rulesVersion: 1 })).replica.stop();
  await process.machine.call(["a/m", "b/m"], { say: 1 }, briefly).catch(() => {});
  await cluster.sleep(25_000);
  expect(await listed(cluster, "nc")).toEqual([
    expect.stringMatching(/^partition a\/m .* it waits for an exchange with b\/m$/),
    expect.stringMatching(/^partition b\/m .* no replica applies its commands$/),
  ]);
  cluster.kill("nb");
  const { stdout, stderr } = await cluster.carillon("na", ["machine", "ls"]);
  expect([stdout, stderr]).toEqual([
    expect.stringMatching(/^a\/m\t.*\texchange\n$/),
    expect.stringContaining("omits"),
  ]);
  const skip = ["machine", "skip", "a/m", stdout.split("\t")[3]!, "--force"];
  expect((await cluster.carillon("na", skip)).stdout).toContain("check the state of b/m,");
});

test("failing snapshots are listed until one succeeds, and a disagreement for an hour", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const machine = { ...listing(), rulesVersion: 1 };
  const { replica } = await process.serve("a/m", machine);
  await process.callAll("a/m", 1);
  machine.list.push(new Date());
  await replica.snapshot().catch(() => {});
  await cluster.sleep(6_000);
  expect(await listed(cluster)).toEqual(["the snapshots of partition a/m fail"]);
  machine.list.pop();
  await replica.snapshot();

  await process.serve("a/m", { ...listing(), rulesVersion: 1 });
  await process.callAll("a/m", 1);
  await cluster.sleep(1_000);
  machine.list.push("stray");
  await process.callAll("a/m", 1);
  await cluster.sleep(11_000);
  expect(await listed(cluster)).toEqual([
    expect.stringContaining("replicas of partition a/m have disagreed"),
  ]);
  const status = await partitionStatus(cluster.node("n1"), "a/m");
  const concerns = concernsOf(status, [], { mono: 0, unixMs: status.notices.at(-1)!.atMs! + 1_800_000 });
  expect([1_700_000, 1_900_000].map((now) => goalsOf(concerns, 0, now).length)).toEqual([1, 0]);
});

test("stopped, busy and look-alike partitions raise no alarm, and are read only at first", async () => {
  await using cluster = await startNode();
  const node = cluster.node("n1");
  using process = new Process(node);
  const { replica } = await process.serve("a/m", { ...listing(), rulesVersion: 1 });
  await process.callAll("a/m", 1);
  await replica.stop();
  await node.log("a/m/commands").append('{"kind":"value","of":"1@0","round":0,"from":"b/m"}');
  for (const name of ["commands", "results", "snapshots", "notices"]) {
    await node.log(`alike/${name}`).create();
  }
  await node.log("alone/commands").create();
  await createLogs(node, "busy");
  for (const name of ["alike", "alone", "busy"]) {
    await node.log(`${name}/commands`).appendAll(Array(20).fill(command));
  }
  const { watch, reads } = watchAt(cluster, "n1");
  for (let round = 0; round < 8; round++) {
    await node.log("busy/results").append('{"id":"1"}');
    await watch.pass();
    await cluster.sleep(4_000);
    expect(await listed(cluster)).toEqual([]);
  }
  expect(reads).toEqual(["a/m/commands", "alike/commands", "busy/commands"]);
});

slow.test("logs at another node are read only while commands wait, and nothing of a malformed notice is listed", async () => {
  await using cluster = await startRegions();
  const node = cluster.node("na");
  await createLogs(node, "a/m", "b");
  await node.log("a/m/commands").append(command);
  await node.log("a/m/snapshots").append('{"v":1,"writer":"w","complete":{"end":"x","progress":null}}\n');
  await node.log("a/m/notices").appendAll([
    '{"offset":0,"message":"secret","reason":"exchange","partitions":["a secret",7],"needs":"secret"}',
    '{"offset":0,"message":"secret","reason":"secret"}',
    "null",
    "secret",
  ]);
  await cluster.sleep(25_000);
  expect(await listed(cluster, "nb")).toEqual([
    "partition a/m has stalled at offset 0, with a backlog of 1 record: it waits for an exchange with another partition",
  ]);
  await node.log("a/m/results").append('{"id":"1"}');
  await cluster.sleep(6_000);
  expect(await listed(cluster, "nb")).toEqual([]);
  const served = (): unknown => [...cluster.node("nb").components.services.stats().peerCalls];
  const before = served();
  await cluster.sleep(12_000);
  expect(served()).toEqual(before);
});

slow.test("a node that is cut off between a command and its result reports no stall", async () => {
  await using cluster = await Cluster.start(
    withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] })),
  );
  await cluster.settled();
  await createLogs(cluster.node("n3"), "m");
  await cluster.node("n3").log("m/commands").append(command);
  cluster.partition(["n3"]);
  await cluster.node("n1").log("m/results").append('{"id":"1"}');
  await cluster.sleep(25_000);
  expect(await listed(cluster, "n3")).toEqual([]);
});

slow.test("a pass is bounded, and later ones reach every partition", async () => {
  await using cluster = await startNode();
  const node = cluster.node("n1");
  const names = Array.from({ length: 3 * readsPerPass }, (_, at) => `z${at}`);
  await Promise.all(
    names.map((name) => createLogs(node, name).then(() => node.log(`${name}/commands`).append(command))),
  );
  // Creating this many logs would take seconds.
  const others = Array.from({ length: namesPerPass }, (_, at) => `a${at}`).sort();
  const { machine } = [...node.components.services.context.replicas.logs.values()][0]!;
  const all = [...others, ...machine.names()];
  machine.names = (from = "") => all.filter((name) => name >= from);
  const { watch, reads } = watchAt(cluster, "n1");
  const counts: number[] = [];
  for (let pass = 0; pass < 4; pass++) counts.push(await watch.pass().then(() => reads.splice(0).length));
  expect(counts).toEqual([0, readsPerPass, 2 * readsPerPass, 0]);
  await cluster.sleep(15_000);
  expect(watch.goals().map(({ subject }) => subject).sort()).toEqual(names.sort());
});
