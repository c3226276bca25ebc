/** The deletion of a range that takes longer than one request may. */
import { expect, spyOn, test } from "bun:test";
import { errorFrom } from "../../../core/reasons.ts";
import { erasedPerCommand } from "../../../services/machines/kv/machine.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();
const range = { prefix: "eu/" };

slow.test("a page ends early, a timeout says how far it got, and the command finishes", async () => {
  await using cluster = await startRegional({ regions: { eu: 2 }, delayMs: () => 20 });
  const total = 12 * erasedPerCommand + 1_000;
  for (let from = 0; from < total; from += 1_000) {
    const txn = cluster.node("eu1").txn();
    for (let n = from; n < from + 1_000; n++) txn.put(`eu/${n}`, "");
    await txn.commit();
  }
  const { kv } = await cluster.client("eu1");
  const left = async () => (await kv.count(range)).count;
  expect(await kv.deleteRange(range, { paged: true, timeoutMs: 150 })).toMatchObject({
    deleted: erasedPerCommand,
    more: true,
  });

  const error = await kv.deleteRange(range, { timeoutMs: 150 }).catch((error) => error);
  expect(error).toMatchObject({ code: "timeout", outcome: "unknown" });
  expect(error.message).toContain(`at least ${error.facts.deleted} entries have been deleted`);
  await cluster.sleep(1_000);
  const rest = await left();
  expect(error.facts.deleted).toBeWithin(erasedPerCommand, total - erasedPerCommand - rest + 1);

  expect(rest).toBeGreaterThan(5 * erasedPerCommand);
  expect(await cluster.carillon("eu1", ["kv", "del", "--prefix", "eu/", "--timeout", "150ms"])).toMatchObject(
    { code: 0, stdout: `${rest}\n` },
  );
  expect(await left()).toBe(0);
});

test("a timeout before the first step names the deletion", async () => {
  await using cluster = await startRegional({ regions: { eu: 1 } });
  using _ = spyOn(cluster.at("eu1").context.orderer, "propose").mockImplementationOnce((
    _group,
    _bytes,
    refused,
  ) => refused(errorFrom("timeout", { action: "order a command", text: "its deadline passed" })));
  expect(await cluster.node("eu1").kv.deleteRange(range).catch((error) => error)).toMatchObject({
    outcome: "none",
    message: "Cannot delete a range of keys: its deadline passed",
  });
});
