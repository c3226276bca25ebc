/** A queue of an earlier release continues after an upgrade, and gets the new commands. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { failure } from "../harness/failure.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { RealCluster } from "../harness/real_cluster.ts";
import { reachesLevel, restart } from "./kit.ts";

needsRelease("c2bd5cb")("a consumer keeps working through an upgrade", async () => {
  await using older = await OlderRelease.of("c2bd5cb");
  await using cluster = await RealCluster.start({ command: older.command });
  await using first = await open(cluster.nodes[0]!.url);
  await using last = await open(cluster.nodes[2]!.url);
  const log = first.log("jobs");
  await log.create();
  await log.appendAll(["a", "b", "c"]);
  await log.consumer("c").seek(0);
  const [viaFirst, viaLast] = [log.consume("c"), last.log("jobs").consume("c")];
  await (await viaFirst.next()).value!.done();
  await (await viaLast.next()).value!.fail("no");
  await (await viaFirst.next()).value!.release();
  expect(await last.log("jobs").consumer("c").info()).toMatchObject({ done: 1, failed: 1, waiting: 1 });
  await (await viaLast.next()).value!.done();

  const next = viaLast.next();
  await restart(cluster.nodes);
  await log.append("later", { delayMs: 100 });
  const job = (await next).value!;
  await job.done();
  expect([job.text(), job.tries]).toEqual(["later", 1]);
  expect(await log.consumer("c").info()).toMatchObject({ done: 3, failed: 1, waiting: 0, retried: 0 });
}, 120_000);

needsRelease("1c42a026")(
  "a worker runs beside 0.3.0, and schedules are refused until all nodes are upgraded",
  async () => {
    await using older = await OlderRelease.of("1c42a026");
    await using cluster = await RealCluster.start({ nodes: 2, command: older.command });
    await using carillon = await open(cluster.nodes[0]!.url, { nearest: false, discover: false });
    const log = carillon.log("jobs");
    await log.create({ consumers: ["c"] });
    const schedule = (timeoutMs: number) => log.schedule("s", { everyMs: 1_000 }, "slot", { timeoutMs });
    for (const node of cluster.nodes) {
      expect(await failure(schedule(3_000))).toMatchObject({ code: "joining", outcome: "none" });
      // The back-off outlasts the request that leases, so the worker sends one that only waits.
      const worker = log.work("c", ({ tries }) => tries === 1 && Promise.reject(new Error("no")), {
        limit: 2,
        onError() {},
      });
      await log.append("job");
      await worker.stopped;
      await restart([node]);
    }
    await reachesLevel(cluster.nodes[0]!, currentLevel);
    await schedule(30_000);
    await log.work("c", () => {}, { limit: 1 }).stopped;
    expect(await log.consumer("c").info()).toMatchObject({ done: 3, retried: 2, failed: 0 });
  },
  120_000,
);
