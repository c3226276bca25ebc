/** A queue with many delayed records survives a backup. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { listedMax } from "../../services/queue/backup.ts";
import { Cluster } from "../harness/cluster.ts";

// A backup lists the first number, and has the second in pages.
test.each([listedMax.waiting - 660, listedMax.delays + 1_000])(
  "%d delays are saved and restored",
  async (count) => {
    await using cluster = await Cluster.start(parseTopology({ nodes: [{ name: "n1" }] }));
    await cluster.ready();
    const log = cluster.node("n1").log("jobs");
    await log.create();
    for (let n = 0; n < count; n += 1_000) {
      await log.appendAll(Array(1_000).fill(""), { delayMs: 3_600_000 });
    }
    await log.consumer("early").take();
    const file = `${cluster.directory("n1")}.backup`;
    expect(await cluster.carillon("n1", ["backup", "save", file])).toMatchObject({ code: 0 });
    await log.delete({ insist: true });
    expect(await cluster.carillon("n1", ["backup", "restore", file])).toMatchObject({ code: 0 });
    for (const name of ["early", "late"]) {
      await log.consumer(name).take();
      expect(await log.consumer(name).info()).toMatchObject({ delayed: count, leased: 0 });
    }
  },
);
