/**
 * A node that starts is ready once its replicas hold what its journal does: not while local
 * reads still miss old keys.
 */
import { expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "../../../mod.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

test("a node that reports ready has replayed all its data", async () => {
  const data = await mkdtemp(join(tmpdir(), "carillon-replayed-"));
  try {
    const first = await open({ data });
    for (let round = 0; round < 20; round++) {
      await Promise.all(
        Array.from({ length: 200 }, (_, key) => first.kv.put(`key ${round} ${key}`, "x".repeat(1_000))),
      );
    }
    await first.kv.put("last", "written");
    await first.close();
    await using second = await open({ data, readyWithinMs: 0 });
    for (let ready = false; !ready;) {
      const [{ notReady }, last] = await Promise.all([
        second.status(),
        second.kv.get("last", { consistency: "local" }),
      ]);
      ready = notReady.length === 0;
      if (ready) expect(last?.text()).toBe("written");
      else await new Promise((resolve) => setImmediate(resolve));
    }
  } finally {
    await rm(data, { recursive: true, force: true });
  }
});
