/** A move is cancelled while a transaction on one of its keys is undecided, as when the move's target has just failed. */
import { expect, spyOn, test } from "bun:test";
import { HostOrderer } from "../../../edge/node/host/orderer.ts";
import { parkingService } from "../../../services/machines/command.ts";
import { until } from "../../harness/until.ts";
import { again, inDirectory, Node, topologyOf } from "../storage/checkpoints/kit.ts";

test("the cancel waits for no parked command, and blocks no other key of the range", async () => {
  await inDirectory(async (directory) => {
    const groups = [{ name: "near", keys: [{ to: "m" }] }, { name: "far", keys: [{ from: "m" }] }];
    const node = await Node.start(await topologyOf(1, { groups }), 1, directory, "sync");
    const { services } = node;
    const { propose } = HostOrderer.prototype;
    using _ = spyOn(HostOrderer.prototype, "propose").mockImplementation(
      function (this: HostOrderer, group, payload, ...rest) {
        if (payload[0] !== parkingService) propose.call(this, group, payload, ...rest);
      },
    );
    try {
      for (const key of ["g1", "z"]) await again(() => services.kv.put(key, "old"));
      services.txn().put("g1", "new").put("z", "new").commit().catch(() => {});
      const { parking } = services.replicas.find(({ home }) => home === 1)!;
      await until("the transaction is parked", () => !parking.isEmpty);
      const concurrent = { settled: 0, commit: () => Promise.resolve(false) };
      await services.reclaimKeys({
        source: 1,
        target: 2,
        from: "g",
        to: "i",
        number: 1,
        attempt: 7,
        concurrent,
      });
      expect((await services.kv.put("g2", "free")).ok).toBe(true);
      expect([...parking.all]).toHaveLength(1);
    } finally {
      await node.stop();
    }
  });
}, 60_000);
