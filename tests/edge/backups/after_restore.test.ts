/** The backup that follows a restore. */
import { afterAll, expect, test } from "bun:test";
import { existsSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { nextDueMs, soonMs } from "../../../edge/backups/schedule/due.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { metric, start } from "./scheduled.ts";

onVirtualTime();
const root = mkdtempSync(join(tmpdir(), "carillon-after-restore-"));
afterAll(() => rmSync(root, { recursive: true, force: true }));

slow.test("all regions make one backup once restored data is open", async () => {
  const to = join(root, "backups");
  const stored = () => existsSync(to) ? readdirSync(to).filter((name) => !name.startsWith(".")) : [];
  // No regular backup may fall into the test.
  const minutes = [1_440, 1_400, 1_300, 1_000].find((one) => Date.now() / 60_000 % one < one - 30);
  await using cluster = await start({ to, every: `${minutes}m` }, { eu: 1, us: 1 });
  const { admin } = cluster.node("eu1");
  await admin.beginRestore("monday", { groups: ["us"] });
  await cluster.sleep(120_000);
  expect(stored()).toEqual([]);
  await admin.finishRestore({ groups: ["us"] });
  await cluster.sleep(300_000);
  expect(stored().length).toBe(1);
  expect(readdirSync(join(to, stored()[0]!)).sort()).toEqual(["eu", "us"]);
  expect(await metric(cluster, "eu1", "last_success_timestamp_seconds")).toBeGreaterThan(0);
});

test("it gives way to a regular backup that follows soon, and is not repeated", () => {
  const everyMs = 6 * soonMs;
  expect(nextDueMs(1, everyMs, 2)).toBe(2);
  expect(nextDueMs(3, everyMs, 2)).toBe(everyMs);
  expect(nextDueMs(1, everyMs, everyMs - soonMs)).toBe(everyMs);
});
