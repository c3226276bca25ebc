/** What can be checked of GitHub's workflows without running them. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { runToEnd } from "../../tools/release/run.ts";
import { targets } from "../../tools/release/stage.ts";
import { needs } from "../harness/prerequisite.ts";

interface Job {
  readonly permissions?: unknown;
  readonly steps?: readonly { readonly run?: string }[];
  readonly strategy?: {
    readonly matrix: { readonly include: readonly Readonly<Record<"target" | "runner", string>>[] };
  };
}
interface Workflow {
  readonly permissions: unknown;
  readonly jobs: Readonly<Record<string, Job>>;
}

const root = join(import.meta.dir, "../..");
const filesIn = (folder: string): string[] =>
  readdirSync(join(root, folder)).map((name) => `${folder}/${name}`);
const parse = (path: string): Workflow => Bun.YAML.parse(readFileSync(join(root, path), "utf8")) as Workflow;
const workflows = filesIn(".github/workflows");
const { jobs } = parse(".github/workflows/release.yml");
const actionlint = Bun.which("actionlint", { PATH: `${root}/.programs:${process.env["PATH"]}` });

needs("actionlint and shellcheck", actionlint !== null && Bun.which("shellcheck") !== null)(
  "actionlint accepts the workflows, and ShellCheck their scripts",
  async () => {
    const scripts = [...filesIn(".ci"), ...filesIn("tools/release").filter((path) => path.endsWith(".sh"))];
    for (const command of [[actionlint!, ...workflows], ["shellcheck", ...scripts]]) {
      expect(await runToEnd(command, { cwd: root })).toEqual({ code: 0, stdout: "", stderr: "" });
    }
  },
);

test("every target is tried on a runner of its system and processor", () => {
  const { include } = jobs["try"]!.strategy!.matrix;
  expect(
    include.map(({ target, runner }) => [target, runner.split("-")[0], /-arm$|^macos-\d+$/.test(runner)]),
  ).toEqual(
    targets.map((target) => [
      target,
      target.startsWith("darwin") ? "macos" : target.startsWith("windows") ? "windows" : "ubuntu",
      target.includes("arm64"),
    ]),
  );
});

test("only one job has credentials: it follows all checks of a pushed tag, and runs only publish.sh", () => {
  const all = workflows.map(parse);
  for (const { permissions } of all) expect(permissions).toEqual({ contents: "read" });
  const trusted = all.flatMap((one) => Object.values(one.jobs))
    .filter((job) => job.permissions !== undefined || JSON.stringify(job).includes("secrets"));
  expect(trusted).toMatchObject([{ if: "github.event_name == 'push'", needs: ["ci", "try"] }]);
  expect(trusted[0]!.steps!.flatMap(({ run }) => run ?? [])).toEqual(["bash tools/release/publish.sh"]);
});
