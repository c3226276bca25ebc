/** An operator's scripts, which copy the programs' data to an empty node with the command line of an earlier release. */
import { expect } from "bun:test";
import type { LocalCarillon } from "../../../mod.ts";
import { until } from "../../harness/until.ts";
import type { Handle } from "../kit.ts";

export interface Site {
  readonly db: Handle;
  readonly url: string;
  /** Returns the output. Throws unless it exits with 0. */
  carillon(url: string, args: readonly string[], input?: string): Promise<string>;
  /** Of the same release and command level. */
  emptyNode(): Promise<Handle & Pick<LocalCarillon, "url">>;
  newPath(): string;
}

type Script = (site: Site) => Promise<void>;

/** By release, in the order in which they run. */
export const scripts = {
  "0.5.0": { backup, export: exportAll, "backup with a reminder": withReminder(backup) },
} as const satisfies Record<string, Record<string, Script>>;

async function backup({ db, url, carillon, emptyNode, newPath }: Site): Promise<void> {
  const file = newPath();
  await carillon(url, ["backup", "save", file]);
  await using target = await emptyNode();
  await carillon(target.url!, ["backup", "restore", file]);
  expect(await entriesOf(target)).toEqual(await entriesOf(db));
  expect(await queuesOf(target)).toEqual(await queuesOf(db));
}

async function exportAll(site: Site): Promise<void> {
  const { db, url, carillon } = site;
  await using target = await site.emptyNode();
  await carillon(target.url!, ["kv", "import"], await carillon(url, ["kv", "ls", "--ndjson"]));
  expect(await entriesOf(target)).toEqual(await entriesOf(db));
  const { name } = (await db.logs())[0]!;
  await copyLog(site, name, target.url!);
  expect(await recordsOf(target, name)).toEqual(await recordsOf(db, name));
}

async function copyLog({ url, carillon }: Site, name: string, target: string): Promise<void> {
  await carillon(target, ["log", "import", name], await carillon(url, ["log", "read", name, "--ndjson"]));
}

/** Runs the script while a queue has a delayed job that is older than its retention allows. */
function withReminder(script: Script): Script {
  return async (site) => {
    const log = site.db.log("reminders");
    await log.create({ consumers: ["mailer"], retention: { records: 2 } });
    try {
      await log.append("first");
      await log.append("remind ada", { delayMs: 86_400_000 });
      await log.appendAll(["a", "b", "c"]);
      const { jobs } = await log.consumer("mailer").take({ limit: 4 });
      await log.consumer("mailer").settle({ done: jobs.map(({ id }) => id) });
      await until("retention has run", async () => (await log.info()).first === 3);
      await script(site);
    } finally {
      await log.delete({ insist: true });
    }
  };
}

async function entriesOf(db: Handle): Promise<unknown[]> {
  const { entries } = await db.kv.scan({ limit: 1_000 });
  expect(entries.length).toBeWithin(100, 1_000);
  return entries.map((one) => [one.key, one.type, one.text(), one.expiresAtMs !== undefined]);
}

async function recordsOf(db: Handle, name: string): Promise<unknown[]> {
  const { records } = await db.log(name).read({ limit: 1_000 });
  expect(records.length).toBeWithin(1, 1_000);
  return records.map((one) => [one.offset, one.appendedAtMs, one.type, one.text()]);
}

async function queuesOf(db: Handle): Promise<unknown[]> {
  return await Promise.all((await db.logs()).map(async ({ name, group, retention }) => ({
    name,
    group,
    retention,
    records: await recordsOf(db, name),
    consumers: (await db.log(name).consumers()).map((one) => [one.name, one.waiting, one.delayed]),
    schedules: (await db.log(name).schedules()).map((one) => [one.name, one.cron, one.nextAtMs]),
  })));
}
