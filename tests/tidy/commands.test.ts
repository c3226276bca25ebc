/** .ci/run and .ci/release, with stand-ins for the programs that they start: they run every test, and hide no failure. */
import { describe, expect, test } from "bun:test";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { suites } from "../../tools/suites.ts";

const root = join(import.meta.dir, "../..");
const read = (path: string): string => readFileSync(join(root, path), "utf8");

interface Run {
  readonly code: number;
  readonly output: string;
  readonly commands: readonly string[];
}

/** Every command reports two passed tests, unless `instead` has shell code for it. */
function run(script: "run" | "release", instead: Readonly<Record<string, string>> = {}): Run {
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
    const { exitCode, stdout } = Bun.spawnSync(["bash", join(folder, ".ci", script)]);
    const commands = readFileSync(join(folder, "commands"), "utf8").trimEnd().split("\n");
    return { code: exitCode, output: stdout.toString(), commands };
  } finally {
    rmSync(folder, { recursive: true });
  }
}

describe.if(process.platform === "linux")("CI", () => {
  test("and the release command run every suite, and every test program that the manual cites", () => {
    const { scripts } = JSON.parse(read("package.json"));
    expect(scripts["test:release"]).toBe("bash .ci/release");
    const commands = [...run("run").commands, ...run("release").commands]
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

  test("ends with the slowest files and the sum of all counts", () => {
    const { code, output } = run("run", {
      "npm test": `printf ' 100 pass\n 0 fail\n(slow)    9.0 s  seed %s\n' "$TEST_SEED"`,
      "bun tools/test.ts long": "printf ' 1000 pass\n 0 fail\n(slow)   10.0 s  long\n'",
    });
    expect(output).toEndWith("  10.0 s  long\n   9.0 s  seed 7\n\n1116 passed, 0 failed\n");
    expect(code).toBe(0);
  });

  test.each(["npm ci", "npm run check", "npm run build"])("stops if %s fails", (command) => {
    const { code, output, commands } = run("run", { [command]: "exit 1" });
    expect([code, commands.at(-1)]).toEqual([1, command]);
    expect(output).toEndWith(" passed, 1 failed\n");
  });

  test("counts every kind of failure, and goes on", () => {
    const { code, output } = run("run", {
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
    expect(code).toBe(1);
  });

  test.each(["planted", "wire -- fuzz", "search", "findings"])(
    "fails a release if `npm run %s` fails",
    (script) => {
      const { code, output } = run("release", { [`npm run ${script}`]: "sleep 0.3; exit 1" });
      expect(output).toEndWith(" passed, 1 failed\n");
      expect(code).toBe(1);
    },
  );
});
