/**
 * Data of release c2bd5cb opens without loss. tests/data/c2bd5cb.json holds the directory of a standalone node with two groups,
 * and a backup of it. The same writes were made before a checkpoint ("early") and after it ("late"); then the node was
 * killed. Each file is stored without its trailing zeros, deflated.
 */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { truncateSync, writeFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { inflateRawSync } from "node:zlib";
import { type Carillon, open } from "../../mod.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import written from "../data/c2bd5cb.json";
import { runProgram } from "../harness/program.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { expectNoDamage } from "./unpack.ts";

// Idempotency keys are kept for a day, so the directory is opened a minute after it was written.
onVirtualTime({ unixMs: Date.parse(written.writtenAt) + 60_000 });

let data: string;
beforeEach(async () => void (data = await mkdtemp(join(tmpdir(), "carillon-release-"))));
afterEach(() => rm(data, { recursive: true, force: true }));

function unpack(name: string, { bytes, deflated }: { bytes: number; deflated: string }): void {
  writeFileSync(join(data, name), inflateRawSync(Buffer.from(deflated, "base64")), { mode: 0o600 });
  truncateSync(join(data, name), bytes);
}

async function expectEverything(node: Carillon): Promise<void> {
  const entries = await Array.fromAsync(node.kv.list({ prefix: "" }));
  const texts = Object.fromEntries(entries.map((entry) => [entry.key, entry.text()]));
  const expected: Record<string, string> = { "asia/moved": "before the move" };
  for (let n = 0; n < 20; n++) expected[`large/${n}`] = String.fromCharCode(65 + n).repeat(1_000_000);
  for (const when of ["early", "late"]) {
    Object.assign(expected, {
      [`asia/${when}`]: "7",
      [`${when}/plain`]: "text",
      [`${when}/lease`]: "held",
      // That release rounded the sum 2^53 + 1. A replayed command must do what it did then.
      [`${when}/rounded`]: "9007199254740992",
    });
    expect(new Date((await node.kv.get(`${when}/lease`))!.expiresAtMs!).getUTCFullYear()).toBe(2126);
    const { records } = await node.log(`again-${when}`).read({ from: 1_000 });
    expect(records.map((record) => [record.offset, record.text()])).toEqual([[1_000, "second"]]);
    const queue = node.log(`jobs-${when}`);
    expect(await queue.info()).toMatchObject({ first: 0, next: 4, retention: { records: 1 } });
    const { jobs } = await queue.consumer("mailer").take({ limit: 10 });
    expect(jobs.map((job) => job.text()).sort()).toEqual(["a", "c", "d"]);
  }
  expect(Bun.deepEquals(texts, expected), Object.keys(texts).join()).toBeTrue();
}

slow.test("a data directory of c2bd5cb opens whole, and is in the newest format afterwards", async () => {
  for (const [name, file] of Object.entries(written.directories.alone)) unpack(name, file);
  expect(await runProgram(["journal", "adopt", data, "--moved"])).toMatchObject({ code: 0, stderr: "" });
  {
    using intact = expectNoDamage();
    await using node = await open({ data, http: false, onNotice: intact.onNotice });
    await expectEverything(node);
    for (const when of ["early", "late"]) {
      expect(await node.kv.put(`${when}/plain`, "text", { idempotencyKey: `put ${when}` }))
        .toMatchObject({ replayed: true });
      // A request that is repeated after the upgrade is not applied again, and its rounded sum is not passed off as exact.
      const txn = node.txn().sum(`${when}/rounded`, 2).sum(`asia/${when}`, 7);
      expect(await txn.commit({ idempotencyKey: `txn ${when}` }).catch((error) => error))
        .toMatchObject({ outcome: "applied", message: expect.stringContaining("may have rounded") });
      expect((await node.kv.get(`asia/${when}`))!.text()).toBe("7");
    }
  }
  expect(JSON.parse((await runProgram(["journal", "inspect", data, "--json"])).stdout).format).toBe(
    currentLevel + 2,
  );
  await using again = await open({ data, http: false });
  expect((await again.kv.get("late/plain"))!.text()).toBe("text");
}, 60_000);

test("a backup of c2bd5cb is restored whole", async () => {
  unpack("backup", written.backup);
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  const restored = await runProgram(["backup", "restore", join(data, "backup"), "--url", node.url!]);
  expect(restored).toMatchObject({ code: 0 });
  await expectEverything(node);
}, 60_000);
