/** The benchmark runner: the list of cases, their help, usage errors and saved results. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync, rmSync } from "node:fs";
import { cases } from "../../bench/command/cases.ts";

const root = `${import.meta.dir}/../..`;

async function bench(...args: string[]): Promise<{ code: number; stdout: string; stderr: string }> {
  const child = Bun.spawn([process.execPath, "bench/run.ts", ...args], {
    cwd: root,
    stdio: ["ignore", "pipe", "pipe"],
  });
  const [code, stdout, stderr] = await Promise.all([
    child.exited,
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
  ]);
  return { code, stdout, stderr };
}

test("--help lists every module of bench/cases on one line", async () => {
  const { code, stdout } = await bench("--help");
  expect(code).toBe(0);
  const listed = [...stdout.matchAll(/^ {2}(\S+) {2,}\S/gm)].map((match) =>
    `${match[1]!.replaceAll("-", "_")}.ts`
  );
  expect(listed.sort()).toEqual(readdirSync(`${root}/bench/cases`).sort());
});

test.each(Object.keys(cases))("the case %s loads and prints its help", async (name) => {
  const { code, stdout, stderr } = await bench(name, "--help");
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
  expect(stdout).toStartWith(`Usage: npm run bench -- ${name} [flags]\n`);
  expect(stdout).toMatch(/^ {2}--save +\S/m);
});

test.each([
  ["failovr", /unknown case "failovr".*failover/],
  ["queue --job 1", /unknown flag --job.*--jobs/],
  ["queue --jobs many", /--jobs needs a non-negative number, not "many"/],
  ["queue --jobs 1.5", /--jobs needs an integer/],
  ["store --dir /no/such", /--dir needs an existing directory/],
  ["queue 7", /npm run bench -- queue --help/],
  // Without a case name, flags belong to the default case.
  ["--only put,scan", /--only needs one of put, get, append, not "scan"/],
])("%s is a usage error", async (line, message) => {
  const { code, stdout, stderr } = await bench(...line.split(" "));
  expect({ code, stdout }).toEqual({ code: 2, stdout: "" });
  expect(stderr).toMatch(message);
});

test("--save writes the flags and the printed tables as JSON", async () => {
  const { code, stderr } = await bench("machine", "--records", "200", "--save");
  expect(code, stderr).toBe(0);
  const path = /^saved (.+)$/m.exec(stderr)![1]!;
  const saved = JSON.parse(readFileSync(path, "utf8"));
  rmSync(path);
  expect(saved).toMatchObject({ case: "machine", flags: { only: "kv", records: 200 } });
  expect(saved.tables[0].head).toEqual(["operation", "CPU µs", "per second"]);
  expect(saved.tables[0].rows.map(([name]: string[]) => name)).toContain("kv read");
});
