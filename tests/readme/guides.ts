/**
 * The examples of docs/start and docs/building. A page's `ts` and `js` blocks are one program, which guides.test.ts runs
 * and installed.long.test.ts type-checks. pages.long.test.ts types its `console` blocks. A block that cannot run there
 * has one of two comments in the line before it:
 *
 *     <!-- test: types -->         it is only type-checked, as a module of its own
 *     <!-- test: tests/FILE -->    that test runs all of the page's blocks that name it
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { type Example, examplesOf } from "./console.ts";

export interface Block {
  /** The line of its opening fence, from 1. */
  readonly line: number;
  readonly language: string;
  readonly code: string;
  /** What its comment names. */
  readonly test: string | undefined;
}

export interface Guide {
  readonly path: string;
  readonly blocks: readonly Block[];
  /** The blocks that make its program. */
  readonly program: readonly Block[];
  /** The commands to type against `carillon dev`. */
  readonly commands: readonly Example[];
}

const root = join(import.meta.dir, "../..");

export const guides: readonly Guide[] = ["docs/start", "docs/building"].flatMap((folder) =>
  readdirSync(join(root, folder)).sort().map((name) =>
    guideOf(`${folder}/${name}`, readFileSync(join(root, folder, name), "utf8"))
  )
);

export function guideOf(path: string, page: string): Guide {
  const blocks = Array.from(page.matchAll(/^( *)```(.*)\n([\s\S]*?)^\1```$/gm), (match): Block => {
    const before = page.slice(0, match.index).split("\n");
    const test = /^<!-- test: (\S+) -->$/.exec(before.at(-2) ?? "")?.[1];
    return { line: before.length, language: match[2]!, code: match[3]!, test };
  });
  const unmarked = blocks.filter(({ test }) => test === undefined);
  return {
    path,
    blocks,
    program: unmarked.filter(({ language }) => language === "ts" || language === "js"),
    commands: examplesOf(page).filter(({ line }) =>
      unmarked.includes(blocks.findLast((block) => block.line < line)!)
    ),
  };
}

/**
 * The blocks as statements, each at its line of the page. A block sees the names of earlier ones, and may declare them
 * again. `load` returns the expression for an imported module.
 */
export function sourceOf({ program }: Guide, load: (specifier: string) => string): string {
  const lines: string[] = [];
  for (const { line, code } of program) {
    while (lines.length < line - 1) lines.push("");
    const statements = code
      .replace(/^import (\{.*\}) from ("[^"]+");/gm, (_, names, from) => `const ${names} = ${load(from)};`)
      .replace(/^import type \{ (\w+) \} from ("[^"]+");/gm, "type $1 = import($2).$1;");
    lines.push("{", ...statements.trimEnd().split("\n"));
  }
  return `${lines.join("\n")}\n${"}".repeat(program.length)}\n`;
}
