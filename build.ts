/**
 * `npm run build`: the single binary (Bun), the command as one file for Node, the library as one file for Node,
 * and the folder that `npm pack` packs. Run by Bun, whose bundler it calls; nothing here is in what it makes.
 *
 *     bun build.ts [--out DIR] [--only binary|command|library|package] [--target bun-linux-arm64] [--jit]
 */
import { resolve } from "node:path";
import {
  commandArguments,
  executable,
  exit,
  fileBytes,
  joinPath,
  makeDirectory,
  readTextNow,
  runProgram,
  writeText,
} from "./edge/runtime/system.ts";
import { version } from "./edge/version.ts";
import { compilerFlags, layoutFlags, withoutMarksFlag } from "./tools/compiler.ts";
import { buildPackage } from "./tools/package.ts";

interface Product {
  readonly name: "binary" | "command" | "library" | "package";
  readonly file: string;
  /** Resolves to the size in bytes. */
  readonly make: (file: string) => Promise<number>;
}

const root = import.meta.dir;

const forNode = [
  "--target=node",
  "--conditions=node",
  "--format=esm",
  "--minify-syntax",
  "--minify-whitespace",
];

function products(target: string | undefined): Product[] {
  const wanted = { target, jit: commandArguments().includes("--jit") };
  const forBinary = [...compilerFlags(wanted), ...layoutFlags(wanted)];
  return [
    {
      name: "binary",
      file: forWindows(target) ? "carillon.exe" : "carillon",
      make: (file) => bundle("edge/main.ts", file, forBinary),
    },
    {
      name: "command",
      file: "carillon.mjs",
      make: async (file) => {
        await bundle("edge/main.ts", file, forNode);
        // A shell may start this file.
        const text = readTextNow(file).replace(/^#!.*\n/, "");
        await writeText(file, `#!/usr/bin/env node\n${text}`, 0o755);
        return await fileBytes(file);
      },
    },
    { name: "library", file: "mod.mjs", make: (file) => bundle("mod.ts", file, forNode) },
    { name: "package", file: "package", make: (directory) => buildPackage(root, directory) },
  ];
}

/** Without a target the binary is for this machine. Windows starts only files whose names end like this. */
function forWindows(target: string | undefined): boolean {
  return target?.includes("windows") ?? process.platform === "win32";
}

async function bundle(entry: string, file: string, flags: readonly string[]): Promise<number> {
  const code = await runProgram(
    executable,
    ["build", entry, ...flags, withoutMarksFlag, `--outfile=${file}`],
    root,
  );
  if (code !== 0) throw new Error(`Cannot bundle ${entry}: the bundler exited with ${code}`);
  return await fileBytes(file);
}

function megabytes(bytes: number): string {
  return bytes < 1e6 ? `${(bytes / 1e3).toFixed(0)} kB` : `${(bytes / 1e6).toFixed(1)} MB`;
}

function option(name: string): string | undefined {
  const argv = commandArguments();
  const at = argv.indexOf(`--${name}`);
  if (at < 0) return argv.find((argument) => argument.startsWith(`--${name}=`))?.slice(name.length + 3);
  return argv[at + 1];
}

const only = option("only");
const wanted = products(option("target")).filter((product) => only === undefined || product.name === only);
if (wanted.length === 0) {
  console.error(`Cannot build "${only}": it is binary, command, library or package`);
  exit(2);
}
const directory = resolve(option("out") ?? joinPath(root, "dist"));
await makeDirectory(directory);
// Not to standard output: `npm pack` prints the name of its file there, for scripts.
console.error(`building carillon ${version}`);
for (const { name, file, make } of wanted) {
  const started = performance.now();
  const path = joinPath(directory, file);
  const size = megabytes(await make(path)).padStart(9);
  const seconds = ((performance.now() - started) / 1_000).toFixed(1);
  console.error(`${name.padEnd(8)} ${size}  ${seconds} s  ${path}`);
}
