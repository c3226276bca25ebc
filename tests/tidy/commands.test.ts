/** .ci/run, with stand-ins for the programs that it starts: it runs every test, and hides no failure. */
import { describe, expect, test } from "bun:test";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { suites } from "../../tools/suites.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { Checkout } from "../release/command/inputs.ts";
import { stepsOf } from "../release/command/steps.ts";

const root = join(import.meta.dir, "../..");
const read = (path: string): string => readFileSync(join(root, path), "utf8");

interface Run {
  readonly code: number;
  readonly output: string;
  readonly commands: readonly string[];
}

/** Every command reports two passed tests, unless `instead` has shell code for it. */
function run(parts: readonly string[], instead: Readonly<Record<string, string>> = {}): Run {
  const folder = mkdtempSync(join(tmpdir(), "carillon-ci-"));
  try {
    cpSync(join(root, ".ci"), join(folder, ".ci"), { recursive: true });
    mkdirSync(join(folder, "node_modules/.bin"), { recursive: true });
    const standIn = `#!/bin/sh
      command="\${0##*/} $*"
      echo "$command" >>commands
      case "$command" in
        ${Object.entries(instead).map(([command, code]) => `"${command}"*) ${code};;`).join("\n")}
        "bun --print"*) echo 7;;
        *) echo "2 passed, 0 failed";;
      esac`;
    const programs = ["npm", "bun", "node", "git"].map((name) => `node_modules/.bin/${name}`);
    for (const path of [".ci/install.sh", ...programs]) {
      writeFileSync(join(folder, path), standIn, { mode: 0o755 });
    }
    for (const path of ["commands", "node_modules/.package-lock.json"]) writeFileSync(join(folder, path), "");
    const { exitCode, stdout, stderr } = Bun.spawnSync(["bash", join(folder, ".ci/run"), ...parts]);
    const commands = readFileSync(join(folder, "commands"), "utf8").split("\n")
      .filter((line) => !/^$|^(node --version|git rev-parse|bun --print)/.test(line));
    return { code: exitCode!, output: `${stdout}${stderr}`, commands };
  } finally {
    rmSync(folder, { recursive: true });
  }
}

describe.if(process.platform === "linux")("CI", () => {
  slow.test("and the release command run every suite, and every test program that the manual cites", () => {
    const { scripts } = JSON.parse(read("package.json"));
    const ofRelease = stepsOf(new Checkout(root)).map(({ command }) => command.join(" "));
    const commands = [...run([]).commands, ...ofRelease]
      .map((command) => command === "npm test" ? scripts.test : command);
    const cited = read("docs/reference/guarantees.md").match(
      /(?<=`)(bun tests\/(chaos|wire|fuzz)\/|npm run wire)[^`]*/g,
    )!;
    const wanted = [
      ...Object.keys(suites).map((name) => `bun tools/test.ts ${name}`),
      ...cited.map((command) => command.replaceAll('"', "")),
      "npm run planted -- --workers",
    ];
    expect(wanted.filter((one) => !commands.some((command) => `${command} `.startsWith(`${one} `)))).toEqual(
      [],
    );
  });

  slow.test("ends with the slowest files, the duration of each part, and the sum of all counts", () => {
    const { code, output } = run([], {
      "npm test": `printf ' 100 pass\n 0 fail\n(slow)    9.0 s  seed %s\n' "$TEST_SEED"`,
      "bun tools/test.ts long": "printf ' 1000 pass\n 0 fail\n(slow)   10.0 s  long\n'",
    });
    expect(output).toContain("  10.0 s  long\n   9.0 s  seed 7\n\n=== the parts");
    expect(output).toMatch(/\d s {2}gate\n\n1118 passed, 0 failed\n$/);
    expect(code).toBe(0);
  });

  test.each(["npm ci", "npm run check", "npm run build"])("stops if %s fails", (command) => {
    const { code, output, commands } = run([], { [command]: "exit 1" });
    expect([code, commands.at(-1)]).toEqual([1, command]);
    expect(output).toMatch(/has not passed: .ci\/run binary .*gate long /);
    expect(output).toEndWith(" passed, 1 failed\n");
  });

  slow.test("counts every kind of failure, and goes on", () => {
    const { code, output } = run([], {
      "npm run gate": "echo '5 passed, 10 failed'",
      "bun --print": "exit 1",
      "npm test": "printf ' 3 pass\n 0 fail\n'; exit 1",
      "bun tools/test.ts long": "echo 'no count'",
      "bun tools/test.ts serial.long": "printf ' 0 pass\n 0 fail\n'",
      "npm run --silent contracts:deno": "kill -9 $$",
      "bun tools/test.ts binary": "printf '(fail) a name\n 1 pass\n 100 fail\n'; exit 1",
    });
    expect(output).toEndWith(" passed, 115 failed\n");
    expect(output.split("=== failures")[1]).toContain("(fail) a name");
    expect(/To run what has not passed: .ci\/run (.*)/.exec(output)![1]!.split(" ").sort())
      .toEqual(["binary", "deno", "gate", "long", "serial", "short"]);
    expect(code).toBe(1);
  });

  test("runs a part by its name, after only what it needs", () => {
    expect(run(["gate", "short"]).commands).toEqual(["npm test", "npm run gate"]);
    expect(run(["serial"]).commands).toEqual([
      "install.sh ",
      "npm run build",
      "bun tools/test.ts serial.long",
    ]);
  });

  test.each(["lon", "", "long,gate", "--long"])("refuses the part %j before it runs any", (name) => {
    expect(run(["check", name])).toEqual({
      code: 2,
      output: expect.stringContaining("no such part"),
      commands: [],
    });
  });

  slow.test("runs every check in exactly one of the workflow's three jobs", () => {
    const { jobs } = Bun.YAML.parse(read(".github/workflows/ci.yml")) as {
      jobs: { run: { strategy: { matrix: { parts: string[] } } } };
    };
    const checksOf = (parts: string[]) =>
      run(parts).commands.filter((command) => !/^(npm ci|npm run build|install\.sh )$/.test(command));
    const ofJobs = jobs.run.strategy.matrix.parts.map((parts) => checksOf(parts.split(" ")));
    expect(ofJobs).toHaveLength(3);
    expect(ofJobs.flat().sort()).toEqual(checksOf([]).sort());
  });

  test("stops its step at a signal, and begins no other", async () => {
    const script = `. .ci/steps.sh; step one 600 sh -c 'echo "pid $$."; exec sleep 600'; step two 600 true`;
    await using shell = Bun.spawn(["bash", "-c", script], { cwd: root });
    let output = "";
    const reading = Array.fromAsync(shell.stdout, (chunk) => output += Buffer.from(chunk));
    const [, pid] = await until("the step has begun", () => /pid (\d+)\./.exec(output));
    shell.kill();
    await reading;
    expect([await shell.exited, output.includes("=== two")]).toEqual([130, false]);
    expect(() => process.kill(Number(pid), 0)).toThrow("ESRCH");
  });
});
