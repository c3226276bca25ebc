/**
 * Merges patched versions of a source file into one, in which the variable `planted` selects a version at run time.
 * The versions may differ only in outermost function bodies and initializers, so switches never nest.
 */
import { childrenOf, isNode, parseProgram, type SyntaxNode } from "./syntax.ts";

/** A file is a sequence of pieces. Those that are not `fixed` can be switched. */
export interface Piece {
  readonly kind: "fixed" | "body" | "initializer";
  readonly text: string;
}

const initializerFields: Readonly<Record<string, string>> = {
  VariableDeclarator: "init",
  ClassProperty: "value",
  ClassPrivateProperty: "value",
};

export function split(source: string): Piece[] {
  const pieces: Piece[] = [];
  let offset = 0;
  const take = (kind: Piece["kind"], { start, end }: SyntaxNode): void => {
    pieces.push({ kind: "fixed", text: source.slice(offset, start) }, {
      kind,
      text: source.slice(start, end),
    });
    offset = end;
  };
  const visit = (node: SyntaxNode): void => {
    const initializer = node[initializerFields[node.type] ?? ""];
    if (isNode(initializer)) take("initializer", initializer);
    else if (node.type === "BlockStatement") take("body", node);
    else childrenOf(node).forEach(visit);
  };
  visit(parseProgram(source));
  return [...pieces, { kind: "fixed", text: source.slice(offset) }];
}

/** Splits a patched file. Throws unless its differences from the original can be switched. */
export function splitVersion(original: readonly Piece[], source: string): Piece[] {
  const pieces = split(source);
  const fits = pieces.length === original.length &&
    pieces.every(({ kind, text }, index) =>
      kind === original[index]!.kind && (kind !== "fixed" || text === original[index]!.text)
    );
  if (fits) return pieces;
  throw new Error(
    "Cannot turn the patch into a switch: change only function bodies and initializers, not imports, signatures or the list of declarations",
  );
}

/** `versions` maps each rule to its result of `splitVersion`. */
export function merge(original: readonly Piece[], versions: ReadonlyMap<string, readonly Piece[]>): string {
  return original.map(({ kind, text }, index) => {
    let branches = "";
    for (const [rule, pieces] of versions) {
      const patched = pieces[index]!.text;
      if (patched === text) continue;
      const isOn = `planted === ${JSON.stringify(rule)}`;
      branches += kind === "body" ? `if (${isOn}) ${patched} else ` : `${isOn} ? (${patched}) : `;
    }
    return branches === "" ? text : kind === "body" ? `{ ${branches}${text} }` : `${branches}(${text})`;
  }).join("");
}
