/**
 * A directory of 0.4.0 opens whole. tests/data/337f80f8.json has that of a standalone node with two groups. Both before its
 * checkpoints ("early") and after them ("late"), it stored a quota and an issuer with requirements, erased a tenant, called a versioned
 * SQLite machine, and moved a queue with a delayed job, a dead letter and a schedule. Retention has passed the early delayed job.
 */
import { Database } from "bun:sqlite";
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { openNode } from "../../edge/node/open.ts";
import type { Carillon, JobLog } from "../../mod.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { sqliteMachine } from "../../sqlite.ts";
import { stateMachine } from "../../state-machine.ts";
import written from "../data/337f80f8.json";
import { Scratch } from "../edge/protocols/facades/etcd/programs.ts";
import { runProgram } from "../harness/program.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { unpack } from "./unpack.ts";

// Entries, idempotency records and the results of erases expire.
onVirtualTime({ unixMs: written.writtenAtMs + 10_000 });

test("everything that 0.4.0 has stored is there", async () => {
  using scratch = new Scratch();
  await unpack(written.files, scratch.path);
  // The second start reads the checkpoints of this release.
  for (const isLast of [false, true]) {
    await using node = await openNode({ data: scratch.path, http: false, token: "root" }, runtime);
    const { kv } = node;
    expect((await node.status()).clusterId).toBe(written.clusterId);
    expect<unknown>((await node.admin.credentials()).credentials).toEqual(written.credentials);
    for (const when of ["early", "late"] as const) {
      const once = { idempotencyKey: when };
      expect(await node.erase(`${when}/tenant/1/`, once)).toEqual(written.erased[when]);
      await expect(kv.put(`${when}/tenant/1/surplus`, "")).rejects.toThrow("quota");
      expect(await kv.increment(`${when}/moved/count`, 1, once)).toMatchObject({ value: 1 });
      const log = node.log(`${when}/moved/jobs`) as JobLog;
      expect(await log.info()).toMatchObject({ group: "asia", first: when === "early" ? 2 : 0, next: 3 });
      expect(await log.consumers()).toMatchObject([{ waiting: 1, delayed: 1, done: 1, deadLetters: 1 }]);
      expect(await log.schedules()).toMatchObject([{ cron: "0 0 1 7 *", timeZone: "Europe/Zurich" }]);
      if (!isLast) continue;
      expect(await log.cancel("reminder")).toMatchObject({ cancelled: true });
      await log.replay("worker");
      expect((await log.consumer("worker").take()).jobs.map((job) => job.text())).toEqual(["fails"]);
    }
    const { entries } = await kv.scan();
    expect<unknown>(entries.map((one) => [one.key, one.version, one.text(), one.expiresAtMs ?? null]))
      .toEqual(written.entries);
    if (isLast) await expectVotes(node);
    else await node.components.checkpoints.makeAll();
  }
  const { stdout } = await runProgram(["journal", "inspect", scratch.path, "--json"]);
  expect(JSON.parse(stdout).format).toBe(currentLevel + 2);
});

/** A new replica restores the early vote from the snapshot, and replays the late one. */
async function expectVotes(node: Carillon): Promise<void> {
  using db = new Database(":memory:");
  const applied: unknown[] = [];
  const votes = stateMachine(node, { partitions: ["votes"] });
  await using _replica = await votes.serve(
    "votes",
    sqliteMachine(db, {
      rulesVersion: 1,
      migrations: { 1: "CREATE TABLE votes (name TEXT)" },
      apply(name: unknown) {
        applied.push(name);
        db.run("INSERT INTO votes VALUES (?)", [String(name)]);
        return db.query("SELECT name FROM votes ORDER BY rowid").values().flat();
      },
    }),
  );
  expect([await votes.call("votes", "new"), applied]).toEqual([["early", "late", "new"], ["late", "new"]]);
}
