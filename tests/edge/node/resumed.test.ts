/** A node that was frozen for so long that its links have closed. */
import { expect } from "bun:test";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { regionalTopology } from "../../harness/virtual_regions.ts";

slow.test.each(["udp", "h2"] as const)(
  "a resumed node does not count its pause as an outage, over %s",
  async (driver) => {
    await using cluster = await Cluster.start(regionalTopology(1), {
      delayMs: (from, to) => from === to ? 0 : 20,
      options: () => ({ links: { driver } }),
    });
    await cluster.settled();
    const resume = cluster.pause(3);
    await cluster.sleep(20_000);
    await cluster.at(1).kv.put("key", "value");
    resume();
    const reads = Array.from({ length: 20 }, async (_, step) => {
      await cluster.sleep(1 + 20 * step);
      return await cluster.at(3).kv.get("key").then((entry) => entry?.text(), (error) => error.code);
    });
    expect(new Set(await Promise.all(reads))).toEqual(new Set(["value"]));
  },
);
