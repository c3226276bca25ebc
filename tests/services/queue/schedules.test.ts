/** Each slot of a schedule makes one job: through declarations, crashes, moves, restores and wrong clocks. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { JobLog, Log } from "../../../services/api.ts";
import { order } from "../../../services/call/order.ts";
import { queueService } from "../../../services/machines/command.ts";
import {
  encodeSchedule,
  encodeSlot,
  progressOf,
  type Run,
} from "../../../services/machines/queue/schedules.ts";
import { hasRun, withSlot } from "../../../services/queue/schedule/runs.ts";
import { slotsOf } from "../../../services/queue/schedule/slots.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

// Virtual time does not wait for an import.
await slotsOf("UTC @daily");

const acceptors = ["n1", "n2", "n3"];
const three = {
  nodes: acceptors.map((name) => ({ name })),
  groups: [{ name: "g1", acceptors, keys: [{ from: "", to: "m" }] }, {
    name: "g2",
    acceptors,
    keys: [{ from: "m" }],
  }],
};
const [second, dayMs] = [{ everyMs: 1_000 }, 86_400_000];

async function start(input: TopologyInput = { nodes: [{ name: "n1" }] }): Promise<Cluster> {
  const cluster = await Cluster.start(withMeta(parseTopology(input)), { durability: "sync" });
  await cluster.settled();
  await logAt(cluster).create({ group: cluster.topology.groups[0]!.name });
  return cluster;
}

const logAt = (cluster: Cluster, node = 1): JobLog => cluster.at(node).log("jobs");
const slotsIn = async (log: Log): Promise<number[]> =>
  (await log.read()).records.map((one) => one.appendedAtMs!);
const gapsOf = (slots: number[]): number[] => slots.slice(1).map((slot, at) => slot - slots[at]!);
const grows = async (log: Log, by: number): Promise<void> => {
  const { next } = await log.info();
  expect((await log.read({ from: next, waitMs: 60_000 })).records).not.toEqual([]);
  if (by > 1) await grows(log, by - 1);
};

test.each([
  ["30 2 * * *", "2027-03-27T00:00Z", ["03-27T01:30", "03-28T01:00", "03-29T00:30"]],
  ["30 2 * * *", "2027-10-30T00:00Z", ["10-30T00:30", "10-31T00:30", "11-01T01:30"]],
  ["30 2,14 * * *", "2027-10-31T00:00Z", ["10-31T00:30", "10-31T13:30"]],
  ["30 * * * *", "2027-10-31T00:00Z", ["10-31T00:30", "10-31T01:30", "10-31T02:30"]],
  ["30 * * * *", "2027-03-28T00:00Z", ["03-28T00:30", "03-28T01:30"]],
  ["0 12 29 2 *", "2027-01-01T00:00Z", ["02-29T11:00", "02-29T11:00"]],
  ["5/30 * * * *", "2027-01-01T00:00Z", ["01-01T00:05", "01-01T00:35", "01-01T01:05"]],
  ["@daily", "2027-12-31T00:00Z", ["12-31T23:00", "01-01T23:00"]],
])("the slots of %p in Zurich from %s", async (cron, from, expected) => {
  const slots = await slotsOf(`Europe/Zurich ${cron}`);
  let ms = Date.parse(from);
  for (const time of expected) {
    ms = slots.after(ms)!;
    expect(new Date(ms).toISOString().slice(5, 16)).toBe(time);
    expect([ms, ms + 999, slots.after(ms)! - 1].map(slots.upTo)).toEqual([ms, ms, ms]);
  }
});

slow.test("declarations at every node, a move and a crash double no slot", async () => {
  await using cluster = await start(three);
  const { nextAtMs } = await logAt(cluster).schedule("s", second, "old");
  for (let round = 0; round < 8; round++) {
    await cluster.sleep(400);
    await Promise.all(
      cluster.ids.map((node) => logAt(cluster, node).schedule("s", second, round < 4 ? "old" : "new")),
    );
  }
  expect((await slotsIn(logAt(cluster))).slice(0, 3)).toEqual([0, 1, 2].map((n) => nextAtMs + 1_000 * n));
  await cluster.control(1).moveLogs({ name: "jobs" }, undefined, "g2", false);
  await until("the log has moved", async () => (await logAt(cluster).info()).group === "g2");
  await grows(logAt(cluster), 1);
  const coordinator = cluster.running(1).orderer.coordinatorOf(cluster.topology.groups[1]!.id);
  cluster.kill(coordinator);
  const log = logAt(cluster, coordinator % 3 + 1);
  await grows(log, 2);
  expect(await log.unschedule("s")).toMatchObject({ existed: true });
  const { records } = await log.read();
  await cluster.sleep(1_500);
  expect([records[0]!.text(), records.at(-1)!.text(), (await log.info()).next]).toEqual([
    "old",
    "new",
    records.length,
  ]);
  expect(Math.min(...gapsOf(await slotsIn(log)))).toBe(1_000);
});

test("a slot that is proposed again after later ones makes no second job", async () => {
  await using cluster = await start();
  const [log, { context }] = [logAt(cluster), cluster.at(1)];
  await log.schedule("s", second, "job");
  const group = cluster.topology.groups[0]!.id;
  const { rows } = context.replicas.queue(group).machine;
  const [name, row] = [...rows.schedules()][0]!;
  const [from, body] = [progressOf(row), await rows.body(row)];
  await grows(log, 2);
  const { nextMs } = from;
  const stale = [
    encodeSlot(name, "s", from, { ...from, nextMs: nextMs + 1_000, passedMs: nextMs, lastMs: nextMs }, body),
    // From a node whose clock is behind, and from a slow one after the schedule was deleted.
    encodeSchedule(name, "s", { rule: "2000", body, nextMs, next: 2 ** 52, nowMs: nextMs - 1 }),
    encodeSchedule(name, "t", { rule: "2000", body, nextMs, next: 1, nowMs: nextMs - 1 }),
  ];
  for (const bytes of stale) {
    const { result } = await order(context, {
      service: queueService,
      group,
      bytes,
      what: () => "test",
      options: {},
    });
    expect(result.kind).toBe("late");
  }
  expect(await slotsIn(log)).toEqual([nextMs, nextMs + 1_000]);
});

test("after a downtime, only the latest missed slot makes a job", async () => {
  await using cluster = await start();
  const declare = () => logAt(cluster).schedule("s", { cron: "0 * * * *", timeZone: "Asia/Kolkata" }, "job");
  const { nextAtMs } = await declare();
  await cluster.stop(1);
  await cluster.sleep(nextAtMs - Date.now() + 5.5 * 3_600_000);
  await cluster.open(1);
  await cluster.ready();
  await declare();
  await cluster.sleep(2_000);
  const lastAtMs = nextAtMs + 5 * 3_600_000;
  expect(await slotsIn(logAt(cluster))).toEqual([lastAtMs]);
  expect(await logAt(cluster).schedules()).toMatchObject([{ lastAtMs, nextAtMs: lastAtMs + 3_600_000 }]);
});

test("a schedule resumes after the clock was a year ahead", async () => {
  await using cluster = await start();
  await logAt(cluster).schedule("s", second, "job");
  for (const days of [365, -365]) {
    await cluster.sleep(2_000);
    await cluster.restart([1], () => cluster.machine(1).clock.step(days * dayMs));
    await cluster.ready();
  }
  await cluster.sleep(4_000);
  const slots = await slotsIn(logAt(cluster));
  expect([Math.max(...slots) > Date.now() + dayMs, new Set(slots).size]).toEqual([true, slots.length]);
  expect(Math.abs(Date.now() - slots.at(-1)!)).toBeLessThan(2_000);
});

slow.test("slots that ran early do not run again on their real date", async () => {
  await using cluster = await start();
  await logAt(cluster).schedule("s", second, "job");
  const step = async (byMs: number, thenMs: number): Promise<void> => {
    await cluster.restart([1], () => cluster.machine(1).clock.step(byMs));
    await cluster.ready();
    await cluster.sleep(thenMs);
  };
  await cluster.sleep(2_000);
  await step(2 * dayMs, 8_000);
  const early = (await slotsIn(logAt(cluster))).filter((slotMs) => slotMs > Date.now() + dayMs);
  expect(early.length).toBeGreaterThan(3);
  // A new value keeps what has run.
  await logAt(cluster).schedule("s", second, "job 2");
  await step(-2 * dayMs, 4_000);
  await step(early[0]! - 4_000 - Date.now(), 20_000);
  const slots = await slotsIn(logAt(cluster));
  expect(slots).toEqual([...new Set(slots)]);
  expect(slots).toEqual(expect.arrayContaining([early[0]! - 1_000, early.at(-1)! + 3_000]));
});

test("a schedule forgets no slot that has run, and keeps those that a leap has skipped", async () => {
  const slots = await slotsOf("1000");
  const paused = (fromMs: number): number[] => Array.from({ length: 20 }, (_, at) => fromMs + at * 60_000);
  // Days of downtime, a leap ahead, and the return to just before the early slots.
  const days = [0, 9, 18, 27, 36, 45].map((day) => day * dayMs);
  const all = [...days, ...paused(47 * dayMs), ...paused(47 * dayMs - 19 * 60_000 - 2_000)];
  let runs: Run[] = [];
  for (const slotMs of all) {
    expect(hasRun(runs, slotMs)).toBe(false);
    runs = withSlot(runs, slotMs, slots);
  }
  expect([runs.length, all.every((slotMs) => hasRun(runs, slotMs))]).toEqual([5, true]);
  expect([46 * dayMs, 47 * dayMs - 1_000].map((slotMs) => hasRun(runs, slotMs))).toEqual([false, false]);
});

test("a log takes 1 000 schedules, all of which run, and which end with it", async () => {
  await using cluster = await start();
  const log = logAt(cluster);
  await cluster.sleep(5_100 - Date.now() % 5_000);
  await Promise.all(
    Array.from({ length: 1_000 }, (_, n) => log.schedule(`s${n}`, { everyMs: 5_000 }, `${n}`)),
  );
  expect(await failure(log.schedule("more", second, "x"))).toMatchObject({
    code: "too-large",
    outcome: "none",
  });
  await cluster.sleep(6_000);
  const { records, tail } = await log.read();
  expect([tail, new Set(records.map((one) => one.text())).size]).toEqual([1_000, 1_000]);
  await log.delete({ insist: true });
  await log.create();
  expect(await log.schedules()).toEqual([]);
});

test("a schedule at its quota waits, delays no other, is reported, and can be declared again", async () => {
  await using cluster = await start();
  const [full, { admin }] = [cluster.at(1).log("t/a/jobs"), await cluster.client(1)];
  await full.create();
  for (const log of [full, logAt(cluster)]) await log.schedule("s", second, "job");
  await admin.setQuota("t/*/", { bytes: 1 });
  await grows(logAt(cluster), 1);
  const { next } = await full.info();
  await grows(logAt(cluster), 3);
  expect((await full.schedule("s", second, "job")).nextAtMs).toBeLessThan(Date.now());
  expect(await failure(full.schedule("new", second, "job"))).toMatchObject({ code: "too-large" });
  expect([(await full.info()).next, Math.max(...gapsOf(await slotsIn(logAt(cluster))))]).toEqual([
    next,
    1_000,
  ]);
  await cluster.stop(1);
  await cluster.sleep(360_000);
  await cluster.open(1);
  await cluster.sleep(6_000);
  expect((await cluster.carillon(1, ["doctor"])).stdout).toMatch(
    /^!\tqueues\tschedule s of queue t\/a\/jobs .* due 6 min/m,
  );
  expect(await admin.metrics()).toContain('carillon_unmet_goals{kind="jobs-overdue"} 1');
  await admin.deleteQuota("t/*/");
  await until("the goal is met", async () => (await admin.unmet()).unmet.length === 0);
  expect((await cluster.at(1).log(full.name).info()).next).toBeGreaterThan(next);
});

slow.test("a tenant with more schedules than its group can serve takes no slot from another, and is named", async () => {
  const topology = withMeta(parseTopology({ nodes: three.nodes }));
  // At this distance, a group serves about 700 slots a second.
  await using cluster = await Cluster.start(topology, { delayMs: () => 180 });
  await cluster.settled();
  const { admin } = await cluster.client(1);
  await admin.setQuota("t/*/", { logs: 1_000 });
  const busy = Array.from({ length: 100 }, (_, n) => cluster.at(1).log(`t/busy/${n}`));
  const quiet = cluster.at(1).log("t/quiet/jobs");
  await Promise.all([quiet, ...busy].map((log) => log.create()));
  await quiet.schedule("s", { everyMs: 3_000 }, "job");
  const declare = (log: JobLog) => Array.from({ length: 60 }, (_, n) => log.schedule(`s${n}`, second, "job"));
  await Promise.all(busy.flatMap(declare));
  await cluster.sleep(25_000);
  expect(new Set(gapsOf(await slotsIn(quiet)))).toEqual(new Set([3_000]));
  const { unmet } = await admin.unmet();
  expect(unmet.map(({ text }) => text)).toEqual([
    expect.stringMatching(/behind with its schedules .* t\/busy\/ has/),
  ]);
  const [, ...advice] = unmet[0]!.next!.split(" ");
  expect((await cluster.carillon(1, advice)).stdout).toContain("s59");
  await Promise.all(busy.slice(5).map((log) => log.delete({ insist: true })));
  await until("the goal is met", async () => (await admin.unmet()).unmet.length === 0);
});

test("a schedule from the command line continues after a restore", async () => {
  await using cluster = await start();
  const run = async (...args: string[]): Promise<string> => {
    const ended = await cluster.carillon(1, args);
    expect(ended).toMatchObject({ code: 0 });
    return ended.stdout;
  };
  const file = join(cluster.directory(1), "../backup");
  await run("queue", "schedule", "jobs", "s", "job", "--cron", "* * * * * *");
  await grows(logAt(cluster), 2);
  await run("backup", "save", file);
  await logAt(cluster).delete({ insist: true });
  await run("backup", "restore", file);
  await grows(logAt(cluster), 2);
  expect(Math.min(...gapsOf(await slotsIn(logAt(cluster))))).toBe(1_000);
  expect(await run("queue", "schedules", "jobs")).toStartWith("s\t* * * * * *\tUTC\t");
  expect(await run("queue", "unschedule", "jobs", "s")).toBe("deleted schedule s\n");
});

test("the client returns the same schedule as the node", async () => {
  await using cluster = await start();
  const log = (await cluster.client(1)).log("jobs") as JobLog;
  for (const timing of [{ everyMs: 366 * dayMs }, { cron: "0 0 29 2 *" }]) {
    const declared = await log.schedule("s", timing, "job");
    expect(await logAt(cluster).schedules()).toEqual([{ ...declared, position: expect.any(String) }]);
  }
});

test("invalid schedules are refused, embedded and through the client", async () => {
  await using cluster = await start();
  const client = await cluster.client(1);
  for (const log of [logAt(cluster), client.log("jobs") as JobLog]) {
    for (
      const [timing, why] of [
        ["@daily", "either"],
        [{ ...second, cron: "@daily" }, "either"],
        [{ everyMs: 60 }, "from 1 second"],
        [{ ...second, timeZone: "UTC" }, "no time zone"],
        [{ cron: "@daily", timezone: "UTC" }, '"timezone" is unknown'],
        [{ cron: "@daily", timeZone: "Mars/Olympus" }, '"Mars/Olympus" is unknown'],
        [{ cron: "2030-01-01T00:00:00" }, "five or six"],
        [{ cron: "61 * * * *" }, "is invalid"],
        [{ cron: "* 2 * 3 0#L", timeZone: "Europe/Zurich" }, "matches no time"],
      ] as const
    ) {
      expect(await failure(log.schedule("s", timing as never, "job"))).toMatchObject({
        code: "bad-request",
        message: expect.stringContaining(why),
      });
    }
    expect(await failure(log.unschedule(".."))).toMatchObject({ code: "bad-request" });
    expect(await failure(log.schedule("s", second, "x".repeat(65_537)))).toMatchObject({ code: "too-large" });
    expect(await log.schedules()).toEqual([]);
  }
  expect(await failure((client.log("none") as JobLog).schedules())).toMatchObject({ code: "not-found" });
});
