/** The source of an earlier commit, to run alongside this one. */
import { existsSync } from "node:fs";
import { mkdtemp, rm, symlink } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { needs, type Test } from "./prerequisite.ts";

const root = join(import.meta.dir, "../..");

/** Registers a test that needs these commits. A shallow clone or a source archive does not have them. */
export function needsRelease(...commits: readonly string[]): Test {
  return needs(
    `${commits.join(" and ")} in the git history (git fetch --unshallow)`,
    commits.every(OlderRelease.exists),
  );
}

export class OlderRelease implements AsyncDisposable {
  readonly directory: string;

  private constructor(directory: string) {
    this.directory = directory;
  }

  static exists(commit: string): boolean {
    if (Bun.which("git") === null) return false;
    const command = ["git", "cat-file", "-e", `${commit}^{commit}`];
    return Bun.spawnSync(command, { cwd: root, stderr: "ignore" }).exitCode === 0;
  }

  static async of(commit: string): Promise<OlderRelease> {
    if (!OlderRelease.exists(commit)) throw new Error(`Cannot unpack ${commit}: this clone does not have it`);
    const older = new OlderRelease(await mkdtemp(join(tmpdir(), `carillon-${commit}-`)));
    // An archive leaves nothing behind in the repository, as a worktree would.
    const archive = Bun.spawnSync(["git", "archive", commit, ":!tests", ":!bench", ":!docs"], { cwd: root });
    const unpacked = Bun.spawnSync(["tar", "-x", "-C", older.directory], { stdin: archive.stdout });
    if (unpacked.exitCode !== 0) throw new Error(`Cannot unpack ${commit}: ${unpacked.stderr}`);
    await symlink(join(root, "node_modules"), join(older.directory, "node_modules"));
    return older;
  }

  get command(): readonly string[] {
    return [process.execPath, join(this.directory, "edge/main.ts")];
  }

  /** The path of its executable, which is built now. For the previous release, TEST_OLDER_BINARY may name the published one. */
  executable(): string {
    const published = process.env["TEST_OLDER_BINARY"];
    if (published !== undefined) return published;
    const file = join(this.directory, "carillon");
    this.compile(file);
    return file;
  }

  /** Builds its executable. */
  compile(file: string): void {
    const flags = ["--compile", "--bytecode", "--format=esm", "--outfile", file];
    const { exitCode, stderr } = Bun.spawnSync([process.execPath, "build", "edge/main.ts", ...flags], {
      cwd: this.directory,
    });
    if (exitCode !== 0) throw new Error(`Cannot build ${file}: ${stderr}`);
  }

  /** Its library. Today's types describe it well enough. */
  async library(): Promise<typeof import("../../mod.ts")> {
    return await import(join(this.directory, "mod.ts"));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (existsSync(this.directory)) await rm(this.directory, { recursive: true, force: true });
  }
}
