/**
 * The state of transactions, TTLs, deletions and work queues opens unchanged. tests/data/374efaf.json holds a directory that
 * the commit of this name wrote: a standalone node with two groups, a checkpoint, and writes after it. Each file is stored
 * without its trailing zeros, deflated.
 */
import { expect, test } from "bun:test";
import { truncateSync, writeFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { inflateRawSync } from "node:zlib";
import { open } from "../../mod.ts";
import written from "../data/374efaf.json";
import { runProgram } from "../harness/program.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { expectNoDamage } from "./unpack.ts";

// Idempotency keys are kept for a day, so the directory is opened on the day on which it was written.
onVirtualTime({ unixMs: Date.parse("2026-12-20T12:00Z") });

const topology = {
  nodes: [{ name: "n1" }],
  groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }],
};

test("transactions, TTLs, deleted logs and consumers are as they were", async () => {
  const data = await mkdtemp(join(tmpdir(), "carillon-transactions-"));
  try {
    for (const [name, { bytes, deflated }] of Object.entries(written.directories.alone)) {
      writeFileSync(join(data, name), inflateRawSync(Buffer.from(deflated, "base64")), { mode: 0o600 });
      truncateSync(join(data, name), bytes);
    }
    // It was moved here after its node had stopped.
    expect(await runProgram(["journal", "adopt", data, "--moved"])).toMatchObject({ code: 0, stderr: "" });
    using intact = expectNoDamage();
    await using node = await open({ data, topology, http: false, onNotice: intact.onNotice });
    const { kv } = node;

    const entries = await Array.fromAsync(kv.list({ prefix: "" }));
    expect(entries.filter(({ key }) => !key!.startsWith("queue/")).map((entry) => [entry.key, entry.text()]))
      .toEqual([["acct/a", "80"], ["kept", "for a century"], ["zurich", "20"]]);
    expect(entries.filter(({ key }) => key!.startsWith("queue/")).map((entry) => entry.text())).toEqual([
      "one",
      "two",
    ]);
    expect(new Date((await kv.get("kept"))!.expiresAtMs!).getUTCFullYear()).toBe(2126);

    // Both transactions were applied: one is known from the checkpoint, the other from the journal.
    const first = await node.txn().put("acct/a", { json: 90 }).sum("zurich", 10).append("audit", "d")
      .append("far", "moved").commit({ idempotencyKey: "transfer 1" });
    expect(first).toMatchObject({ ok: true, replayed: true });
    const second = await node.txn().sum("acct/a", -10).sum("zurich", 10).commit({
      idempotencyKey: "transfer 2",
    });
    expect(second).toMatchObject({ ok: true, replayed: true });
    const third = await node.txn().check("acct/a", null).sum("zurich", 1000).commit({
      idempotencyKey: "transfer 3",
    });
    expect(third).toMatchObject({ ok: false, replayed: true });
    expect((await kv.get("zurich"))!.json()).toBe(20);

    const texts = async (log: string) =>
      (await node.log(log).read({ from: 0 })).records.map((one) => one.text());
    expect([await texts("audit"), await texts("far"), await texts("again")]).toEqual([
      ["a", "b", "c", "d"],
      ["moved"],
      ["of the second log"],
    ]);
    expect(await node.log("again").delete({ idempotencyKey: "delete it" })).toMatchObject({ existed: true });
    expect(await texts("again")).toEqual(["of the second log"]);

    // The second record is finished. The first has been delivered twice, and its lease has expired.
    const { jobs } = await node.log("audit").consumer("mailer").take({ limit: 10 });
    expect(jobs.map((job) => [job.text(), job.tries])).toEqual([["a", 3], ["c", 1], ["d", 1]]);

    const change = await node.txn().sum("acct/a", -1).sum("zurich", 1).commit();
    expect(change).toMatchObject({ ok: true, results: [{ value: 79 }, { value: 21 }] });
  } finally {
    await rm(data, { recursive: true, force: true });
  }
});
