/** Every command passes the check of its level before it is proposed. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { Upgraded } from "../../../services/call/levels/upgraded.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const newCluster = closedAfterEach(afterEach);

test("beside an older node, a command is not proposed if the check of its level refuses it", async () => {
  const { kv } = newCluster({}).services[0]!;
  const refusal = new CarillonError("joining", "Cannot write yet: n2 must be upgraded first");
  await kv.put("a", "kept");
  using _check = spyOn(Upgraded.prototype, "checkBase").mockImplementation(() => Promise.reject(refusal));
  await expect(kv.put("a", "new")).rejects.toMatchObject({ code: "joining" });
  expect((await kv.get("a"))?.text()).toBe("kept");
});
