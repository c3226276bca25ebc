/**
 * Checkpoints of version 5 stay readable. tests/data/checkpoint_5.json is the directory of a standalone node with data files of
 * 4 000 bytes. It made the writes that this test repeats, moved "moved/" to a second group, deleted a log, and made checkpoints.
 */
import { expect, test } from "bun:test";
import { open } from "../../mod.ts";
import written from "../data/checkpoint_5.json";
import { Scratch } from "../edge/protocols/facades/etcd/programs.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { unpack } from "./unpack.ts";

// Entries and idempotency records expire.
onVirtualTime({ unixMs: written.writtenAtMs + 10_000 });

test("deadlines, logs and idempotency records are loaded from the data files", async () => {
  using scratch = new Scratch();
  await unpack(written.files, scratch.path);
  const notices: string[] = [];
  await using node = await open({
    data: scratch.path,
    http: false,
    onNotice: (one) => void notices.push(one),
  });
  // A node that cannot read a checkpoint replays its journal.
  expect(notices.join()).not.toMatch(/checkpoint/i);
  for (let n = 0; n < 300; n += 13) {
    const key = `${n % 10 === 0 ? "stays" : "moved"}/${n % 20}`;
    const result = await node.kv.increment(key, 1, { idempotencyKey: `${n}`, ttlMs: 600_000 });
    expect(result).toMatchObject({ value: 1 + Math.floor(n / 20), replayed: true });
  }
  const { entries } = await node.kv.scan();
  expect<unknown>(entries.map((one) => [one.key, one.version, one.expiresAtMs ?? null])).toEqual(
    written.entries,
  );
  for (const name of ["early", "late"]) {
    expect((await node.log(name).read({ from: 0 })).records.map((one) => one.text())).toEqual([name]);
  }
  await expect(node.log("deleted").info()).rejects.toThrow('"deleted"');
});
