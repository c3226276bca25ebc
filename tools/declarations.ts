/**
 * Writes out the types that are inferred from schemas. The compiler declares them as `Static<typeof Name>`, which is
 * unreadable and needs valibot. The package has interfaces instead, with the schemas' descriptions as comments.
 */
import { dirname, relative } from "node:path";
import { isSchema, keywordsOf, type Schema } from "../edge/util/schema.ts";

/** The parts that valibot's kinds of schemas have. */
interface Parts {
  readonly type: string;
  readonly pipe?: readonly Parts[];
  readonly wrapped?: Parts;
  readonly item?: Parts;
  readonly entries?: Readonly<Record<string, Parts>>;
  readonly options?: readonly (Parts | string)[];
}

/** The schemas that are exported together with a type of their name, and their declaration files. */
type Names = ReadonlyMap<unknown, { readonly name: string; readonly path: string }>;

const mentionsSchema = /\bSchema<|\/schema\.ts"|"valibot"/;
const schemaImport = /^import .* from "[./]*\/schema\.ts";\n/m;
/** With its comment. Further lines of a statement are indented, or begin with a bracket. */
const declaredValue = /^(\/\*\*.*\*\/\n)?export declare (const|function) .*\n([ }\]].*\n)*/gm;
const inferred = /^export type (\w+) = Static<typeof \1>;/gm;

/** `texts`: the compiler's declaration files, by their paths in `root`. */
export async function withoutSchemas(
  root: string,
  texts: ReadonlyMap<string, string>,
): Promise<Map<string, string>> {
  const modules = new Map<string, Record<string, unknown>>();
  for (const [path, text] of texts) {
    if (mentionsSchema.test(text)) modules.set(path, await import(`${root}/${path.replace(/d\.ts$/, "ts")}`));
  }
  const names: Names = new Map([...modules].flatMap(([path, module]) =>
    Object.entries(module)
      .filter(([name, value]) =>
        isSchema(value) && new RegExp(`^export (type|interface) ${name}\\b`, "m").test(texts.get(path)!)
      )
      .map(([name, value]) => [value, { name, path }] as const)
  ));
  const result = new Map(texts);
  for (const [path, module] of modules) {
    const place: Place = { names, path, imports: new Map() };
    const text = texts.get(path)!.replace(schemaImport, "").replace(
      declaredValue,
      (statement) => mentionsSchema.test(statement) ? "" : statement,
    )
      .replace(inferred, (_, name: string) => {
        const schema = module[name] as Parts;
        return `${commentOf(schema, "")}export interface ${name} ${bodyOf(schema, place, "")}`;
      });
    const imports = [...place.imports].filter(([name]) =>
      !new RegExp(`^import .*\\b${name}\\b.* from`, "m").test(text)
    )
      .map(([name, from]) => `import type { ${name} } from "${from}";\n`);
    result.set(path, `${imports.join("")}${text}`);
  }
  return result;
}

interface Place {
  readonly names: Names;
  readonly path: string;
  /** Collects the types of other files, with their relative paths. */
  readonly imports: Map<string, string>;
}

function typeOf(schema: Parts, place: Place, indent: string): string {
  const named = place.names.get(schema);
  if (named !== undefined) {
    if (named.path !== place.path) {
      const path = relative(dirname(place.path), named.path).replaceAll("\\", "/").replace(/d\.ts$/, "ts");
      place.imports.set(named.name, path.startsWith(".") ? path : `./${path}`);
    }
    return named.name;
  }
  const { title } = keywordsOf(schema as Schema);
  if (title !== undefined && schema.wrapped === undefined) return title as string;
  if (schema.pipe !== undefined) return typeOf(schema.pipe.findLast(isSchema)!, place, indent);
  const inner = (part: Parts | string): string =>
    typeof part === "string" ? JSON.stringify(part) : typeOf(part, place, indent);
  switch (schema.type) {
    case "string":
    case "number":
    case "boolean":
      return schema.type;
    case "picklist":
    case "union":
      return schema.options!.map(inner).join(" | ");
    case "nullable":
      return `${inner(schema.wrapped!)} | null`;
    case "optional":
      return `${inner(schema.wrapped!)} | undefined`;
    case "exact_optional":
      return inner(schema.wrapped!);
    case "array": {
      const item = inner(schema.item!);
      return `readonly ${item.includes(" | ") && !item.startsWith("{") ? `(${item})` : item}[]`;
    }
    case "object":
      return bodyOf(schema, place, indent);
    default:
      throw new Error(
        `Cannot declare a type in ${place.path}: schemas of the kind "${schema.type}" are not supported`,
      );
  }
}

function bodyOf({ entries, pipe }: Parts, place: Place, outer: string): string {
  if (pipe !== undefined) return bodyOf(pipe.findLast(isSchema)!, place, outer);
  const indent = `${outer}    `;
  const fields = Object.entries(entries!).map(([name, field]) => {
    const mark = field.type.endsWith("optional") ? "?" : "";
    return `${commentOf(field, indent)}${indent}readonly ${name}${mark}: ${typeOf(field, place, indent)};\n`;
  });
  return `{\n${fields.join("")}${outer}}`;
}

function commentOf(schema: Parts, indent: string): string {
  const { description } = keywordsOf(schema as Schema);
  return description === undefined ? "" : `${indent}/** ${description} */\n`;
}
