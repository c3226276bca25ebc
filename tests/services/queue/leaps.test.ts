/** What a leap of the timestamps extends. */
import { expect, test } from "bun:test";
import { rmSync } from "node:fs";
import { CarillonError } from "../../../core/errors.ts";
import { parsePosition } from "../../../core/position.ts";
import type { Queue } from "../../../services/api.ts";
import { postponeQueues } from "../../../services/queue/postponement.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { startQueue } from "./job_kit.ts";

onVirtualTime();

const hourMs = 3_600_000;

test("a leap extends delays, but not jobs that a node with a later time has made due", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { cluster, log, consumer, take } = queue;
  await log.appendAll(["replayed", "released"]);
  await log.append("run", { id: "run", delayMs: hourMs });
  const { position } = await log.append("delayed", { id: "delayed", delayMs: hourMs });
  const [replayed, released] = await take();
  const jobOf = async (id: string) => (await log.jobs({ id })).jobs[0]!;
  const dueAtMs = (await jobOf("delayed")).dueAtMs!;
  await consumer.settle({ fail: [replayed!.id] });
  await log.replayJob(replayed!.key!);
  await log.runJob((await jobOf("run")).key);
  await consumer.settle({ release: [released!.id] });

  // The coordinator leaps from a time before those commands.
  const from = parsePosition(position)!.major;
  const leap = { since: 0, from, to: from + hourMs * 1_000, isInherited: false };
  postponeQueues(cluster.at("eu1").context, leap);
  const jobs = await take({ timeoutMs: 30_000 });
  expect(jobs.map((job) => job.text()).sort()).toEqual(["released", "replayed", "run"]);
  expect((await jobOf("delayed")).dueAtMs).toBe(dueAtMs + hourMs);
});

/** Three replicas with a delayed and a leased job, which have ten minutes left. */
async function startRunning() {
  const cluster = await startRegional({ regions: { eu: 3 }, durability: "sync" });
  const log = cluster.node("eu1").log("jobs");
  await log.create({ group: "eu", consumers: ["w"] });
  await log.append("leased");
  await log.append("delayed", { delayMs: 600_000 });
  await log.consumer("w").take({ leaseMs: 600_000 });
  await cluster.sleep(2_000);
  const { orderer } = cluster.at("eu1").context;
  const coordinator = orderer.coordinatorOf(orderer.topology.groups[0]!.id);
  const take = async (node: number): Promise<string[]> =>
    (await cluster.node(node).log("jobs").consumer("w").take({ timeoutMs: 30_000 })).jobs.map((job) =>
      job.text()
    );
  return {
    cluster,
    coordinator,
    followers: cluster.ids.filter((id) => id !== coordinator),
    take,
    /** By how many hours the delay has been extended. */
    async addedHours(node: number): Promise<number> {
      const { jobs } = await (cluster.node(node).log("jobs") as Queue).jobs({ state: "delayed" });
      return Math.round((jobs[0]!.dueAtMs! - Date.now()) / hourMs) + 0;
    },
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

/** Moves the timestamps of all nodes an hour ahead. */
async function leap(cluster: Cluster, node: number): Promise<void> {
  const { multiGroup, timekeeping } = cluster.at(node).context.orderer;
  multiGroup.observe(timekeeping.now() + hourMs * 1_000);
  await cluster.sleep(500);
}

/** Delays the commands that a node proposes, until the result is called. */
function holdProposals(cluster: Cluster, node: number): () => void {
  const { orderer } = cluster.at(node).context;
  const [{ propose }, held] = [orderer, [] as Parameters<typeof orderer.propose>[]];
  orderer.propose = (...proposal) => void held.push(proposal);
  return () => {
    orderer.propose = propose;
    for (const proposal of held) orderer.propose(...proposal);
  };
}

for (const fault of ["fails", "restarts", "is slow", "is slow and leaps again"]) {
  slow.test(`no job is early if the coordinator ${fault} at a leap`, async () => {
    await using running = await startRunning();
    const { cluster, coordinator, followers, take } = running;
    const release = holdProposals(cluster, coordinator);
    await leap(cluster, coordinator);
    if (fault === "fails" || fault === "restarts") cluster.kill(coordinator);
    if (fault === "restarts") await cluster.open(coordinator);
    if (fault === "is slow and leaps again") await leap(cluster, coordinator);
    const takes = Promise.all((fault === "restarts" ? cluster.ids : followers).map(take));
    await cluster.sleep(3_000);
    if (fault.startsWith("is slow")) release();
    expect((await takes).flat()).toEqual([]);
    await cluster.sleep(10_000);
    expect(await take(followers[0]!)).toEqual([]);
    // Reported times leave the leaps out, so each job has been extended exactly once.
    expect(await running.addedHours(followers[0]!)).toBe(0);
  });
}

for (const disk of ["its", "an empty"]) {
  slow.test(`a replica that was down at a leap takes no job before the extension, with ${disk} disk`, async () => {
    await using running = await startRunning();
    const { cluster, coordinator, followers: [absent, other], take } = running;
    await cluster.stop(absent!);
    if (disk === "an empty") rmSync(cluster.directory(absent!), { recursive: true });
    // After a shorter downtime, it would resume at its former time, and see the leap itself.
    await cluster.sleep(10_000);
    const releases = [coordinator, other!].map((node) => holdProposals(cluster, node));
    if (disk === "its") await leap(cluster, coordinator);
    else {
      // Since the clocks agree with the timestamps, nothing shows the new node that there was a leap.
      for (const node of cluster.ids) cluster.machine(node).clock.step(hourMs);
      await cluster.sleep(33_000);
    }
    await cluster.open(absent!);
    const taken = take(absent!);
    await cluster.sleep(3_000);
    for (const release of releases) release();
    expect(await taken).toEqual([]);
  });
}

slow.test("a restarted replica takes jobs while another one hangs", async () => {
  await using running = await startRunning();
  const { cluster, coordinator, followers: [restarted, other] } = running;
  await cluster.restart([restarted!]);
  await cluster.ready();
  await cluster.node(coordinator).log("jobs").append("new");
  const resume = cluster.pause(other!);
  const { jobs } = await cluster.node(restarted!).log("jobs").consumer("w").take();
  resume();
  expect(jobs.map((job) => job.text())).toEqual(["new"]);
});

slow.test("a restarted replica takes no job while the others are too busy to order the extension", async () => {
  await using running = await startRunning();
  const { cluster, coordinator, followers: [absent, other], take } = running;
  await cluster.stop(absent!);
  await cluster.sleep(10_000);
  const releases = [coordinator, other!].map((node) => {
    const { orderer } = cluster.at(node).context;
    const { propose } = orderer;
    orderer.propose = (_group, _payload, refused) => refused(new CarillonError("overloaded", "Cannot order"));
    return () => orderer.propose = propose;
  });
  await leap(cluster, coordinator);
  await cluster.sleep(6_000);
  await cluster.open(absent!);
  expect(await failure(take(absent!))).toMatchObject({ code: "overloaded", outcome: "none" });
  for (const release of releases) release();
  expect(await take(absent!)).toEqual([]);
});
