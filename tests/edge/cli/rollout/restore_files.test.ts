/** What a restore reads and sends through real shells. */
import { expect, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { mountedOn } from "../../../../edge/cli/rollout/restore/mounted.ts";
import { runTool } from "../../../../edge/runtime/subprocess.ts";
import { nodesOf } from "./fleet.ts";

test("a directory of backups is read on a node's machine, despite a login banner", async () => {
  const root = mkdtempSync(join(tmpdir(), "carillon's mount-"));
  try {
    const data = randomBytes((8 << 20) + 5);
    mkdirSync(join(root, "monday/sin"), { recursive: true });
    writeFileSync(join(root, "monday/sin/data"), data);
    writeFileSync(join(root, "monday/sin/part.json"), "{}\n".repeat(50));
    const driver = { exec: (_: unknown, script: string) => runTool(["sh", "-c", `echo Welcome; ${script}`]) };
    const mounted = await mountedOn(driver, nodesOf("sin")[0]!, root);
    const read = async (file: string): Promise<Buffer> =>
      Buffer.concat(await Array.fromAsync(mounted.read(`monday/sin/${file}`)));
    expect([await mounted.list(""), await mounted.list("monday/sin")]).toEqual([["monday"], [
      "data",
      "part.json",
    ]]);
    expect(String(await read("part.json"))).toBe("{}\n".repeat(50));
    expect((await read("data")).equals(data)).toBe(true);
    await expect(read("other")).rejects.toMatchObject({ code: "not-found" });
    expect(await (await mountedOn(driver, nodesOf("sin")[0]!, join(root, "unmounted"))).list("")).toEqual([]);
  } finally {
    rmSync(root, { recursive: true });
  }
});

test("a stream ends with the tool that reads it", async () => {
  const { promise: ended, resolve } = Promise.withResolvers<void>();
  async function* endless(): AsyncGenerator<Uint8Array> {
    try {
      for (;;) yield new Uint8Array(100_000);
    } finally {
      resolve();
    }
  }
  const { code, stdout } = await runTool(["sh", "-c", "head -c 3000000 | wc -c; exit 4"], {
    stream: endless(),
  });
  expect([code, Number(stdout)]).toEqual([4, 3_000_000]);
  await ended;
});
