/** Commands that put a Linux executable next to the generated files, even if `deploy` runs on another system. */
import { absolutePath, type Origin, ownOrigin } from "../../runtime/origin.ts";
import { executable, isThere, joinPath } from "../../runtime/system.ts";
import { word } from "../failure.ts";

/** The version that the project is built and tested with. */
export const bunVersion = "1.5.0";

export interface Program {
  /** The executable of this process: Carillon itself or, from the source, a runtime. */
  readonly path: string;
  readonly isForLinux: boolean;
  readonly origin: Origin;
}

export async function ownProgram(): Promise<Program> {
  // Only Linux has this file.
  return { path: executable, isForLinux: await isThere("/proc/self/exe"), origin: ownOrigin() };
}

function isRuntime({ path }: Program): boolean {
  return /[/\\](bun|deno|node)(\.exe)?$/.test(path);
}

/** Returns the commands that put a Linux executable in the output directory and change into it. */
export function bring(program: Program, directory: string): string[] {
  const go = `cd ${word(directory)}`;
  return program.origin.kind === "file"
    ? [go, copyCommand(program, "carillon", "here")]
    : [...bringTo(program, directory), go];
}

/** The same, without changing into the directory. */
export function bringTo(program: Program, directory: string): string[] {
  const build = buildCommand(program.origin, directory);
  if (build === null) return [copyCommand(program, joinPath(directory, "carillon"), "next to up.sh")];
  return program.isForLinux
    ? [build]
    : ["# for machines with ARM processors: bun-linux-arm64", `${build} --target bun-linux-x64`];
}

function copyCommand(program: Program, path: string, where: string): string {
  return program.isForLinux && !isRuntime(program)
    ? `cp ${word(program.path)} ${word(path)}`
    : `# now put the executable ${where}, from carillon-linux-x64.tar.gz or carillon-linux-arm64.tar.gz`;
}

/** Returns the command that builds an executable in the directory; null if there is no source to build from. */
function buildCommand(origin: Origin, directory: string): string | null {
  switch (origin.kind) {
    case "checkout":
      // npm runs the script in the checkout, where a relative path would mean something else.
      return origin.root === ""
        ? `npm run build -- --only binary --out ${word(directory)}`
        : `npm --prefix ${word(origin.root)} run build -- --only binary --out ${
          word(absolutePath(directory))
        }`;
    case "package":
      // Without the last two flags, a .env or bunfig.toml where a node is started would take effect.
      return `npx --yes bun@${bunVersion} build ${word(origin.main)} --outfile ${
        word(joinPath(directory, "carillon"))
      } ` +
        "--compile --bytecode --format=esm --no-compile-autoload-dotenv --no-compile-autoload-bunfig";
    case "file":
      return null;
  }
}

/** The command that runs Carillon on this machine, in the directory of the files. */
export function commandHere(program: Program): string {
  if (program.isForLinux) return "./carillon";
  if (program.origin.kind === "package") return `node ${word(program.origin.main)}`;
  return isRuntime(program) ? "carillon" : word(program.path);
}
