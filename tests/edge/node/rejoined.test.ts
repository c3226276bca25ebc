/** When a node that has lost its disk records that its journal can be trusted again. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { DiskJournal } from "../../../edge/storage/journal/disk_journal.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { until } from "../../harness/until.ts";

test(
  "the superblock says that a node votes only after its last records are durable",
  reaching(["rejoin: the last records are not durable yet"], async () => {
    const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });
    await using cluster = await Cluster.start(topology, { durability: "sync" });
    await cluster.ready();
    await cluster.node(1).kv.put("a", "1");
    const { append } = DiskJournal.prototype;
    const disk = Promise.withResolvers<void>();
    await cluster.restart([3], wipe);
    using rejoined = spyOn(DiskJournal.prototype, "rejoined");
    const votes = () => cluster.running(3).view().groups[0]!.voting;
    using _ = spyOn(DiskJournal.prototype, "append").mockImplementation(
      function (this: DiskJournal, ...args) {
        if (votes()) void disk.promise.then(() => append.apply(this, args));
        else append.apply(this, args);
      },
    );
    await until("n3 votes", votes);
    await cluster.sleep(100);
    expect(rejoined).not.toHaveBeenCalled();
    disk.resolve();
    await until("n3 records that it votes", () => rejoined.mock.calls.length > 0);
  }),
);
