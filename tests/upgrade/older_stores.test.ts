/**
 * A directory with data files opens without loss. tests/data/f44001a.json holds one that the commit of this name wrote:
 * a standalone node with one full data file, a checkpoint, and writes after it. Each file is stored without its
 * trailing zeros, deflated.
 */
import { expect, test } from "bun:test";
import { truncateSync, writeFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { inflateRawSync } from "node:zlib";
import { open } from "../../mod.ts";
import written from "../data/f44001a.json";
import { runProgram } from "../harness/program.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { expectNoDamage } from "./unpack.ts";

onVirtualTime();

test("values, records and settings of an older store are there, from data files, checkpoint and journal", async () => {
  const data = await mkdtemp(join(tmpdir(), "carillon-store-"));
  try {
    for (const [name, { bytes, deflated }] of Object.entries(written.directories.alone)) {
      writeFileSync(join(data, name), inflateRawSync(Buffer.from(deflated, "base64")), { mode: 0o600 });
      truncateSync(join(data, name), bytes);
    }
    // It was moved here after its node had stopped.
    expect(await runProgram(["journal", "adopt", data, "--moved"])).toMatchObject({ code: 0, stderr: "" });
    using intact = expectNoDamage();
    await using node = await open({ data, http: false, onNotice: intact.onNotice });
    const items = await Array.fromAsync(node.kv.list({ prefix: "item/" }));
    expect(items.map((item) => [item.key, item.text()])).toEqual(
      Array.from({ length: 39 }, (_, n) => [`item/${String(n).padStart(2, "0")}`, `value ${n} `.repeat(20)]),
    );
    for (let n = 0; n < 18; n++) {
      expect((await node.kv.get(`large/${n}`))!.text() === `${n}`.padEnd(1_000_000, "-")).toBe(true);
    }
    expect((await node.kv.get("late"))?.json()).toEqual({ after: "the checkpoint" });
    const { records } = await node.log("audit").read({ from: 1 });
    expect(records.map((record) => record.text())).toEqual(["second", "third"]);
    expect(await node.log("audit").info()).toMatchObject({
      first: 1,
      next: 3,
      retention: { records: 1_000_000 },
    });
  } finally {
    await rm(data, { recursive: true, force: true });
  }
});
