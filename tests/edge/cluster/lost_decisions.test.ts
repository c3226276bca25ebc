/** Multi-group commands after a group has been recovered from a copy that missed their decisions, or their parts. */
import { expect, spyOn } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parked } from "../../../edge/cluster/check/parked.ts";
import { baseLevel } from "../../../services/call/levels/command_levels.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { levels } from "../../harness/held.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { unprepared } from "./lagging.ts";

onVirtualTime();

const fine = { findings: [], unchecked: [] };

/** eu1 has a copy of group us. Votes from ap take long. */
async function start(commitsKept: number, level: number): Promise<Cluster> {
  const cluster = await startRegional({
    groups: (all) =>
      all.map((group) =>
        group.name === "us" ? { ...group, learners: ["us1", "eu1"], proposers: ["us1", "eu1"] } : group
      ),
    delayMs: (from, to) => from === 1 || to === 1 ? 100 : 1,
    durability: "sync",
    level,
    serviceLimits: { commitsKept },
  });
  for (const group of ["ap", "us"]) {
    for (const name of ["a", "b"]) await cluster.at("us1").log(`${group}-${name}`).create({ group });
  }
  return cluster;
}

/** One command of each kind. */
function send(cluster: Cluster, node: string, name: string): Promise<unknown> {
  const { txn, append, multicast } = cluster.at(node);
  return Promise.all([
    txn().sum(`ap/${name}`, 1).sum(`us/${name}`, 1).commit(),
    append([`ap-${name}`, `us-${name}`], ["record"]),
    multicast(["ap", "us"], name),
  ]);
}

function parkedAt(cluster: Cluster, node: string): number {
  return cluster.at(node).replicas.flatMap(({ parking }) => [...parking.all]).length;
}

/** Loses us1 after commands on "a" that eu1 has only parked. */
async function missDecisions(cluster: Cluster): Promise<void> {
  await send(cluster, "us1", "b");
  await cluster.sleep(500);
  const sent = send(cluster, "us1", "a");
  await until("eu1 has parked them", () => parkedAt(cluster, "eu1") === 3);
  await cluster.sleep(20);
  cluster.kill("eu1");
  await sent;
  for (let round = 0; round < 6; round++) await send(cluster, "us1", "b");
  cluster.kill("us1");
  await cluster.sleep(5_000);
  await cluster.open("eu1");
  await cluster.sleep(2_000);
}

async function recover(cluster: Cluster): Promise<string> {
  const { code, stdout, stderr } = await cluster.carillon("eu1", ["recover", "--lose", "us1"]);
  expect([code, stderr]).toEqual([0, stderr]);
  return stdout + stderr;
}

/** The sums and the lengths of the logs, after one more command of each kind. */
async function continued(cluster: Cluster): Promise<unknown> {
  await until("nothing is parked", () => parkedAt(cluster, "eu1") + parkedAt(cluster, "ap1") === 0);
  await send(cluster, "eu1", "a");
  expect(await cluster.node("ap1").admin.check()).toEqual(fine);
  const { kv, log } = cluster.at("eu1");
  return await Promise.all(
    ["ap", "us"].map(async (
      group,
    ) => [(await kv.get(`${group}/a`))!.json(), (await log(`${group}-a`).info()).next]),
  );
}

slow.test.each(levels)(
  "a recovery aborts the commands whose decision is lost, and lists their data (level %d)",
  async (level) => {
    await using cluster = await start(1, level);
    await missDecisions(cluster);
    expect(await recover(cluster)).toContain(
      'Group us may lack their writes to key "us/a", log "us-a", messages',
    );
    expect(await continued(cluster)).toEqual([[2, 2], [1, 1]]);
  },
);

slow.test.each(levels)(
  "the check finds them after a recovery without a repair, which aborts nothing while a participant is silent (level %d)",
  async (level) => {
    await using cluster = await start(1, level);
    await missDecisions(cluster);
    {
      // As in 0.2.0.
      using _ = spyOn(parked, "inspect").mockResolvedValue([]);
      await recover(cluster);
    }
    const { admin, kv } = cluster.node("eu1");
    // Later commits tell ap how far us has got, which must not abort them silently.
    for (let round = 0; round < 8; round++) {
      await cluster.at("eu1").txn().put("ap/c", "").put("us/c", "").commit();
    }
    expect((await failure(kv.get("us/a"))).code).toBe("no-quorum");
    expect((await admin.check()).findings).toEqual([{
      kind: "lost-decision",
      group: "us",
      message:
        "Group us has lost the decisions of multi-group commands (3, with ap), so the data that they use stays blocked",
      command: "carillon recover --repair",
    }]);
    const end = cluster.interceptPeerCalls(
      "eu1",
      (send) => (node, ...rest) => {
        if (node === 1) throw new CarillonError("unreachable", "cut");
        return send(node, ...rest);
      },
    );
    expect(await admin.repair()).toMatchObject({
      repaired: [],
      unchecked: [{ group: "ap" }, { group: "us" }],
    });
    end();
    expect((await cluster.node("ap1").admin.repair()).repaired).toHaveLength(2);
    expect(await continued(cluster)).toEqual([[2, 2], [1, 1]]);
  },
);

slow.test.each(levels)(
  "commands whose commit another group remembers are applied (level %d)",
  async (level) => {
    await using cluster = await start(256, level);
    await missDecisions(cluster);
    expect(await recover(cluster)).not.toContain("may lack their writes");
    expect(await continued(cluster)).toEqual([[2, 2], [2, 2]]);
  },
);

slow.test.each(levels)(
  "a group that waits for parts which the recovered copy never had aborts its own (level %d)",
  async (level) => {
    await using cluster = await start(1, level);
    for (let round = 0; round < 4; round++) await send(cluster, "ap1", "b");
    await cluster.sleep(500);
    cluster.cut(["eu1", "ap1"], ["us1"]);
    send(cluster, "ap1", "a").catch(() => {});
    await until("ap1 has parked them", () => parkedAt(cluster, "ap1") === 3);
    cluster.kill("us1");
    await cluster.sleep(15_000);
    await recover(cluster);
    expect(await continued(cluster)).toEqual([[1, 1], [1, 1]]);
  },
);

slow.test.each(levels)(
  "commands that are decided and dropped during a check are no finding (level %d)",
  async (level) => {
    await using cluster = await start(1, level);
    let isOver = false;
    const load = Promise.all(["a", "b"].map(async (name) => {
      while (!isOver) await send(cluster, "us1", name);
    }));
    for (let round = 0; round < 4; round++) expect(await cluster.node("eu1").admin.check()).toEqual(fine);
    isOver = true;
    await load;
  },
);

slow.test.each(levels)(
  "an intact group follows another's commit, although the recovered group lacks the command (level %d)",
  async (level) => {
    await using cluster = await start(256, level);
    const write = (value: string): Promise<unknown> =>
      cluster.at("ap1").txn().put("ap/k", value).put("eu/k", value).put("us/k", value).commit();
    await write("old");
    await cluster.sleep(500);
    // eu1 gets the vote of ap, but neither the part nor the vote of us. No detour is tried this early.
    cluster.cut(["eu1"], ["us1"]);
    await write("new");
    cluster.kill("us1");
    await cluster.sleep(8_000);
    expect(parkedAt(cluster, "eu1")).toBe(level === baseLevel ? 1 : 0);
    await unprepared(() => recover(cluster));
    const entries = await cluster.at("ap1").kv.getMany(["ap/k", "eu/k", "us/k"]);
    expect(entries.map((entry) => entry!.text())).toEqual(["new", "new", "old"]);
  },
);
