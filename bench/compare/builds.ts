/** The executables that are compared. */
import { existsSync, statSync, unlinkSync } from "node:fs";
import { join, resolve } from "node:path";
import process from "node:process";
import { open } from "../../mod.ts";
import { OlderRelease } from "../../tests/harness/older_release.ts";
import { compilerFlags, layoutFlags, withoutMarksFlag } from "../../tools/compiler.ts";
import { run } from "../../tools/release/run.ts";
import { usageError } from "../command/flags.ts";
import { progress } from "../report/results.ts";

export const lastRelease = { version: "0.5.0", commit: "60425176" } as const;

const root = join(import.meta.dir, "../..");
const revisionOf = (what: string): string => what === lastRelease.version ? lastRelease.commit : what;

/** `what`: an executable, a built checkout, the last release's version, or a commit, which is built once. */
export async function executableOf(what: string): Promise<string> {
  if (existsSync(what)) {
    const file = statSync(what).isDirectory() ? join(what, "dist/carillon") : what;
    if (!existsSync(file)) usageError(`run npm run build in ${what} first`);
    return Bun.which(resolve(file)) ?? usageError(`${file} is not executable. Unpack it, or use chmod +x`);
  }
  const revision = revisionOf(what);
  if (!OlderRelease.exists(revision)) {
    usageError(`"${what}" is no file, directory or commit. In a shallow clone, run git fetch --unshallow`);
  }
  const commit = (await run(["git", "rev-parse", `${revision}^{commit}`], { cwd: root })).trim();
  const directory = join(root, "node_modules/.cache/carillon-builds", commit);
  const file = join(directory, "carillon");
  if (!existsSync(file)) {
    progress(`building ${what}`);
    await using source = await OlderRelease.of(commit);
    // The compiler checks types, and those of today's packages may not fit.
    unlinkSync(join(source.directory, "node_modules"));
    await run(["npm", "ci", "--ignore-scripts"], { cwd: source.directory });
    await run([process.execPath, "build.ts", "--only", "binary", "--out", directory], {
      cwd: source.directory,
    });
  }
  return file;
}

/** Another build, with the library of its own source. A bare executable gets this checkout's. */
export interface Release extends AsyncDisposable {
  /** Its version. */
  readonly title: string;
  readonly command: readonly string[];
  readonly open: typeof open;
}

/** `what`: as for `executableOf`. */
export async function releaseOf(what: string): Promise<Release> {
  const command = [await executableOf(what)];
  const title = /\d+\.\d+\S*/.exec(await run([...command, "--version"]))![0];
  const source = existsSync(what) ? null : await OlderRelease.of(revisionOf(what));
  const library = resolve(source?.directory ?? what, "mod.ts");
  return {
    title,
    command,
    open: existsSync(library) ? (await import(library)).open : open,
    [Symbol.asyncDispose]: async () => await source?.[Symbol.asyncDispose](),
  };
}

/** Builds this checkout with a planted cost of 5 %. */
export async function buildSlowed(directory: string): Promise<string> {
  progress("building the control");
  const file = join(directory, "slowed");
  const flags = [...compilerFlags(), ...layoutFlags(), withoutMarksFlag, `--outfile=${file}`];
  await run([process.execPath, "build", join(root, "bench/programs/slowed.ts"), ...flags]);
  return file;
}
