/** Forwarded calls to a region that stops responding without closing its connections. */
import { expect } from "bun:test";
import { slow } from "../harness/slow.ts";
import { nodesOf, prefixOf, startRegions } from "../harness/virtual_regions.ts";

slow.test("a read right after its region froze is refused within three seconds", async () => {
  await using cluster = await startRegions(3);
  const key = `${prefixOf(2)}key`;
  const callers = [...nodesOf(0), ...nodesOf(1)].map((node) => cluster.at(node).kv);
  await Promise.all(callers.map((kv) => kv.put(key, "value")));
  const resumes = nodesOf(2).map((node) => cluster.pause(node));

  const began = performance.now();
  const codes = await Promise.all(callers.map((kv) => kv.get(key).catch((error) => error.code)));
  const tookMs = performance.now() - began;
  for (const resume of resumes) resume();
  expect(tookMs).toBeLessThanOrEqual(3_000);
  for (const code of codes) expect(["no-quorum", "unreachable"]).toContain(code);
});
