/** Writes sections of a TOML file. */
import { stringLiteral } from "../util/escape.ts";

/** Returns no lines for an empty section. */
export function section(title: string, values: Readonly<Record<string, unknown>>): string[] {
  const inside = lines(values);
  return inside.length === 0 ? [] : ["", title, ...inside];
}

/** The key of a node's entry in `[[nodes]]` that lists these public keys, or this join token. */
export function keyLine(keys: readonly string[] | null): Record<string, unknown> {
  if (keys?.length !== 1) return { keys };
  const [key] = keys;
  return key!.startsWith("cj1_") ? { join: key } : { key };
}

/** Omits the keys without a value. */
export function lines(values: Readonly<Record<string, unknown>>): string[] {
  return Object.entries(values).flatMap(([key, value]) =>
    value === undefined || value === null
      ? []
      : [`${/^\w+$/.test(key) ? key : stringLiteral(key)} = ${tomlOf(value)}`]
  );
}

function tomlOf(value: unknown): string {
  if (typeof value === "string") return stringLiteral(value);
  if (Array.isArray(value)) return `[${value.map(tomlOf).join(", ")}]`;
  if (value instanceof Date) return value.toISOString();
  return typeof value === "object" ? `{ ${lines({ ...value }).join(", ")} }` : JSON.stringify(value);
}
