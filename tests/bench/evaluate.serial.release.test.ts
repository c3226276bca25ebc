/** `npm run evaluate` runs the quick form of an experiment, and writes its data, charts and page. */
import { expect, test } from "bun:test";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { loadRun, saveRun } from "../../bench/evaluation/runs.ts";
import { unwrapped } from "../harness/markdown.ts";

test("the recovery experiment kills and restarts a node under load, and reports it", async () => {
  const out = mkdtempSync(join(tmpdir(), "carillon-evaluation-"));
  try {
    const args = ["--quick", "--only", "recovery", "--scale", "0.5", "--out", out, "--resume"];
    const evaluate = async () => {
      const child = Bun.spawn([process.execPath, "bench/evaluate.ts", ...args], {
        cwd: `${import.meta.dir}/../..`,
        stdio: ["ignore", "ignore", "pipe"],
      });
      const [code, stderr] = await Promise.all([child.exited, new Response(child.stderr).text()]);
      expect(code, stderr).toBe(0);
      return stderr;
    };
    const stderr = await evaluate();
    expect(stderr).toContain("[1/1] recovery");
    const folder = join(out, "experiments");
    expect(readdirSync(folder).sort()).toEqual([
      "recovery-latency.svg",
      "recovery-throughput.svg",
      "recovery.json",
    ]);
    const { data, mtu } = JSON.parse(readFileSync(join(folder, "recovery.json"), "utf8"));
    if (!stderr.includes("own loopback")) expect(mtu).toBe(1_500);
    const [{ peak, slices, marks }] = data.rounds;
    expect(peak).toBeGreaterThan(0);
    expect(marks.at(-1).label).toBe("R");
    expect(slices.length * 500).toBeGreaterThan(marks.at(-1).ms);
    expect(slices.some(({ perSecond }: { perSecond: number }) => perSecond > 0)).toBe(true);
    const page = unwrapped(readFileSync(join(out, "experiments.md"), "utf8"));
    expect(page).toMatch(/\|The kill goes unnoticed\|(holds|\*\*fails\*\*[^|]*)\|/);
    for (const part of ["caught up after", "(experiments/recovery-throughput.svg)", "quick form"]) {
      expect(page).toContain(part);
    }
    expect(page).not.toMatch(/NaN|undefined|Infinity/);
    // A run on a busy machine would be repeated.
    saveRun(out, "recovery", { ...loadRun(out, "recovery")!, busy: 0 });
    const resumed = await evaluate();
    expect(resumed).toContain("Keeping the results of recovery");
    expect(resumed).not.toContain("[1/1]");
  } finally {
    rmSync(out, { recursive: true });
  }
}, 180_000);
