/** Validates grants, and converts them from and to the notation of flags and configuration files: `shop/*=write`. */
import { didYouMean } from "../suggest.ts";
import { fieldsOf, invalid, listOf, shown, textOf } from "./fields.ts";
import { type Grant, type GrantKind, rightsByKind } from "./record.ts";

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

/** Returns a copy with the fields in a fixed order. Throws `bad-request` or `too-large`. */
export function parseGrants(value: unknown, place: string): readonly Grant[] {
  return listOf(value, grantsMax, place).map((grant, index) => parseGrant(grant, `${place}[${index}]`));
}

function parseGrant(value: unknown, place: string): Grant {
  const fields = fieldsOf(value, ["kind", "name", "prefix", "rights"], place);
  const kind = grantKinds.find((kind) => kind === fields.kind) ??
    invalid(place, `its kind must be one of ${grantKinds.join(", ")}`);
  const rights = parseRights(kind, fields.rights, place);
  const given = (["name", "prefix"] as const).filter((field) => fields[field] !== undefined);
  if (kind === "cluster") {
    return given.length === 0 ? { kind, rights } as Grant : invalid(place, `the cluster has no ${given[0]}`);
  }
  if (given.length !== 1) {
    invalid(place, 'it needs either a name or a prefix; the prefix "" matches everything');
  }
  const field = given[0]!;
  const text = textOf(fields[field], nameLengthMax, `${place}, ${field}`);
  if (field === "name" && text === "") invalid(place, "its name is empty; * matches everything");
  const [rule, slash] = kind === "logs" ? [/^[\w./-]*$/, '"/", '] : [/^[\w.-]*$/, ""];
  if (kind !== "keys" && !rule.test(text.replaceAll("{sub}", ""))) {
    invalid(
      place,
      `names of ${kind} consist of letters, digits, ${slash}"_", "." and "-", unlike ${shown(text)}`,
    );
  }
  return { kind, [field]: text, rights } as unknown as Grant;
}

function parseRights(kind: GrantKind, value: unknown, place: string): readonly string[] {
  const known: readonly string[] = rightsByKind[kind];
  const choices = `the rights on ${kind === "cluster" ? "the cluster" : kind} are ${known.join(", ")}`;
  if (!Array.isArray(value) || value.length === 0) invalid(place, `it needs a list of rights; ${choices}`);
  for (const right of value) {
    if (known.includes(right)) continue;
    const text = typeof right === "string" ? right : JSON.stringify(right) ?? "";
    invalid(place, `there is no right ${shown(text)}; ${choices}${didYouMean(text.slice(0, 64), known)}`);
  }
  return known.filter((right) => value.includes(right));
}

/** Parses `NAME=RIGHT,…`, `PREFIX*=RIGHT,…`, or only the rights for the cluster. `source`: such as `--keys`. */
export function grantOfText(kind: GrantKind, text: string, source: string): Grant {
  const place = `${source} ${shown(text)}`;
  // Keys may contain "=", and rights do not.
  const equals = kind === "cluster" ? -1 : text.lastIndexOf("=");
  const rights = text.slice(equals + 1).split(",").map((right) => right.trim());
  if (kind === "cluster") return parseGrant({ kind, rights }, place);
  if (equals === -1) invalid(place, `it needs rights after "=", as in '${examples[kind]}'`);
  const pattern = text.slice(0, equals);
  if (pattern.slice(0, -1).includes("*")) invalid(place, `* can only end a prefix, as in '${examples.keys}'`);
  const names = pattern.endsWith("*") ? { prefix: pattern.slice(0, -1) } : { name: pattern };
  return parseGrant({ kind, ...names, rights }, place);
}

export function grantText(grant: Grant): string {
  const rights = grant.rights.join();
  return grant.kind === "cluster" ? rights : `${grant.name ?? `${grant.prefix}*`}=${rights}`;
}

/** `keys hits=write; cluster observe` */
export function grantsText(grants: readonly Grant[]): string {
  return grants.map((grant) => `${grant.kind} ${grantText(grant)}`).join("; ");
}
