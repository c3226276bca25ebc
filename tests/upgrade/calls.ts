/** Calls of jobs, quotas and erasure. A cluster that is mixed with 0.5.0, or held at its level, must serve them. */
import { expect } from "bun:test";
import type { JobTxn } from "../../mod.ts";
import type { Handle } from "./kit.ts";

/** Leaves no key, log or quota with the prefix. */
export async function useTenant(db: Handle, prefix: string): Promise<void> {
  await usePurge(db, prefix);
  await db.admin.setQuota(prefix, { keys: 10 });
  const log = db.log(`${prefix}jobs`);
  await log.create({ consumers: ["worker"] });
  await log.append("cancelled", { id: "a", delayMs: 30 * 86_400_000 });
  expect(await log.cancel("a")).toMatchObject({ cancelled: true });
  await db.txn().append(log.name, "job", { id: "b" }).commit();

  const worker = log.consumer("worker");
  const take = async () => (await worker.take({ waitMs: 50_000 })).jobs[0]!;
  await worker.settle({ retry: [(await take()).id], reason: "not yet" });
  await worker.settle({ fail: [(await take()).id], reason: "no" });
  expect(await log.replay("worker")).toMatchObject({ count: 1 });
  await worker.settle({ fail: [(await take()).id], reason: "again" });
  const [dead] = (await log.jobs({ state: "dead" })).jobs;
  expect(await log.replayJob(dead!.key)).toMatchObject({ changed: true });
  const job = await take();
  expect(job.text()).toBe("job");
  expect(await db.txn<JobTxn>().done(job).put(`${prefix}effect`, "once").commit()).toMatchObject({
    ok: true,
  });

  await log.schedule("daily", { cron: "0 0 * * *" }, "report");
  expect(await log.unschedule("daily")).toMatchObject({ existed: true });
  expect(await db.erase(prefix, { severalTenants: true })).toMatchObject({
    keys: 1,
    logs: 2,
    left: { keys: 0, logs: 0 },
  });
  expect(await db.admin.deleteQuota(prefix)).toMatchObject({ existed: true });
}

async function usePurge(db: Handle, prefix: string): Promise<void> {
  const key = `${prefix}cart`;
  await db.kv.put(key, "old", { ttlMs: 600_000 });
  const { expiresAtMs } = (await db.kv.get(key))!;
  await db.txn().put(key, "new", { keepTtl: true }).commit();
  const entry = (await db.kv.get(key))!;
  expect([entry.text(), entry.expiresAtMs]).toEqual(["new", expiresAtMs]);
  await db.kv.delete(key);
  await db.kv.purge({ prefix });
  await expect(db.kv.get(key, { at: entry.version })).rejects.toMatchObject({ code: "compacted" });
}
