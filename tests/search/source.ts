/** The source that a search runs on. A seed replays only on the same code, so a long search keeps a copy of its own. */
import { spawnSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { constants, setPriority, tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { rerun } from "../harness/rerun.ts";

interface Copy {
  readonly folder: string;
  readonly checkout: string;
  readonly commit: string;
}

const root = join(import.meta.dir, "../..");
const notCopied = /^(\..*|node_modules|dist|data)$/;
const copyFile = "search-copy.json";
const keptFile = "search-copy.kept";
/** Null in a checkout. */
const copy: Copy | null = existsSync(join(root, copyFile))
  ? JSON.parse(readFileSync(join(root, copyFile), "utf8"))
  : null;

/** The real checkout, also in a copy. */
export const checkout: string = copy?.checkout ?? root.replace(/[\\/]dist[\\/]\.planted$/, "");

/** Ends with `-dirty` if uncommitted changes can affect a run. */
export function currentCommit(): string {
  if (copy !== null) return copy.commit;
  const git = (...args: string[]): string =>
    spawnSync("git", args, { cwd: root, encoding: "utf8" }).stdout?.trim() ?? "";
  const changes = git(
    "status",
    "--porcelain",
    "--untracked-files=no",
    "--",
    "*.ts",
    ":!tests/search/findings.ts",
  );
  return `${git("rev-parse", "--short=8", "HEAD") || "unknown"}${changes && "-dirty"}`;
}

/** Call this with a failure, whose replay needs the copy. */
export function keepCopy(): void {
  if (copy === null || existsSync(join(copy.folder, keptFile))) return;
  writeFileSync(join(copy.folder, keptFile), "");
  console.error(`The copy stays for the printed commands. To delete it afterwards: rm -r "${copy.folder}"`);
}

/** How a printed command begins, so that it runs on this source. */
export const npmRun: string = copy === null ? "npm run" : `npm --prefix "${copy.folder}" run`;

/** Reruns the command in a new copy at the lowest priority, and returns its exit code. Returns null in a copy. */
export async function rerunInCopy(script: string): Promise<number | null> {
  if (copy !== null) return null;
  const made: Copy = {
    folder: mkdtempSync(join(tmpdir(), "carillon-search-")),
    checkout,
    commit: currentCommit(),
  };
  const { folder, commit } = made;
  for (const name of readdirSync(root).filter((name) => !notCopied.test(name))) {
    cpSync(join(root, name), join(folder, name), { recursive: true });
  }
  symlinkSync(join(root, "node_modules"), join(folder, "node_modules"), "junction");
  writeFileSync(join(folder, copyFile), JSON.stringify(made));
  console.log(`Searching ${commit} in ${folder}. You can edit the checkout now.`);
  setPriority(constants.priority.PRIORITY_LOW);
  process.chdir(folder);
  const code = await rerun(join(folder, script));
  process.chdir(root);
  if (!existsSync(join(folder, keptFile))) rmSync(folder, { recursive: true });
  return code;
}
