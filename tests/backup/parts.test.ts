/** Parts with one time form one backup, also while data moves between them. */
import { expect, test } from "bun:test";
import { parsePosition } from "../../core/position.ts";
import { type BackupSection, writeBackup } from "../../edge/backups/file/content.ts";
import { type BackupSource, joinParts } from "../../edge/backups/restore/parts.ts";
import { timeOfMajor } from "../../services/machines/log/time.ts";
import { Transfers } from "../gathering/transfers.ts";
import { failure } from "../harness/failure.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { atEachStep, eu, Moving, us } from "../services/log/moving.ts";

onVirtualTime();

const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

async function stored(name: string, file: AsyncIterable<Uint8Array>): Promise<BackupSource> {
  const chunks = await Array.fromAsync(file);
  return {
    name,
    async *open() {
      yield* chunks;
    },
  };
}

/** One part for each group. */
async function partsOf(moving: Moving): Promise<BackupSource[]> {
  const now = await moving.within(moving.a.backup());
  now.close();
  const at = timeOfMajor(parsePosition(now.position)!.major) + 1;
  const parts = Promise.all(["eu", "us", "asia"].map(async (group) => {
    const part = await moving.a.backup({ groups: [group], at });
    return await stored(group, writeBackup(part, String(at)));
  }));
  moving.cluster.sequencer.pass(2_000);
  return await moving.within(parts);
}

async function sectionsOf(parts: readonly BackupSource[]): Promise<BackupSection[]> {
  return await Array.fromAsync((await joinParts(parts)).sections());
}

/** The keys and logs, one line each, and the counts of the first block. */
async function linesOf(parts: readonly BackupSource[]): Promise<string[]> {
  return (await sectionsOf(parts)).flatMap(({ kind, content }) => {
    if (kind === "head") {
      return `${content.keys} keys, ${content.logs} logs, lacks ${content.missing?.groups}`;
    }
    if (kind === "keys") return content.map(({ key, bytes }) => `key ${text(key)}=${text(bytes)}`);
    if (kind === "records") return content.map(({ bytes }) => `record ${text(bytes)}`);
    return kind === "end" || kind === "jobs" ? [] : `${kind} ${content.name}`;
  }).sort();
}

test("parts have each key once, with its latest value, at every step of a move", async () => {
  let twice = 0;
  await atEachStep(async (moving, commands) => {
    const { a, cluster } = moving;
    for (const key of ["a", "g1", "g2", "z"]) await a.kv.put(key, "1");
    const concurrent = { settled: 0, commit: () => Promise.resolve(true) };
    const move = { source: eu, target: us, from: "g", to: "i", number: 1, attempt: 7, concurrent };
    const isStopped = await moving.interrupted(
      commands,
      (driver) => driver.moveKeys(move, new AbortController().signal),
    );
    const parts = await partsOf(moving);
    expect(await linesOf(parts)).toEqual([
      "4 keys, 0 logs, lacks undefined",
      ...["a", "g1", "g2", "z"].map((key) => `key ${key}=1`),
    ]);
    if (cluster.services[0]!.stats().replicas.every(({ kv }, index) => index > 1 || kv!.entries === 3)) {
      twice++;
    }
    return isStopped;
  });
  // Before and after the hand-over, and when the target owns them.
  expect(twice).toBeGreaterThanOrEqual(3);
});

test("parts have each log once at every step of a move, and none that was deleted after it", async () => {
  let deletions = 0;
  await atEachStep(async (moving, commands) => {
    const jobs = moving.a.log("jobs");
    await jobs.create({ group: "eu", consumers: ["worker"] });
    await jobs.append("one");
    await moving.a.log("unwritten").create({ group: "eu" });
    // The group that they return to has a record of the earlier move.
    await moving.finish(moving.task(eu, us));
    const task = moving.task(us, eu);
    const isStopped = await moving.begin(task, commands);
    const lines = [
      "0 keys, 2 logs, lacks undefined",
      "consumer worker",
      "log jobs",
      "log unwritten",
      "record one",
    ];
    expect(await linesOf(await partsOf(moving))).toEqual(lines);
    if (moving.stages.get(task.number) === "moved") {
      await moving.within(jobs.append("two"));
      expect(await linesOf((await partsOf(moving)).reverse())).toEqual([...lines, "record two"]);
      await moving.within(jobs.delete({ insist: true }));
      expect(await linesOf(await partsOf(moving))).toEqual([
        "0 keys, 1 logs, lacks undefined",
        "log unwritten",
      ]);
      deletions++;
    }
    return isStopped;
  });
  expect(deletions).toBeGreaterThan(1);
});

test("missing parts are named, and files of different backups are refused", async () => {
  await using moving = new Moving();
  await moving.a.kv.put("z", "1");
  await moving.a.log("orders").create({ group: "us" });
  const [first, second, third] = await partsOf(moving) as [BackupSource, BackupSource, BackupSource];
  expect((await joinParts([first, third])).head.missing).toEqual({
    groups: ["us"],
    keys: [{ group: "us", start: { key: "m" } }],
    logs: [{ name: "orders", group: "us" }],
  });
  const whole = await stored("whole", writeBackup(await moving.within(moving.a.backup()), ""));
  await moving.a.kv.put("z", "2");
  const later = (await partsOf(moving))[1]!;
  const why = async (...files: BackupSource[]): Promise<string> => (await failure(joinParts(files))).message;
  expect(await why(first, later)).toStartWith(
    "Cannot read eu and us as parts of one backup: they were made at different times",
  );
  expect(await why(second, second)).toEndWith("both have group us");
  expect(await why(first, whole)).toEndWith("one of them is a backup of its own");
  expect(await why({ ...first, isReadOnce: true })).toEndWith("save it as a file first");
});

slow.test("while timestamps are ahead, parts take their time, which a refusal names", async () => {
  await using cluster = await startRegional({ regions: { eu: 1, us: 1 } });
  for (const stepMs of [3_600_000, -3_600_000]) {
    for (const name of cluster.names) cluster.machine(name).clock.step(stepMs);
    await cluster.sleep(35_000);
  }
  await cluster.node("eu1").kv.put("a", "1");
  const part = (group: string, at: number): Promise<BackupSource> =>
    stored(group, cluster.node(`${group}1`).admin.backup({ groups: [group], at }));
  const { message } = await failure(part("eu", Date.now() + 1_000));
  const at = Number(/ahead of the clocks, so their time is (\d+)/.exec(message)?.[1]) + 1_000;
  expect(at - Date.now()).toBeWithin(3_590_000, 3_610_000);
  const { head } = await joinParts(await Promise.all([part("eu", at), part("us", at)]));
  expect([head.keys, head.missing]).toEqual([1, undefined]);
});

slow.test("regions make parts of one snapshot without each other, also while one is cut off", async () => {
  await using cluster = await startRegional();
  const groups = ["ap", "eu", "us"];
  const nowMs = (): number => Date.now();
  const part = (group: string, at: number): Promise<BackupSource> =>
    stored(group, cluster.node(`${group}1`).admin.backup({ groups: [group], at }));
  const transfers = await Transfers.open(cluster.node("eu1"), groups);
  let isRunning = true;
  const load = (async () => {
    while (isRunning) await transfers.one();
  })();
  for (let round = 0; round < 3; round++) {
    const at = nowMs() + 50;
    const sections = await sectionsOf(await Promise.all(groups.map((group) => part(group, at))));
    expect(sections[0]!.content).toMatchObject({ at: new Date(at).toISOString(), keys: 3, credentials: [] });
    transfers.check(
      sections.flatMap(({ kind, content }) => kind === "keys" ? content : [])
        .map(({ key, bytes }) => ({ key: text(key), text: () => text(bytes) })),
    );
  }
  isRunning = false;
  await load;

  const { admin } = cluster.node("ap1");
  const refusal = async (options: Parameters<typeof admin.backup>[0]): Promise<string> =>
    (await failure(Array.fromAsync(admin.backup(options)))).message;
  expect(await refusal({ at: nowMs() - 5_000 })).toContain("had passed the position of the backup");
  expect(await refusal({ at: nowMs() + 90_000 })).toContain("choose a time in the next 60 seconds");
  expect(await refusal({ groups: ["moon"] })).toBe(
    'Cannot back up "moon": the groups that have data are ap, eu, us',
  );

  await cluster.sleep(1_000);
  cluster.isolate(["ap1"]);
  // Later than the default timeout.
  const { head } = await joinParts([await part("ap", nowMs() + 11_000)]);
  expect(head).toMatchObject({ keys: 1, missing: { groups: ["eu", "us"] }, credentials: [] });
});
