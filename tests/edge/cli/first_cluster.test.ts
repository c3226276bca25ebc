/** What a newcomer is told by the commands that follow the first examples. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { deployCommands } from "../../../edge/cli/commands/deploy.ts";
import { runProgram } from "../../harness/program.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const directory = mkdtempSync(join(tmpdir(), "carillon-first-"));
afterAll(() => rmSync(directory, { recursive: true, force: true }));

test("if no node is at the default URL, the error names those of the configuration file", async () => {
  const path = join(directory, "carillon.toml");
  const entry = (n: number): string =>
    `[[nodes]]\nname = "n${n}"\nlink = "127.0.0.1:420${n}"\nhttp = "http://127.0.0.1:410${n}"\n`;
  const hint = async (...args: string[]): Promise<string | undefined> => {
    const { code, stderr } = await runProgram(args, { env: { CARILLON_CONFIG: path } });
    expect(code).toBe(5);
    return /try: (.*)/.exec(stderr)?.[1];
  };
  expect(await hint("status")).toStartWith("carillon dev");
  writeFileSync(path, entry(1) + entry(2));
  for (const args of [["status"], ["kv", "get", "a"]]) {
    expect(await hint(...args)).toBe(
      `export CARILLON_URL='http://127.0.0.1:4101,http://127.0.0.1:4102'   # the nodes in ${path}`,
    );
  }
  expect(await hint("status", "--url", ":4109")).toStartWith("carillon dev");
  writeFileSync(path, "[[nodes");
  expect(await hint("status")).toStartWith("carillon dev");
});

const layouts = deployCommands.flatMap(({ examples }) => examples).map((line) => line.split("  # ")[0]!)
  .filter((line) => /--nodes|--regions/.test(line));

test.each(layouts)("carillon %s gets no warning about its layout", async (line) => {
  const { code, stderr } = await runProgram([...line.split(" "), "--print", "--out", join(directory, "out")]);
  expect(code, stderr).toBe(0);
  expect(stderr).not.toMatch(/vote in one group|are unavailable while/);
});
