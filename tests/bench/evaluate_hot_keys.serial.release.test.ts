/** The hot-keys experiment runs at a tiny scale. Its figures are not meaningful. */
import { expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { unwrapped } from "../harness/markdown.ts";

test("the hot-keys experiment measures puts and transfers, and the balances add up", async () => {
  const out = mkdtempSync(join(tmpdir(), "carillon-evaluation-"));
  try {
    const args = ["--quick", "--only", "hot-keys", "--scale", "0.3", "--out", out];
    const child = Bun.spawn([process.execPath, "bench/evaluate.ts", ...args], {
      cwd: `${import.meta.dir}/../..`,
      stdio: ["ignore", "ignore", "pipe"],
    });
    const [code, stderr] = await Promise.all([child.exited, new Response(child.stderr).text()]);
    expect(code, stderr).toBe(0);
    const page = unwrapped(readFileSync(join(out, "performance.md"), "utf8"));
    for (const row of [/^\|Carillon, etcd port\|1\|\d/m, /^\|Carillon, own API\|1\|\d/m, /^\|64\|\d/m]) {
      expect(page).toMatch(row);
    }
    expect(page).toContain("still add up to 0");
    expect(page).not.toMatch(/NaN|undefined|Infinity/);
  } finally {
    rmSync(out, { recursive: true });
  }
}, 180_000);
