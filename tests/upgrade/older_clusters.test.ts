/**
 * A cluster that was reconfigured at run time opens unchanged. tests/data/9646a31.json holds a directory that the commit of
 * this name wrote: a standalone node with a second group, to which keys were moved, and one of them back; a checkpoint after
 * that, and writes after it. Each file is stored without its trailing zeros, deflated.
 */
import { expect, test } from "bun:test";
import { truncateSync, writeFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { inflateRawSync } from "node:zlib";
import { open } from "../../mod.ts";
import written from "../data/9646a31.json";
import { runProgram } from "../harness/program.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { expectNoDamage } from "./unpack.ts";

onVirtualTime();

test("groups that were added and keys that have moved are where they were", async () => {
  const data = await mkdtemp(join(tmpdir(), "carillon-cluster-"));
  try {
    for (const [name, { bytes, deflated }] of Object.entries(written.directories.alone)) {
      writeFileSync(join(data, name), inflateRawSync(Buffer.from(deflated, "base64")), { mode: 0o600 });
      truncateSync(join(data, name), bytes);
    }
    // It was moved here after its node had stopped.
    expect(await runProgram(["journal", "adopt", data, "--moved"])).toMatchObject({ code: 0, stderr: "" });
    using intact = expectNoDamage();
    await using node = await open({ data, http: false, onNotice: intact.onNotice });
    const ask = async (path: string) => await (await node.fetch(new Request(`http://node${path}`))).json();
    expect((await ask("/v1/config")).groups).toMatchObject([
      {
        name: "main",
        keys: [{ from: "", to: "asia/" }, { from: "asia/7", to: "asia/8" }, { from: "asia0", to: null }],
      },
      { name: "asia", keys: [{ from: "asia/", to: "asia/7" }, { from: "asia/8", to: "asia0" }] },
    ]);
    const entries = await Array.fromAsync(node.kv.list({ prefix: "" }));
    const expected = new Map(Array.from({ length: 20 }, (_, n) => [`asia/${n}`, `value ${n}`]));
    for (let n = 0; n < 5; n++) expected.set(`eu/${n}`, `value ${n}`);
    expected.delete("asia/0");
    expected.set("asia/7", "changed").set("asia/late", "after the checkpoint");
    expect(entries.map((entry) => [entry.key, entry.text()])).toEqual([...expected].sort());
    // The group that had the key before still knows this write.
    const again = await node.kv.put("eu/3", "value 3", { idempotencyKey: "eu 3" });
    expect(again).toMatchObject({ ok: true, version: (await node.kv.get("eu/3"))!.version });
    expect((await node.log("audit").read({ from: 0 })).records.map((record) => record.text())).toEqual([
      "first",
    ]);
    await node.kv.put("asia/new", "goes on");
  } finally {
    await rm(data, { recursive: true, force: true });
  }
});
