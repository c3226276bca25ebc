/** A write that needs an existing key adds none. */
import { expect, test } from "bun:test";
import { open } from "../../../mod.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

test("at the quota of keys, an update or a compare-and-set of a missing key fails its condition", async () => {
  await using node = await open();
  await node.admin.setQuota("t/", { keys: 1 });
  await node.kv.put("t/0", "");
  const { version } = (await node.kv.get("t/0"))!;
  let count = 0;
  await until("new keys are refused", () => node.kv.put(`t/${++count}`, "").then(() => false, () => true));
  expect(await node.kv.update("t/none", "")).toMatchObject({ ok: false });
  expect(await node.kv.put("t/none", "", { ifVersion: version })).toMatchObject({ ok: false });
});
