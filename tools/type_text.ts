/** Renders the types in the output of `deno doc --json` as Markdown. */
import { escaped } from "./cli_reference.ts";

export type Type =
  | { readonly kind: "keyword" | "typeQuery"; readonly value: string }
  | { readonly kind: "this" }
  | { readonly kind: "typeRef"; readonly value: Reference }
  | { readonly kind: "union" | "intersection" | "tuple"; readonly value: readonly Type[] }
  | { readonly kind: "array" | "parenthesized"; readonly value: Type }
  | { readonly kind: "typeOperator"; readonly value: { readonly operator: string; readonly tsType: Type } }
  | { readonly kind: "literal"; readonly repr?: string; readonly value: Literal }
  | { readonly kind: "fnOrConstructor"; readonly value: Signature & { readonly tsType: Type } }
  | { readonly kind: "typeLiteral"; readonly value: Members }
  | { readonly kind: "indexedAccess"; readonly value: { readonly objType: Type; readonly indexType: Type } }
  | {
    readonly kind: "conditional";
    readonly value: Readonly<Record<"checkType" | "extendsType" | "trueType" | "falseType", Type>>;
  }
  | { readonly kind: "mapped"; readonly value: Mapped };

interface Reference {
  readonly typeName: string;
  readonly typeParams?: readonly Type[];
  /** Absent for a global type. */
  readonly resolution?: { readonly kind: "local" | "import" | "typeParam" };
}

interface Literal {
  readonly kind: string;
  readonly string?: string;
  readonly boolean?: boolean;
  readonly tsTypes?: readonly Type[];
}

interface Mapped {
  readonly typeParam: { readonly name: string; readonly constraint: Type };
  readonly optional?: boolean;
  readonly tsType: Type;
}

interface Parameter {
  readonly kind: string;
  readonly name?: string;
  readonly optional?: boolean;
  readonly tsType?: Type;
  /** For a parameter with a default, and for a rest parameter. */
  readonly left?: Parameter;
  readonly arg?: Parameter;
}

interface Signature {
  readonly typeParams?: readonly { readonly name: string }[];
  readonly params?: readonly Parameter[];
  readonly returnType?: Type;
}

interface Comment {
  readonly doc?: string;
  readonly tags?: readonly { readonly kind: string; readonly doc?: string }[];
}

/** A field or a method. */
export interface Member extends Signature {
  readonly name: string;
  /** Lines count from 0. */
  readonly location: { readonly filename: string; readonly line: number };
  readonly jsDoc?: Comment;
  readonly optional?: boolean;
  readonly tsType?: Type;
  readonly kind?: string;
  /** The signature of a class's method. */
  readonly functionDef?: Signature;
}

interface Members {
  readonly properties?: readonly Member[];
  readonly methods?: readonly Member[];
}

export interface Declaration {
  readonly kind: string;
  readonly declarationKind: string;
  readonly location: Member["location"];
  readonly jsDoc?: Comment;
  readonly def: Members & Signature & {
    readonly extends?: string | readonly Type[];
    readonly constructors?: readonly Member[];
    readonly tsType?: Type;
    readonly hasBody?: boolean;
    /** Where a re-export is declared. */
    readonly target?: { readonly filename: string };
  };
}

/** A longer object type, or one with comments, gets a row for each field. */
const inlineFieldsMax = 4;

export function membersOf({ properties = [], methods = [] }: Members): Member[] {
  return [...properties, ...methods].filter(({ name }) => !name.startsWith("#"));
}

/** The names of the project's types in any part of the output. */
export function referencesIn(part: unknown): string[] {
  if (typeof part !== "object" || part === null) return [];
  const { typeName, resolution } = part as Partial<Reference>;
  const isOurs = typeName !== undefined && resolution !== undefined && resolution.kind !== "typeParam";
  return [...isOurs ? [typeName] : [], ...Object.values(part).flatMap(referencesIn)];
}

export class TypeText {
  readonly #linkTo: (name: string) => string | undefined;
  /** The fields of the object types that `of` has abbreviated, and that have no rows yet. */
  #abbreviated: Member[] = [];

  constructor(linkTo: (name: string) => string | undefined) {
    this.#linkTo = linkTo;
  }

  of(type: Type): string {
    const all = (types: readonly Type[], separator: string): string =>
      types.map((one) => this.of(one)).join(separator);
    switch (type.kind) {
      case "keyword":
        return type.value;
      case "typeQuery":
        return `typeof ${type.value}`;
      case "this":
        return "this";
      case "typeRef": {
        const { typeName, typeParams, resolution } = type.value;
        const link = resolution && resolution.kind !== "typeParam" ? this.#linkTo(typeName) : undefined;
        return `${link ?? typeName}${typeParams ? `\\<${all(typeParams, ", ")}\\>` : ""}`;
      }
      case "union":
        return all(type.value, " \\| ");
      case "intersection":
        return all(type.value, " & ");
      case "tuple":
        return `\\[${all(type.value, ", ")}\\]`;
      case "array":
        return `${this.of(type.value)}\\[\\]`;
      case "parenthesized":
        return `(${this.of(type.value)})`;
      case "typeOperator":
        return `${type.value.operator} ${this.of(type.value.tsType)}`;
      case "literal": {
        const { string, boolean, tsTypes } = type.value;
        if (tsTypes === undefined) {
          return `\`${string === undefined ? boolean ?? type.repr : JSON.stringify(string)}\``;
        }
        return `\`${
          tsTypes.map((part) => part.kind === "literal" ? part.value.string : `\${${this.of(part)}}`).join("")
        }\``;
      }
      case "fnOrConstructor":
        return `${this.#parameters(type.value)} => ${this.of(type.value.tsType)}`;
      case "indexedAccess":
        return `${this.of(type.value.objType)}\\[${this.of(type.value.indexType)}\\]`;
      case "conditional": {
        const { checkType, extendsType, trueType, falseType } = type.value;
        return `${all([checkType, extendsType], " extends ")} ? ${all([trueType, falseType], " : ")}`;
      }
      case "mapped": {
        const { typeParam: { name, constraint }, optional, tsType } = type.value;
        return `{ \\[${name} in ${this.of(constraint)}\\]${optional ? "?" : ""}: ${this.of(tsType)} }`;
      }
      case "typeLiteral": {
        const members = membersOf(type.value);
        if (members.length <= inlineFieldsMax && members.every(({ jsDoc }) => jsDoc === undefined)) {
          return `{ ${
            members.map((one) => `${one.name}${one.optional ? "?" : ""}: ${this.#typeOf(one)}`).join("; ")
          } }`;
        }
        this.#abbreviated.push(...members);
        return "{ … }";
      }
      default:
        throw new Error(
          `Cannot render a type of the kind "${(type as Type).kind}": add it to tools/type_text.ts`,
        );
    }
  }

  /** The blocks for a function or method: its signature, its comment, and the fields of abbreviated objects. */
  call(name: string, member: Member): string[] {
    const parameters = this.#parameters(member);
    const given = this.#rows(this.#abbreviated.splice(0), "");
    const result = member.returnType ? `: ${this.of(member.returnType)}` : "";
    const returned = this.#rows(this.#abbreviated.splice(0), "");
    return [
      `**${escaped(name)}**${parameters}${result}`,
      this.comment(member.jsDoc),
      tableOf("Argument's field", given),
      tableOf("Result's field", returned),
    ];
  }

  /** The blocks for a type alias. A union with objects gets a block for each variant. */
  alias(type: Type): string[] {
    const isSplit = type.kind === "union" && JSON.stringify(type).includes('"typeLiteral"');
    const variants = (isSplit ? type.value as readonly Type[] : [type]).flatMap((variant) => {
      const text = this.of(variant);
      const [first] = this.#abbreviated;
      const tag = first?.tsType?.kind === "literal"
        ? `{ ${first.name}: ${this.of(first.tsType)}; … }`
        : "{ … }";
      return [
        `${isSplit ? "-" : "Type:"} ${text.replace("{ … }", tag)}`,
        this.table(this.#abbreviated.splice(0)),
      ];
    });
    return isSplit ? ["One of:", ...variants] : variants;
  }

  /** Empty without members. */
  table(members: readonly Member[]): string {
    return tableOf("Field", this.#rows(members, ""));
  }

  /** Comments are Markdown already. */
  comment({ doc = "", tags = [] }: Comment = {}): string {
    const deprecations = tags.filter(({ kind }) => kind === "deprecated").map(({ doc = "" }) =>
      `**Deprecated.** ${doc}`
    );
    return [doc, ...deprecations].join("\n\n").trim()
      // Outside code, `<action>` would be taken for HTML.
      .replace(/(```[^]*?```|`[^`]*`)|</g, (_, code?: string) => code ?? "\\<")
      .replace(/\{@link\s+([\w.]+)\}/g, (_, name: string) => this.#linkTo(name) ?? `\`${name}\``);
  }

  #rows(members: readonly Member[], prefix: string): string[] {
    return members.flatMap((member) => {
      const name = prefix + member.name;
      const type = this.#typeOf(member);
      const inner = this.#abbreviated.splice(0);
      const comment = this.comment(member.jsDoc).replace(/```\w*\n([^]*?)\n```/g, "`$1`").replace(
        /\n(?=- )/g,
        "<br>",
      )
        .replace(/\s*\n\s*/g, " ").replaceAll("|", "\\|");
      return [
        `| \`${name}${member.optional ? "?" : ""}\` | ${type} | ${comment} |`,
        ...this.#rows(inner, `${name}.`),
      ];
    });
  }

  #typeOf(member: Member): string {
    const { tsType, optional } = member;
    if (tsType === undefined) {
      const signature = member.functionDef ?? member;
      return `${this.#parameters(signature)} => ${
        signature.returnType ? this.of(signature.returnType) : "void"
      }`;
    }
    // The question mark says so already.
    return optional ? this.of(tsType).replace(/ \\\| undefined$/, "") : this.of(tsType);
  }

  #parameters({ typeParams = [], params = [] }: Signature): string {
    const generics = typeParams.length === 0 ? "" : `\\<${typeParams.map(({ name }) => name).join(", ")}\\>`;
    const each = params.map((parameter) => {
      const { name, optional, tsType = parameter.tsType } = parameter.left ?? parameter.arg ?? parameter;
      const mark = optional || parameter.left ? "?" : "";
      return `${parameter.arg ? "..." : ""}${name ?? "options"}${mark}${
        tsType ? `: ${this.of(tsType)}` : ""
      }`;
    });
    return `${generics}(${each.join(", ")})`;
  }
}

function tableOf(title: string, rows: readonly string[]): string {
  return rows.length === 0
    ? ""
    : [`| ${title} | Type | Meaning |`, "| --- | --- | --- |", ...rows].join("\n");
}
