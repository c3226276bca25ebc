/**
 * Writes the interfaces of edge/admin/types from the schemas of the same names, with their descriptions as comments.
 * `deno doc` shows no fields of an inferred type, editors show no comments, and its declaration would need valibot.
 *
 * The schemas still break JSR's rule `no-slow-types`. So the linter omits it, and publishing there may need
 * `--allow-slow-types`.
 */
import { posix } from "node:path";
import * as admin from "../edge/admin/arguments.ts";
import * as results from "../edge/admin/results.ts";
import type { ArgumentsTypes } from "../edge/admin/types/arguments.ts";
import type { ConfigTypes } from "../edge/admin/types/config.ts";
import type { CredentialsTypes } from "../edge/admin/types/credentials.ts";
import type { ResultsTypes } from "../edge/admin/types/results.ts";
import * as report from "../edge/cluster/check/report.ts";
import * as config from "../edge/cluster/document/config_view.ts";
import * as stop from "../edge/cluster/stop/report.ts";
import * as balance from "../edge/cluster/regions/balance/report.ts";
import * as regions from "../edge/cluster/regions/arguments.ts";
import { joinPath, readTextNow } from "../edge/runtime/system.ts";
import * as audit from "../edge/security/credentials/audit_record.ts";
import * as grants from "../edge/security/credentials/grants.ts";
import * as issuer from "../edge/security/credentials/issuer.ts";
import * as publicKey from "../edge/security/credentials/public_key.ts";
import * as record from "../edge/security/credentials/record.ts";
import { isSchema, keywordsOf, type Schema, type Static } from "../edge/util/schema.ts";
import { deno, root } from "./deno.ts";

/** The modules with public schemas, and the file that gets the interfaces of each. */
const modules: readonly (readonly [source: string, exports: object, file: string])[] = [
  ["edge/admin/arguments.ts", admin, "arguments"],
  ["edge/cluster/regions/arguments.ts", regions, "arguments"],
  ["edge/cluster/document/config_view.ts", config, "config"],
  ["edge/admin/results.ts", results, "results"],
  ["edge/cluster/check/report.ts", report, "results"],
  ["edge/cluster/stop/report.ts", stop, "results"],
  ["edge/cluster/regions/balance/report.ts", balance, "results"],
  ["edge/security/credentials/audit_record.ts", audit, "credentials"],
  ["edge/security/credentials/grants.ts", grants, "credentials"],
  ["edge/security/credentials/issuer.ts", issuer, "credentials"],
  ["edge/security/credentials/public_key.ts", publicKey, "credentials"],
  ["edge/security/credentials/record.ts", record, "credentials"],
];

type Schemas =
  & typeof admin
  & typeof regions
  & typeof config
  & typeof results
  & typeof report
  & typeof stop
  & typeof balance
  & typeof audit
  & typeof issuer
  & typeof publicKey
  & typeof record;
type Written = ArgumentsTypes & ConfigTypes & ResultsTypes & CredentialsTypes;
/** Assignability alone would miss an optional field. */
type Same<A, B> = [A, B, keyof A, keyof B] extends [B, A, keyof B, keyof A] ? true : false;
type Differing = {
  [Name in keyof Written]: Same<Written[Name], Static<Schemas[Name]>> extends true ? never : Name;
}[keyof Written];
/** The compiler names each interface here that differs from its schema. Run `npm run reference`. */
export const agree: [Differing] extends [never] ? true : Differing = true;

/** The parts that valibot's kinds of schemas have. */
interface Parts {
  readonly type: string;
  readonly pipe?: readonly Parts[];
  readonly wrapped?: Parts;
  readonly item?: Parts;
  readonly entries?: Readonly<Record<string, Parts>>;
  readonly options?: readonly (Parts | string)[];
}

/** A schema that is exported together with a type of its name. */
interface Named {
  readonly name: string;
  /** The file that declares the public type. */
  readonly path: string;
  /** Otherwise the type is written by hand, beside its schema. */
  readonly isInferred: boolean;
}

interface Place {
  readonly path: string;
  /** Collects the types of other files, by path. */
  readonly imports: Map<string, Set<string>>;
}

export const named: ReadonlyMap<unknown, Named> = new Map(modules.flatMap(([source, exports, file]) => {
  const text = readTextNow(joinPath(root, source));
  return Array.from(text.matchAll(/^export (?:type|interface) (\w+)( = Static<)?/gm)).flatMap(
    ([, name, inferred]) => {
      const schema = (exports as Record<string, unknown>)[name!];
      const path = inferred ? `edge/admin/types/${file}.ts` : source;
      return isSchema(schema)
        ? [[schema, { name: name!, path, isInferred: inferred !== undefined }] as const]
        : [];
    },
  );
}));

/** The formatted files, by their paths in the checkout. */
export async function schemaTypes(): Promise<Map<string, string>> {
  const files = new Map<string, string>();
  for (
    const [path, all] of Map.groupBy([...named].filter(([, one]) => one.isInferred), ([, one]) => one.path)
  ) {
    const place: Place = { path, imports: new Map() };
    const interfaces = all.map(([schema, { name }]) =>
      `${commentOf(schema as Parts, "")}export interface ${name} ${bodyOf(schema as Parts, place, "")}\n`
    );
    const imports = [...place.imports].sort().map(([from, names]) =>
      `import type { ${[...names].join(", ")} } from "${importPath(path, from)}";\n`
    );
    const file = posix.basename(path, ".ts");
    const text = [
      `// Written by \`npm run reference\`: change the schemas of the same names instead.\n${
        imports.join("")
      }`,
      ...interfaces,
      `/** For the compiler's comparison with the schemas. */
export interface ${file[0]!.toUpperCase()}${file.slice(1)}Types {
${all.map(([, { name }]) => `${name}: ${name};\n`).join("")}}\n`,
    ];
    files.set(path, await deno(["fmt", "--ext", "ts", "-"], text.join("\n")));
  }
  return files;
}

export function importPath(from: string, to: string): string {
  const path = posix.relative(posix.dirname(from), to);
  return path.startsWith(".") ? path : `./${path}`;
}

function typeOf(schema: Parts, place: Place, indent: string): string {
  const known = named.get(schema);
  if (known !== undefined) {
    const { name, path } = known;
    if (path !== place.path) {
      place.imports.set(path, (place.imports.get(path) ?? new Set<string>()).add(name));
    }
    return name;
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
  const indent = `${outer}  `;
  const fields = Object.entries(entries!).map(([name, field]) => {
    const mark = field.type.endsWith("optional") ? "?" : "";
    return `${commentOf(field, indent)}${indent}readonly ${name}${mark}: ${typeOf(field, place, indent)};\n`;
  });
  return `{\n${fields.join("")}${outer}}`;
}

/** The formatter does not wrap comments. */
function commentOf(schema: Parts, indent: string): string {
  const description = keywordsOf(schema as Schema)["description"] as string | undefined;
  if (description === undefined) return "";
  const lines = description.match(/\S.{0,109}(?= |$)/g)!;
  if (lines.length === 1) return `${indent}/** ${description} */\n`;
  return `${indent}/**\n${lines.map((line) => `${indent} * ${line}\n`).join("")}${indent} */\n`;
}
