/** Writes sections of a TOML file. */
import { stringLiteral } from "../escape.ts";

/** Returns no lines for an empty section. */
export function section(title: string, values: Readonly<Record<string, unknown>>): string[] {
  const inside = lines(values);
  return inside.length === 0 ? [] : ["", title, ...inside];
}

export function lines(values: Readonly<Record<string, unknown>>): string[] {
  return Object.entries(values).flatMap(([key, value]) =>
    value === undefined ? [] : [`${key} = ${tomlOf(value)}`]
  );
}

function tomlOf(value: unknown): string {
  if (typeof value === "string") return stringLiteral(value);
  if (Array.isArray(value)) return `[${value.map(tomlOf).join(", ")}]`;
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  const inside = Object.entries(value).filter(([, part]) => part !== null && part !== undefined);
  return `{ ${inside.map(([key, part]) => `${key} = ${tomlOf(part)}`).join(", ")} }`;
}
