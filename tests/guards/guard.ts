/**
 * A guard is an `if` without `else` whose body ends by leaving: with `return`, `throw`, `break`, `continue`, or a call of a
 * function that only throws. It fires when its condition is true.
 */
import { childrenOf, isNode, parseProgram, type SyntaxNode } from "../planted/syntax.ts";

export interface Guard {
  /** `PATH FUNCTION: CONDITION`, and a number from the second such guard on. It stays when lines shift. */
  readonly key: string;
  readonly path: string;
  readonly line: number;
  readonly finalLine: number;
  readonly condition: string;
  /** Offsets of the condition. */
  readonly start: number;
  readonly end: number;
}

/** A removed guard never fires. Its condition is still evaluated, since it may do work. */
export const mutations = ["remove", "invert"] as const;
export type Mutation = typeof mutations[number];

export interface Mutant {
  readonly guard: Guard;
  readonly mutation: Mutation;
}

const leaving = /^((return|throw|break|continue)\b|(this\.#?)?(refuse\w*|fail|unreachable)\()/;

export function guardsIn(path: string, source: string): Guard[] {
  const guards: Guard[] = [];
  const repeats = new Map<string, number>();
  const textOf = ({ start, end }: SyntaxNode): string => source.slice(start, end).replace(/\s+/g, " ");
  const lineAt = (offset: number): number => source.slice(0, offset).split("\n").length;
  const leaves = (body: SyntaxNode | undefined): boolean =>
    body?.type === "BlockStatement" ? leaves(childrenOf(body).at(-1)) : !!body && leaving.test(textOf(body));
  const visit = (node: SyntaxNode, within: string): void => {
    if (
      node.type === "IfStatement" && node["alternate"] === null && leaves(node["consequent"] as SyntaxNode)
    ) {
      const test = node["test"] as SyntaxNode;
      const condition = textOf(test);
      const key = `${path} ${within}: ${condition}`;
      const count = (repeats.get(key) ?? 0) + 1;
      repeats.set(key, count);
      guards.push({
        key: count === 1 ? key : `${key} (${count})`,
        path,
        line: lineAt(node.start),
        finalLine: lineAt(node.end),
        condition,
        start: test.start,
        end: test.end,
      });
    }
    const name = node.type === "ClassDeclaration" ? null : node["id"] ?? node["key"];
    for (const child of childrenOf(node)) {
      visit(child, within || (isNode(name) ? textOf(name).split(":")[0]! : ""));
    }
  };
  visit(parseProgram(source), "");
  return guards;
}

/** Unique within one state of the source. */
export function idOf({ path, start }: Guard): string {
  return `${path}@${start}`;
}

/** Passes each condition through `probe` of the module `specifier`. Lines keep their numbers. */
export function withProbes(source: string, guards: readonly Guard[], specifier: string): string {
  const insertions = guards.flatMap((guard) => [
    { at: guard.start, text: `$probe(${JSON.stringify(idOf(guard))}, (` },
    { at: guard.end, text: "))" },
  ]);
  insertions.push({
    at: source.startsWith("#!") ? source.indexOf("\n") + 1 : 0,
    text: `import { probe as $probe } from ${JSON.stringify(specifier)}; `,
  });
  return insertions.sort((a, b) => b.at - a.at)
    .reduce((result, { at, text }) => result.slice(0, at) + text + result.slice(at), source);
}
