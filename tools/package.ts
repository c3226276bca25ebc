/**
 * Makes the folder that `npm pack` packs: the program and the library as JavaScript that needs no other package, and
 * their types. All entry points are built together and share their code, so there is one `CarillonError`.
 */
import { posix } from "node:path";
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
import { neededTypes } from "./declarations.ts";
import { entryFiles } from "./entries.ts";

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

/** The bundler cannot drop unused parts of CommonJS, and most of undici is `fetch`, WebSockets, caches and mocks. */
const onlyAgent: Bun.BunPlugin = {
  name: "only undici's Agent",
  setup(build): void {
    const contents = 'exports.Agent = require("./lib/dispatcher/agent");';
    build.onLoad({ filter: /[\\/]undici[\\/]index\.js$/ }, () => ({ contents, loader: "js" }));
  },
};

/** The same for cbor-x, which every page downloads. Its build without `eval` exists only as UMD, so this removes the wrapper. */
const onlyEncoder: Bun.BunPlugin = {
  name: "only cbor-x's Encoder",
  setup(build): void {
    build.onLoad({ filter: /[\\/]index-no-eval\.cjs$/ }, ({ path }) => {
      const body = /'use strict';(.*?)^\texports\./ms.exec(readTextNow(path))?.[1];
      if (body === undefined) throw new Error(`Cannot unwrap ${path}: its form has changed`);
      return { contents: `${body}export { Encoder };`, loader: "js" };
    });
  },
};

/** Replaces `directory`, and resolves to its size in bytes. `root` is the checkout. */
export async function buildPackage(root: string, directory: string): Promise<number> {
  const ours = [
    ...entryFiles,
    program,
    // It imports node:buffer, and is so small that the bundler may otherwise merge it into a chunk that browsers load.
    "edge/runtime/unfilled.ts",
    ...runtimes.map((name) => `edge/runtime/${name}.ts`),
  ];
  const texts = new Map([
    // Names and lines stay, for stack traces.
    ...await bundle(root, ours, {
      splitting: true,
      // On disk, every file takes whole blocks.
      minChunkSize: 8_192,
      plugins: [leftOut, onlyEncoder],
      minify: { syntax: true, keepNames: true },
    }),
    ...await bundle(root, [undici], { minify: true, plugins: [onlyAgent] }),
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
  more: Pick<Bun.BuildConfig, "splitting" | "minChunkSize" | "plugins" | "minify">,
): Promise<Texts> {
  const { outputs } = await Bun.build({
    entrypoints: entries.map((entry) => joinPath(root, entry)),
    target: "node",
    conditions: ["node"],
    naming: { entry: "[name].js", chunk: "[hash].js" },
    ...withoutMarks,
    ...more,
  });
  // The bundler adds a number to the names of what entry points export, and stack traces show a class by its name.
  return await Promise.all(
    outputs.map(async (output) =>
      [output.path, compact(await output.text()).replace(/\bCarillonError\d\b/g, "CarillonError")] as const
    ),
  );
}

/** In valid code, no such pair of characters forms another token: a separator and any other, or an operator and an operand. */
const separator = /[,;:?=&|(){}[\]]|[-+*<>!][\w"`]|[\w"`][-+*<>!]/;

/**
 * Spaces are a large share of a bundle. This drops the indentation, the spaces around punctuation, and the line breaks within lists
 * and next to braces. Comments keep their lines. Within a token, such as a template literal, they are content.
 */
function compact(code: string): string {
  let [result, at, followsComment] = ["", 0, false];
  for (const { type, start, end } of parse(code, { sourceType: "module", tokens: true }).tokens!) {
    const [gap, token] = [code.slice(at, start), code.slice(start, end)];
    const pair = code.charAt(at - 1) + code.charAt(start);
    const isNeedless = !followsComment && type !== "CommentLine" &&
      (gap === " " ? separator.test(pair) : /^[,{]|\}$/.test(pair));
    followsComment = type === "CommentLine";
    at = end;
    result += (isNeedless ? "" : gap.replace(/\n\s+/g, "\n")) + token;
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
    const needed = neededTypes(
      new Map(paths.map((path) => [path.replaceAll("\\", "/"), readTextNow(joinPath(all, path))])),
      entryFiles.map((file) => file.replace(/\.ts$/, ".d.ts")),
    );
    return [...needed].map(([path, text]) =>
      [joinPath("types", flatName(path)), published(path, text)] as const
    );
  } finally {
    await removeTree(all);
  }
}

/** On disk, every folder takes as much space as a file of types. */
function flatName(path: string): string {
  return path.replaceAll("/", "-");
}

function published(path: string, declarations: string): string {
  // The source names its files with .ts, which not every compiler takes in types.
  const text = declarations.replace(
    /(from |import\()"(\.[^"]*)\.ts"/g,
    (_, before, target) => `${before}"./${flatName(posix.join(posix.dirname(path), target))}.js"`,
  );
  if (/"valibot"|\bSchema</.test(text)) throw new Error(`Cannot publish the types: ${path} needs valibot`);
  // `await using` needs a type that a program's own settings may lack.
  return `${text.includes("AsyncDisposable") ? disposable : ""}${text}`;
}

const disposable = '/// <reference lib="esnext.disposable" />\n';
