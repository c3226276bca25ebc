/** The search as a process: mistakes in its arguments, and interruptions. */
import { expect, test } from "bun:test";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import process from "node:process";
import { until } from "../harness/until.ts";

const cli = join(import.meta.dir, "cli.ts");

test.each([
  ["world --sedes 3", {}, 'did you mean "--seeds"?'],
  ["world --with key-move", {}, 'did you mean "key-moves"?'],
  ["world --with leases, --without leases", {}, "Cannot simulate: leases is both"],
  ["world --aim power", {}, "Use --with"],
  ["world --seed=", {}, "--seed needs a whole number"],
  ["world --seed 1 --seeds 5", {}, "use --from and --seeds"],
  ["leases --seed 1 --shrink", {}, "leases has no --shrink"],
  ["world --follow a-key", {}, "--follow needs a name and one run"],
  ["world --seed 1 --follow a --follow b", {}, "--follow is given twice"],
  ["regions --trace", {}, "regions has no --trace"],
  ["world --plan missing.json", {}, "no such file"],
  ["world --plan plan.json --with logs", {}, "--with draws a plan"],
  ["world", { npm_config_keep_going: "true" }, "as its own --keep-going"],
])("%s is a usage error with the variables %j", (args, env, message) => {
  const { status, stderr } = spawnSync(process.execPath, [cli, ...args.split(" ")], {
    env: { ...process.env, ...env },
    timeout: 30_000,
  });
  expect(String(stderr)).toContain(message);
  expect(status).toBe(2);
});

/** Signals a command once it has printed `ready`. Its output closes only when its workers have ended too. */
async function interrupt(
  args: readonly string[],
  ready: string,
  signal: (pid: number) => void,
): Promise<{ code: unknown; output: string }> {
  const child = spawn(process.execPath, args, { detached: true, stdio: ["ignore", "pipe", "inherit"] });
  const closed = once(child, "close");
  let output = "";
  child.stdout.on("data", (chunk) => output += chunk);
  try {
    await until(`it prints "${ready}"`, () => output.includes(ready));
  } finally {
    signal(child.pid!);
  }
  const [code] = await closed;
  return { code, output };
}

test("Ctrl-C blames no seed and skips none, and the command that resumes keeps the options", async () => {
  const options = "--long --keep-going --workers 2 --from 5 --seeds 9";
  const { code, output } = await interrupt(
    [cli, "world", ...options.split(" ")],
    "seeds 5 to 13",
    (pid) => process.kill(-pid, "SIGINT"),
  );
  expect(output).toEndWith(`no violation\nto resume: npm run world -- ${options}\n`);
  expect(code).toBe(1);
});

test("a worker in a loop ends with its parent", async () => {
  const loop = `console.log("looping"); while (performance.now() < 20_000); console.log("survived")`;
  const parent = `import { runTasks } from ${JSON.stringify(join(import.meta.dir, "workers.ts"))};
    await runTasks({ command: [process.execPath, "--eval", ${
    JSON.stringify(loop)
  }], workers: 1 }, [{}], () => true)`;
  const { output } = await interrupt(["--eval", parent], "looping", (pid) => process.kill(pid, "SIGKILL"));
  expect(output).toBe("looping\n");
});
