/**
 * Applications as they were written for 0.5.0. Each checks its own results, and keeps its data below `at`, or in the
 * second group below `index/` and `at`. Never adapt one to a later release: sustained_controls.release.test.ts runs it on its own.
 */
import { deepStrictEqual, ok } from "node:assert/strict";
import type { CarillonError, JobTxn } from "../../../mod.ts";
import { until } from "../../harness/until.ts";
import type { Handle } from "../kit.ts";

type Program = (db: Handle, at: string, isLong: boolean) => Promise<void>;

const patient = { timeoutMs: 120_000 };

/** By release, in the order in which they run. */
export const programs: Readonly<Record<"0.5.0", Readonly<Record<string, Program>>>> = {
  "0.5.0": { sessions, transfers, consumer, worker, "bulk load": bulkLoad, crawler },
};

/** Rewrites expiring keys, while a watch must see every write in order. */
async function sessions({ kv }: Handle, at: string): Promise<void> {
  const [prefix, count] = [`${at}session/`, 1_000];
  const { position } = await kv.scan({ prefix });
  const written: string[] = [];
  const seen: string[] = [];
  const watch = async (): Promise<void> => {
    for await (const change of kv.watch({ prefix }, { after: position })) {
      if (change.kind === "put" && seen.push(`${change.entry.version} ${change.entry.text()}`) === count) {
        return;
      }
    }
  };
  const write = async (n: number): Promise<void> => {
    const put = await untilAdmitted(() =>
      kv.put(prefix + n % 100, `${n}`, {
        ...patient,
        ttlMs: 3_600_000,
        idempotencyKey: prefix + n,
      })
    );
    ok(put.ok);
    written.push(`${put.version} ${n}`);
  };
  await Promise.all([watch(), repeat(count, 16, write)]);
  deepStrictEqual(seen, written.sort());
}

/** Conflicting transactions across both groups. */
async function transfers(db: Handle, at: string): Promise<void> {
  const sides = [[`${at}account/`, -1], [`index/${at}account/`, 1]] as const;
  await repeat(120, 6, (n) =>
    db.transact(async (tx) => {
      for (const [prefix, amount] of sides) {
        const key = prefix + n % 5;
        tx.put(key, { json: ((await tx.get(key))?.json<number>() ?? 0) + amount });
      }
    }, patient));
  for (const [prefix, amount] of sides) {
    deepStrictEqual(
      (await db.kv.scan({ prefix })).entries.map((one) => one.json()),
      Array(5).fill(24 * amount),
    );
  }
}

/** Of 300 jobs, some are delayed, some retried and some dead-lettered. */
async function consumer(db: Handle, at: string): Promise<void> {
  const log = db.log(`${at}mails`);
  await log.create({ consumers: ["mailer"] });
  await repeat(300, 16, (n) => log.append({ json: n }, { ...patient, ...n % 3 === 0 && { delayMs: 50 } }));
  const finished = new Set<number>();
  for await (const job of log.consume("mailer", { batch: 32, leaseMs: 120_000 })) {
    const n = job.json<number>();
    if (n % 10 === 0 && job.tries === 1) {
      await job.retry(10);
      continue;
    }
    await (n % 50 === 1 ? job.fail("no such address") : job.done());
    if (finished.add(n).size === 300) break;
  }
  const { done, failed, retried, waiting } = await log.consumer("mailer").info();
  deepStrictEqual({ done, failed, retried, waiting }, { done: 294, failed: 6, retried: 30, waiting: 0 });
}

/** Each job has its effect once, under a quota. It leaves a schedule, and delayed jobs with ids. */
async function worker(db: Handle, at: string): Promise<void> {
  await db.admin.setQuota(`${at}shop/`, { keys: 1_000 });
  const log = db.log(`${at}shop/orders`);
  await log.create({ consumers: ["billing"] });
  await log.schedule("report", { cron: `0 0 1 ${(new Date().getMonth() + 6) % 12 + 1} *` }, "report");
  await repeat(
    200,
    16,
    (n) =>
      db.txn().append(log.name, { json: n }).append(log.name, "remind", {
        id: `${n}`,
        delayMs: 30 * 86_400_000,
      }).commit(patient),
  );
  await log.work("billing", async (job) => {
    const n = job.json<number>();
    if (n % 10 === 0 && job.tries === 1) return await job.retry(10, "declined");
    const txn = db.txn<JobTxn>().done(job).sum(`${at}shop/billed`, n);
    await (n % 2 === 0 ? txn.cancel(log.name, `${n}`) : txn).commit(patient);
  }, { concurrency: 16, leaseMs: 120_000, limit: 220 }).stopped;
  const { done, delayed } = await log.consumer("billing").info();
  deepStrictEqual([done, delayed, (await db.kv.get(`${at}shop/billed`))?.json()], [200, 100, 199 * 100]);
}

/** Starts 50 transactions of 800 keys at once, each for both groups. */
async function bulkLoad(db: Handle, at: string): Promise<void> {
  const prefixes = [`${at}row/`, `index/${at}row/`];
  await repeat(50, 50, (batch) =>
    untilAdmitted(() => {
      const txn = db.txn();
      for (let row = 0; row < 400; row++) {
        for (const prefix of prefixes) txn.put(`${prefix}${batch}/${row}`, "x");
      }
      return txn.commit(patient);
    }));
  for (const prefix of prefixes) {
    deepStrictEqual((await db.kv.count({ prefix, ...patient })).count, 50 * 400);
    await untilAdmitted(() => db.kv.deleteRange({ prefix }, patient));
    deepStrictEqual((await db.kv.scan({ prefix })).entries, []);
  }
}

/** An embedded node refuses writes while its disk is behind. */
export async function untilAdmitted<T>(write: () => Promise<T>): Promise<T> {
  const attempt = (): Promise<{ result: T } | null> =>
    write().then(
      (result) => ({ result }),
      (error: CarillonError) => error.code === "overloaded" ? null : Promise.reject(error),
    );
  return (await until("the write is admitted", attempt, patient.timeoutMs)).result;
}

/**
 * Rewrites the same long keys. Its data stays small, but each `transact` leaves an idempotency record that names them.
 * Those of a long run take about 40 MB.
 */
async function crawler(db: Handle, at: string, isLong: boolean): Promise<void> {
  const [prefix, count] = [`${at}page/`, isLong ? 5_000 : 300];
  const keys = Array.from({ length: 40 }, (_, n) => `${prefix}https://shop.example/${n}?`.padEnd(220, "x"));
  await repeat(count, 4, (n) =>
    untilAdmitted(() =>
      db.transact((tx) => {
        for (const key of keys) tx.put(key, { json: n });
      }, patient)
    ));
  const values = (await db.kv.scan({ prefix })).entries.map((one) => one.json());
  deepStrictEqual(values, keys.map(() => values[0]));
}

/** Throws only once all callers have ended, so that none disturbs the next program. */
async function repeat(count: number, callers: number, call: (n: number) => Promise<unknown>): Promise<void> {
  let next = 0;
  const results = await Promise.allSettled(Array.from({ length: callers }, async () => {
    while (next < count) await call(next++);
  }));
  for (const result of results) if (result.status === "rejected") throw result.reason;
}
