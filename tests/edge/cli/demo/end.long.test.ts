/** However a demo ends, it leaves no process and no directory behind, except logs that explain a failure. */
import { afterAll, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fromSource, Running, runProgram } from "../../../harness/program.ts";
import { until } from "../../../harness/until.ts";

const folder = mkdtempSync(join(tmpdir(), "carillon-ends-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const small = "demo --regions fra,iad --nodes-per-region 1 --delay all=0 --durability memory --port 0".split(
  " ",
);

/** An empty place for what one demo writes. */
function place(name: string): string {
  const path = join(folder, name);
  mkdirSync(path);
  return path;
}

/** The command lines of processes that work in this place. */
function processesIn(path: string): string[] {
  const pids = readdirSync("/proc").filter((name) => /^\d+$/.test(name));
  return pids.flatMap((pid) => {
    try {
      const line = readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ");
      return line.includes(path) ? [line] : [];
    } catch {
      return [];
    }
  });
}

async function cleanedUp(path: string): Promise<void> {
  const left = (): string[] => [...readdirSync(path), ...processesIn(path)];
  await until(() => `the removal of ${left().join(", ")}`, () => left().length === 0);
}

for (const signal of ["SIGTERM", "SIGINT", "SIGHUP", "SIGKILL"] as const) {
  test(`after ${signal}, also with a region cut off`, async () => {
    const temporary = place(signal);
    await using demo = await Running.start(small, { env: { TMPDIR: temporary } });
    const cut = await fetch(`${demo.url}/v1/demo/cut?region=iad`, { method: "POST" });
    expect([cut.status, processesIn(temporary).length]).toEqual([200, 3]);
    process.kill(demo.pid, signal);
    await cleanedUp(temporary);
  });
}

test("nodes that keep nothing on disk can be repaired as well: they restart empty", async () => {
  const temporary = place("memory");
  await using demo = await Running.start(small, { env: { TMPDIR: temporary } });
  for (const change of ["kill?node=fra-1", "repair", "write?region=fra"]) {
    const answer = await fetch(`${demo.url}/v1/demo/${change}`, { method: "POST" });
    expect(answer.status).toBe(200);
    if (change.startsWith("write")) expect((await answer.json()).ms).toBeNumber();
  }
  expect(await demo.stop()).toBe(0);
  await cleanedUp(temporary);
}, 60_000);

test(
  "the page's streams break without a stack trace, when their node is killed and when the demo stops",
  async () => {
    await using demo = await Running.start(small, { env: { TMPDIR: place("streams") } });
    const [fra, iad] = await Promise.all(["fra", "iad"].map(async (region) => {
      const response = await fetch(`${demo.url}/v1/deliveries?groups=${region}&node=${region}-1`);
      return { end: response.text().then(() => "complete", () => "broken") };
    }));
    await fetch(`${demo.url}/v1/demo/kill?node=fra-1`, { method: "POST" });
    expect(await fra!.end).toBe("broken");
    await demo.stop("SIGINT");
    await iad!.end;
    expect(demo.stderr).toBe("");
  },
  60_000,
);

test("when its reader goes away after the first line, which is the address", async () => {
  const temporary = place("head");
  const line = `${fromSource.map((word) => `'${word}'`).join(" ")} ${small.join(" ")} | head -n 1`;
  const piped = Bun.spawn(["sh", "-c", line], {
    env: { ...process.env, TMPDIR: temporary },
    stdout: "pipe",
    stdin: "ignore",
  });
  expect(await new Response(piped.stdout).text()).toMatch(/^http:\/\/localhost:\d+ /);
  expect(await piped.exited).toBe(0);
  await cleanedUp(temporary);
});

test("dev, too, prints the address of its page first", async () => {
  const dev = Bun.spawn([...fromSource, "dev", "--port", "0"], { stdin: "ignore", stdout: "pipe" });
  const { value } = await dev.stdout.getReader().read();
  expect(new TextDecoder().decode(value)).toMatch(/^http:\/\/localhost:\d+ /);
  dev.kill();
  expect(await dev.exited).toBe(0);
});

test("when a node cannot start, the error shows why, and only the logs are kept", async () => {
  const temporary = place("failed");
  const { code, stderr } = await runProgram(small, {
    env: { TMPDIR: temporary, CARILLON_CLUSTER_MERGE: "sideways" },
  });
  expect(code).not.toBe(0);
  expect(stderr).toContain("sideways");
  const [directory] = readdirSync(temporary);
  expect(stderr).toContain(`the logs of the nodes are still in ${join(temporary, directory!)}\n`);
  expect(readdirSync(join(temporary, directory!)).toSorted()).toEqual(["fra-1.log", "iad-1.log"]);
  expect(processesIn(temporary)).toEqual([]);
}, 60_000);

test("a directory that no demo created is not deleted", async () => {
  const { code, stderr } = await runProgram(["demo", "--clean-up", place("mine")], { input: "" });
  expect([code, readdirSync(folder).includes("mine")]).toEqual([2, true]);
  expect(stderr).toContain("it is not a demo directory");
});
