/** The program of every guide runs against `carillon dev` on virtual time, and prints what its comments show. */
import { afterAll, expect, spyOn, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { format } from "node:util";
import { Running } from "../harness/program.ts";
import { Simulation } from "../harness/simulation/simulation.ts";
import { Reader } from "./console.ts";
import { type Guide, guideOf, guides, sourceOf } from "./guides.ts";

const root = join(import.meta.dir, "../..");
const folder = mkdtempSync(join(tmpdir(), "carillon-guides-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** The package's entry points, by the names that users import. They are loaded now, since that takes real time. */
const modules: Record<string, unknown> = {};
const { name, exports } = JSON.parse(readFileSync(join(root, "deno.json"), "utf8"));
for (const path in exports) modules[name + path.slice(1)] = await import(join(root, exports[path]));

for (const guide of guides.filter(({ program }) => program.length > 0)) {
  test(`${guide.path} prints what its comments show`, async () => {
    expect(await differencesOf(guide)).toEqual([]);
  });
}

test("no block is skipped without a rule", () => {
  const languages = ["ts", "js", "console", "sh", "powershell", "toml", "text", "mermaid"];
  const skipped = guides.flatMap(({ path, blocks }) =>
    blocks.filter(({ language, test }) => {
      if (test === undefined) return !languages.includes(language);
      if (test === "types") return language !== "ts";
      return !readFileSync(join(root, test), "utf8").includes(path);
    }).map(({ line }) => `${path}:${line}`)
  );
  expect(skipped).toEqual([]);
  expect(guides.filter(({ program }) => program.length > 0).length).toBeGreaterThan(10);
});

test("a wrong comment, a line that never prints and a warning are noticed", async () => {
  const code = [
    `import { open } from "@carillon/carillon";`,
    `for (const n of [1, 2]) console.log(n); // 1, then 2`,
    `console.log("a"); // b`,
    `if (false) console.log("c"); // c`,
    `console.warn("a warning");`,
  ];
  const differences = await differencesOf(guideOf("wrong.md", ["```ts", ...code, "```"].join("\n")));
  expect(differences.map((text) => /^line \d+|a warning/.exec(text)?.[0])).toEqual([
    "line 4",
    "line 5",
    "a warning",
  ]);
});

/**
 * A comment after `console.log(…);` shows what that line prints. If it runs several times, ", then " separates the outputs.
 * `…` and positions match as in `console` blocks. Every warning is a difference.
 */
async function differencesOf(guide: Guide): Promise<string[]> {
  const lines = sourceOf(guide, (specifier) => `modules[${specifier}]`).split("\n");
  const body = lines.map((text, at) => text.replaceAll("console.log(", `print(${at}, `)).join("\n");
  const file = join(folder, `${guide.path.replaceAll("/", "-")}.ts`);
  writeFileSync(file, `export default async (modules, print) => {${body}};`);
  const program = (await import(file)).default;

  const printed = lines.map((): string[] => []);
  using warn = spyOn(console, "warn").mockImplementation(() => {});
  using _simulation = new Simulation();
  // The program shares this working directory, so its `./data` is new.
  await using _node = await Running.start(["dev"], { cwd: mkdtempSync(join(folder, "cwd-")) });
  await program(modules, (at: number, ...values: unknown[]) => printed[at]!.push(format(...values)));

  const reader = new Reader();
  const differences = lines.flatMap((command, at) => {
    const shown = /console\.log\(.*\); \/\/ (.*)$/.exec(command)?.[1]?.split(", then ");
    return shown && reader.compare({ line: at + 1, command, shown }, printed[at]!.join("\n")) || [];
  });
  return [...differences, ...warn.mock.calls.map((values) => format(...values))];
}
