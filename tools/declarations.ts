/** Reduces the compiler's declaration files to what the entry points' types need. */
import { posix } from "node:path";
import { parse } from "@babel/parser";
import { importPath, named } from "./schema_types.ts";

type Statement = ReturnType<typeof parse>["program"]["body"][number];
type Specifier = Extract<
  Statement,
  { type: "ImportDeclaration" | "ExportNamedDeclaration" }
>["specifiers"][number];

interface File {
  readonly text: string;
  readonly statements: readonly Statement[];
  /** Statements, and the specifiers of imports and exports. */
  readonly kept: Set<object>;
  readonly asked: Set<string>;
}

const mentionsSchema = /\bSchema<|\/schema\.ts"|"valibot"/;
const inferred = /^export type (\w+) = Static<typeof \1>;/gm;
const all = "*";

/** `texts`: the declaration files by their paths. Returns those that `entries` need, with only the needed statements. */
export function neededTypes(
  texts: ReadonlyMap<string, string>,
  entries: readonly string[],
): Map<string, string> {
  const files = new Map<string, File>();
  const open = (path: string): File => {
    if (!files.has(path)) {
      const text = withInterfaces(path, texts.get(path)!);
      const { body } =
        parse(text, { sourceType: "module", plugins: [["typescript", { dts: true }]] }).program;
      files.set(path, { text, statements: body, kept: new Set(), asked: new Set() });
    }
    return files.get(path)!;
  };
  const beside = (path: string, specifier: string): string =>
    posix.join(posix.dirname(path), specifier.replace(/\.ts$/, ".d.ts"));

  const exports = (path: string, name: string): boolean =>
    open(path).statements.some((statement) =>
      statement.type === "ExportAllDeclaration"
        ? exports(beside(path, statement.source.value), name)
        : statement.type === "ExportNamedDeclaration" &&
          [...declaredBy(statement), ...statement.specifiers.map(({ exported }) => nameOf(exported))]
            .includes(name)
    );

  /** Keeps whatever has this name in the file, and all that it refers to. */
  const need = (path: string, name: string): void => {
    const { text, statements, kept, asked } = open(path);
    if (asked.has(name)) return;
    asked.add(name);
    for (const statement of statements) {
      const from = "source" in statement && statement.source ? statement.source.value : null;
      const needThere = (name: string): void => {
        if (from === null) need(path, name);
        else if (from.startsWith(".")) need(beside(path, from), name);
      };
      if (statement.type === "ExportAllDeclaration") {
        if (name !== all && !exports(beside(path, from!), name)) continue;
        kept.add(statement);
        needThere(name);
      }
      for (const specifier of specifiersOf(statement)) {
        const isExport = "exported" in specifier;
        if (name !== nameOf(isExport ? specifier.exported : specifier.local) && !(isExport && name === all)) {
          continue;
        }
        kept.add(statement).add(specifier);
        needThere(
          "imported" in specifier
            ? nameOf(specifier.imported)
            : specifier.type === "ExportSpecifier"
            ? nameOf(specifier.local)
            : all,
        );
      }
      const isExported = statement.type === "ExportNamedDeclaration";
      if (!declaredBy(statement).some((declared) => declared === name || isExported && name === all)) {
        continue;
      }
      const code = text.slice(statement.start!, statement.end!).replace(/\/\*[^]*?\*\//g, "");
      // A schema shares its name with a type, but is not public itself.
      if (/^export declare const /.test(code) && mentionsSchema.test(code)) continue;
      kept.add(statement);
      for (const [, specifier, imported] of code.matchAll(/import\("(\.[^"]*)"\)\.(\w+)/g)) {
        need(beside(path, specifier!), imported!);
      }
      // Every word but a string, a member or the name of a field or parameter.
      for (
        const [word] of code.replace(/"[^"]*"/g, "").matchAll(
          /(?<![\w$]|[^.]\.)[A-Za-z_$][\w$]*(?![\w$]|\??[:(])/g,
        )
      ) {
        need(path, word);
      }
    }
  };

  for (const entry of entries) need(entry, all);
  return new Map(
    [...files].filter(([, { kept }]) => kept.size > 0).map(([path, file]) => [path, keptText(file)]),
  );
}

/** Types that are written by hand refer to inferred ones, which would need valibot. */
function withInterfaces(path: string, text: string): string {
  return text.replace(inferred, (line, name: string) => {
    const written = [...named.values()].find((one) => one.name === name);
    return written === undefined
      ? line
      : `export type ${name} = import("${importPath(path, written.path)}").${name};`;
  });
}

function declaredBy(statement: Statement): string[] {
  const declaration = statement.type === "ExportNamedDeclaration" ? statement.declaration : statement;
  if (!declaration) return [];
  if (declaration.type === "VariableDeclaration") return declaration.declarations.map(({ id }) => nameOf(id));
  return "id" in declaration && declaration.id ? [nameOf(declaration.id)] : [];
}

function specifiersOf(statement: Statement): readonly Specifier[] {
  return statement.type === "ImportDeclaration" || statement.type === "ExportNamedDeclaration"
    ? statement.specifiers
    : [];
}

function nameOf(identifier: object): string {
  return (identifier as { readonly name: string }).name;
}

function keptText({ text, statements, kept }: File): string {
  const slice = ({ start, end }: { readonly start?: number | null; readonly end?: number | null }): string =>
    text.slice(start!, end!);
  const lines = statements.filter((statement) => kept.has(statement)).map((statement) => {
    const comments = (statement.leadingComments ?? []).map((comment) => `${slice(comment)}\n`).join("");
    const specifiers = specifiersOf(statement);
    const names = specifiers.filter((one) => kept.has(one)).map(slice).join(", ");
    return comments +
      (specifiers.length === 0 ? slice(statement) : slice(statement).replace(/\{.*\}/s, `{ ${names} }`));
  });
  // Without it, a declaration file also exports what is not marked so.
  return `${lines.join("\n")}\nexport {};\n`;
}
