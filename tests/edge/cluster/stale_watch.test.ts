/** A watch that began with the old entries of a recovered source is ended, even if the first repair is incomplete. */
import { expect } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { kvService } from "../../../services/machines/command.ts";
import { opOwn } from "../../../services/machines/kv/moves.ts";
import { holdingsCall } from "../../../services/move/keys/holdings.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { before, forceUnprepared, loseSin, repair, startLagging, stopCopies, syd } from "./lagging.ts";

slow.test("a repair that cannot check every group leaves a stale copy to the next, which ends its watches", async () => {
  await using cluster = await startLagging();
  const { kv, admin } = cluster.node("fra");
  await kv.put("sin/t/a", "old");
  const own = before(cluster, kvService, opOwn);
  await stopCopies(cluster);
  await kv.put("sin/t/a", "new");
  await admin.moveKeys("fra", { prefix: "sin/t/" });
  (await own)();
  await loseSin(cluster);
  await forceUnprepared(cluster);
  const { entry, position: after } = await until("a read", () => kv.read("sin/t/a").catch(() => null));
  expect(entry?.text()).toBe("old");

  const { peers } = cluster.at("fra").context;
  const call = peers.call.bind(peers);
  peers.call = (operation, groups, ...rest) =>
    operation.name === holdingsCall.name && groups[0] === syd
      ? Promise.reject(new CarillonError("unreachable", "Cannot ask", { retryable: true }))
      : call(operation, groups, ...rest);
  const [finished] = await Promise.allSettled([admin.finishRecovery(["sin"])]);
  peers.call = call;
  await repair(cluster);
  const watch = kv.watch({ prefix: "sin/t/" }, { after })[Symbol.asyncIterator]();
  expect((await failure(watch.next())).code).toBe("compacted");
  expect(finished).toMatchObject({
    reason: { outcome: "applied", message: expect.stringContaining("recover --repair") },
  });
});
