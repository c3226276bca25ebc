/** Grants, and their notation in flags and configuration files: `shop/*=write`. */
import { one, optional, parse, prepared, refined, reject, type Schema, texts } from "../../util/schema.ts";
import { didYouMean } from "../../util/suggest.ts";
import { fields, invalid, listUpTo, shown, textUpTo } from "./fields.ts";

/** The rights of each kind of grant. `write` and `consume` include `read`; `admin` includes every other right. */
export const rightsByKind = {
  keys: ["read", "write", "history", "place", "purge", "erase"],
  logs: ["read", "append", "consume", "manage"],
  groups: ["send", "listen"],
  cluster: ["observe", "admin"],
} as const;

export type GrantKind = keyof typeof rightsByKind;

type RightsOf<Kind extends GrantKind> = readonly (typeof rightsByKind)[Kind][number][];

/** One exact name, or all names with a prefix. The empty prefix matches everything. */
type Names =
  | { readonly name: string; readonly prefix?: undefined }
  | { readonly prefix: string; readonly name?: undefined };

/** Grants only add up: a request is allowed if together they cover everything that it names. */
export type Grant =
  | { readonly kind: "keys"; readonly rights: RightsOf<"keys"> } & Names
  | { readonly kind: "logs"; readonly rights: RightsOf<"logs"> } & Names
  | { readonly kind: "groups"; readonly rights: RightsOf<"groups"> } & Names
  | { readonly kind: "cluster"; readonly rights: RightsOf<"cluster"> };

/** What may be a placeholder, such as `{sub}`; see subjects.ts. */
export const placeholders: RegExp = /\{(\w+)\}/g;

export const grantsMax = 100;
/** No key is longer. */
const nameLengthMax = 2_048;

export const grantKinds = Object.keys(rightsByKind) as readonly GrantKind[];

const examples: Readonly<Record<GrantKind, string>> = {
  keys: "shop/*=write",
  logs: "orders=append,read",
  groups: "main=send",
  cluster: "observe",
};

export const Grant: Schema<Grant> = refined(
  fields({
    kind: one(...grantKinds),
    name: optional(textUpTo(nameLengthMax), "One key, log or group."),
    prefix: optional(textUpTo(nameLengthMax), "Instead of `name`. Empty for all."),
    // The message for an empty list names the rights of the kind.
    rights: prepared((value) => Array.isArray(value) ? value : [], texts),
  }),
  (grant) => {
    const rights = rightsOf(grant.kind, grant.rights);
    checkNames(grant.kind, grant.name, grant.prefix);
    const onPrefix = rights.find((right) => right === "place" || right === "erase");
    if (grant.name !== undefined && onPrefix !== undefined) {
      reject(`the right ${onPrefix} needs a prefix, as in 'tenant/*=${onPrefix}'`);
    }
    return { ...grant, rights } as Grant;
  },
);

export const grantList: Schema<readonly Grant[]> = listUpTo(grantsMax, Grant);

function checkNames(kind: GrantKind, name: string | undefined, prefix: string | undefined): void {
  const text = name ?? prefix;
  if (kind === "cluster") {
    if (text !== undefined) reject(`the cluster has no ${name === undefined ? "prefix" : "name"}`);
    return;
  }
  if (text === undefined || name !== undefined && prefix !== undefined) {
    reject('it needs either a name or a prefix; the prefix "" matches everything');
  }
  if (name === "") reject("its name is empty; * matches everything");
  // Only the whole credential tells which placeholders there are.
  checkCharacters(kind, text, text.replace(placeholders, ""));
}

/** Rejects the name or prefix of a grant if no log or group can contain this `part` of it. */
export function checkCharacters(kind: GrantKind, text: string, part: string): void {
  const [rule, slash] = kind === "logs" ? [/^[\w./-]*$/, '"/", '] : [/^[\w.-]*$/, ""];
  if (kind !== "keys" && !rule.test(part)) {
    reject(`names of ${kind} consist of letters, digits, ${slash}"_", "." and "-", unlike ${shown(text)}`);
  }
}

/** In a fixed order. */
function rightsOf(kind: GrantKind, given: readonly string[]): readonly string[] {
  const known: readonly string[] = rightsByKind[kind];
  const choices = `the rights on ${kind === "cluster" ? "the cluster" : kind} are ${known.join(", ")}`;
  if (given.length === 0) reject(`it needs a list of rights; ${choices}`);
  const other = given.find((right) => !known.includes(right));
  if (other === undefined) return known.filter((right) => given.includes(right));
  reject(`there is no right ${shown(other)}; ${choices}${didYouMean(other.slice(0, 64), known)}`);
}

/** Parses `NAME=RIGHT,…`, `PREFIX*=RIGHT,…`, or only the rights for the cluster. `source`: such as `--keys`. */
export function grantOfText(kind: GrantKind, text: string, source: string): Grant {
  const place = `${source} ${shown(text)}`;
  // Keys may contain "=", and rights do not.
  const equals = kind === "cluster" ? -1 : text.lastIndexOf("=");
  const rights = text.slice(equals + 1).split(",").map((right) => right.trim());
  if (kind === "cluster") return parse(Grant, { kind, rights }, place);
  if (equals === -1) invalid(place, `it needs rights after "=", as in '${examples[kind]}'`);
  const pattern = text.slice(0, equals);
  if (pattern.slice(0, -1).includes("*")) invalid(place, `* can only end a prefix, as in '${examples.keys}'`);
  const names = pattern.endsWith("*") ? { prefix: pattern.slice(0, -1) } : { name: pattern };
  return parse(Grant, { kind, ...names, rights }, place);
}

export function grantText(grant: Grant): string {
  const rights = grant.rights.join();
  return grant.kind === "cluster" ? rights : `${grant.name ?? `${grant.prefix}*`}=${rights}`;
}

/** `keys hits=write; cluster observe` */
export function grantsText(grants: readonly Grant[]): string {
  return grants.map((grant) => `${grant.kind} ${grantText(grant)}`).join("; ");
}
