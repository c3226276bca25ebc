/** Reports, `--follow`, saved plans and shrinking, with the real simulator. */
import { afterAll, expect, test } from "bun:test";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import type { Fault } from "../world/fault.ts";
import { drawPlan } from "../world/plan.ts";
import { formatPlan, parsePlan } from "../world/saved_plan.ts";
import { runTask } from "./simulators.ts";
import type { Task } from "./task.ts";

const folder = mkdtempSync(join(tmpdir(), "carillon-reports-"));
const written: string[] = [];
afterAll(() => [folder, ...written].forEach((path) => rmSync(path, { recursive: true, force: true })));

function world(...args: string[]) {
  const { status, stdout } = spawnSync(
    process.execPath,
    [join(import.meta.dir, "cli.ts"), "world", ...args],
    {
      encoding: "utf8",
    },
  );
  const files = Array.from(
    stdout.matchAll(/^(?:report:|plan:|Shrinking seed \d+ into) (.*)/gm),
    ([, file]) => file!,
  );
  written.push(...files);
  return { status, stdout, files };
}

test.each([
  "regions,transfers,sequences,watches,messages,key-moves,remote,batching,crash",
  "groups,logs,jobs,job-listings,sinks,readers,bank,log-moves",
  "regions,registers,relaxed-reads,eager-reads,leases,tenants,backups,wrong-clocks,at-mark,silences",
])("recording does not change a run of %s", async (names) => {
  const task: Task = { target: { simulator: "world", only: names.split(","), seconds: 1 }, seed: 1 };
  const { sections, ...recorded } = await runTask({ ...task, records: "all" });
  expect(sections!.at(-1)![1].length).toBeGreaterThan(1_000);
  expect(recorded).toEqual(await runTask(task));
});

test("a report shows how the configuration changes", async () => {
  const target = { simulator: "world", only: ["groups", "key-moves"], seconds: 1 } as const;
  const { sections } = await runTask({ target, seed: 1, records: "all" });
  expect(sections![0]![1].join("\n")).toMatch(/adopts configuration [1-9]\d*\n(.*\n)* +openMoves: /);
});

test("a saved plan gives the run of its seed, and --follow shows a key at every node", () => {
  const first = world("--only", "one-region,write-once", "--seconds", "1", "--seed", "110001");
  const { stdout } = world("--plan", first.files[1]!, "--follow", "a-once-3");
  expect(stdout).toContain(/^digest: .*/m.exec(first.stdout)![0]);
  const call = /(call-\d+) by .*kv\.put\("a-once-3"/.exec(stdout)![1]!;
  const position = new RegExp(`${call} after .* returns .*version: "(\\w+)"`).exec(stdout)![1]!;
  for (const followed of [stdout, world("--plan", first.files[1]!, "--follow", call).stdout]) {
    for (const node of ["n1", "n2", "n3"]) {
      expect(followed).toMatch(
        new RegExp(`log +${node} \\w+ +${position} .*writes "a-once-3" \\(now ${position}\\)`),
      );
    }
  }
  expect(stdout).not.toContain('"a-once-30"');
});

test("another plan of the same seed does not replace the saved one", () => {
  const planOf = (layout: string) => world("--only", layout, "--seconds", "0", "--seed", "110003").files[1];
  const first = planOf("single-node");
  expect(planOf("one-region")).not.toBe(first);
  expect(planOf("single-node")).toBe(first);
});

test("a failure gets a report, and is shrunk to what it needs", () => {
  const drawn = drawPlan(110002, { only: ["one-region", "write-once", "counts"], seconds: 1 });
  // A real delay could change which oracle notices the loss first, and would then count as needed.
  const idle = [200, 400].map((at): Fault => ({
    at,
    kind: "slow-path",
    from: 1,
    to: 2,
    byMs: 0,
    lastsMs: 50,
  }));
  // All nodes are diskless and crash together, so no state is left to recover from.
  const end: Fault = { at: 600, kind: "black-out", downMs: [1, 1, 1] };
  const file = join(folder, "diskless.json");
  writeFileSync(file, formatPlan({ ...drawn, durability: "memory", faults: [...idle, end] }));
  const { status, files: [report, shrunk] } = world("--plan", file, "--shrink");
  expect(status).toBe(1);
  expect(parsePlan(readFileSync(shrunk!, "utf8")).faults).toEqual([end]);
  const text = readFileSync(report!, "utf8");
  for (const part of [/^The check ".+" fails/m, /fault: black-out/, /^n3: incarnation 2/m, /^ {2}clock: /m]) {
    expect(text).toMatch(part);
  }
  // Its table of contents has the right lines.
  const [, line] = /^line +(\d+) {2}All events$/m.exec(text)!;
  expect(text.split("\n")[Number(line) - 1]).toBe("## All events");
});
