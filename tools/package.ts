/**
 * Makes the folder that `npm pack` packs: the program and the library as JavaScript that needs no other package, and
 * their types. All entry points are built together and share their code, so there is one `CarillonError`.
 */
import { parse } from "@babel/parser";
import {
  directoryOf,
  executable,
  fileBytes,
  joinPath,
  makeDirectory,
  readTextNow,
  removeTree,
  runProgram,
  temporaryDirectory,
  writeText,
} from "../edge/runtime/system.ts";
import { withoutMarks } from "./compiler.ts";
import { withoutSchemas } from "./declarations.ts";

/** What users import. Each has types. */
const library = ["mod", "client", "server"] as const;
const program = "edge/main.ts";
const runtimes = ["bun", "deno", "node"] as const;
/** It is built alone, because it is CommonJS: its `require` would be in every file, also in those for browsers. */
const undici = "edge/requests/undici.ts";

/**
 * Imports that are not bundled, but resolved at run time. package.json maps `#built-runtime` to a file for each
 * runtime, as it does for `#runtime` in the source.
 */
const leftOut: Bun.BunPlugin = {
  name: "left out",
  setup(build): void {
    build.onResolve({ filter: /^#runtime$/ }, () => ({ path: "#built-runtime", external: true }));
    build.onResolve({ filter: /\/undici\.ts$/ }, () => ({ path: "./undici.js", external: true }));
  },
};

/** Replaces `directory`, and resolves to its size in bytes. `root` is the checkout. */
export async function buildPackage(root: string, directory: string): Promise<number> {
  const ours = [
    ...library.map((name) => `${name}.ts`),
    program,
    ...runtimes.map((name) => `edge/runtime/${name}.ts`),
  ];
  const texts = new Map([
    // Names and lines stay, for stack traces.
    ...await bundle(root, ours, {
      splitting: true,
      plugins: [leftOut],
      minify: { syntax: true, keepNames: true },
    }),
    ...await bundle(root, [undici], { minify: true }),
    ...await types(root),
  ]);
  await removeTree(directory);
  let size = 0;
  for (const [path, text] of texts) {
    await makeDirectory(joinPath(directory, directoryOf(path)));
    // A shell may start the program.
    await writeText(joinPath(directory, path), text, text.startsWith("#!") ? 0o755 : 0o644);
    size += await fileBytes(joinPath(directory, path));
  }
  return size;
}

type Texts = readonly (readonly [path: string, text: string])[];

async function bundle(
  root: string,
  entries: readonly string[],
  more: Pick<Bun.BuildConfig, "splitting" | "plugins" | "minify">,
): Promise<Texts> {
  const { outputs } = await Bun.build({
    entrypoints: entries.map((entry) => joinPath(root, entry)),
    target: "node",
    conditions: ["node"],
    naming: { entry: "[name].js" },
    ...withoutMarks,
    ...more,
  });
  // The bundler adds a number to the names of what entry points export, and stack traces show a class by its name.
  return await Promise.all(
    outputs.map(async (output) =>
      [output.path, withTabs(await output.text()).replace(/\bCarillonError\d\b/g, "CarillonError")] as const
    ),
  );
}

/** Indentation is a large share of a bundle. Within a token, such as a template literal, it is content. */
function withTabs(code: string): string {
  let [result, at] = ["", 0];
  for (const { start, end } of parse(code, { sourceType: "module", tokens: true }).tokens!) {
    result += code.slice(at, start).replaceAll("  ", "\t") + code.slice(start, at = end);
  }
  return result;
}

/** The types of the library, and the files that they refer to. */
async function types(root: string): Promise<Texts> {
  const all = await temporaryDirectory("carillon-types-");
  try {
    const compiler = joinPath(root, "node_modules/typescript/bin/tsc");
    const code = await runProgram(executable, [compiler, "-p", "tsconfig.types.json", "--outDir", all], root);
    if (code !== 0) throw new Error(`Cannot write the types: the compiler exited with ${code}`);
    const paths = [...new Bun.Glob("**/*.d.ts").scanSync(all)];
    const written = await withoutSchemas(
      root,
      new Map(paths.map((path) => [path, readTextNow(joinPath(all, path))])),
    );
    const texts = new Map<string, string>();
    for (const name of library) takeTypes(written, `${name}.d.ts`, texts);
    return [...texts].map(([path, text]) => [joinPath("types", path), text] as const);
  } finally {
    await removeTree(all);
  }
}

/** Adds the file at `path`, and all that it refers to, to `texts`. */
function takeTypes(all: ReadonlyMap<string, string>, path: string, texts: Map<string, string>): void {
  if (texts.has(path)) return;
  const text = all.get(path)!
    // The source names its files with .ts, which not every compiler takes in types.
    .replace(/(from |import\()"(\.[^"]*)\.ts"/g, '$1"$2.js"');
  if (/"valibot"|\bSchema</.test(text)) throw new Error(`Cannot publish the types: ${path} needs valibot`);
  // `await using` needs a type that a program's own settings may lack.
  texts.set(path, `${text.includes("AsyncDisposable") ? disposable : ""}${text}`);
  for (const [, target] of text.matchAll(/(?:from |import\()"(\.[^"]*)\.js"/g)) {
    takeTypes(all, joinPath(directoryOf(path), `${target}.d.ts`), texts);
  }
}

const disposable = '/// <reference lib="esnext.disposable" />\n';
