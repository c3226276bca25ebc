/** Describes how two sets of files differ, without the value of any secret. */
import { type Setting, settings } from "../../config/settings.ts";
import { parseToml } from "../../config/toml.ts";
import { printable } from "../../util/escape.ts";
import { addedFile, configFile } from "../deploy/files.ts";
import { differing, textOf, type Versions } from "./versions.ts";

/** Only Carillon's own files are shown in detail: a unit or a manifest may have a secret in any line. */
export function changesBetween(
  before: Versions,
  after: Versions,
  paths: readonly string[] = differing(before, after),
): string[] {
  return paths.flatMap((path) => {
    const [old, next] = [before.get(path), after.get(path)];
    if (old === undefined || next === undefined) {
      return [`${path}: ${old === undefined ? "added" : "removed"}`];
    }
    const lines = path === configFile || path === addedFile ? settingChanges(old.content, next.content) : [];
    return (lines.length === 0 ? ["changed"] : lines).map((line) => `${path}: ${line}`);
  }).map((line) => `  ${printable(line)}`);
}

function settingChanges(...contents: readonly (Uint8Array | undefined)[]): string[] {
  const [before, after] = contents.map((content) => {
    try {
      return new Map(flattened("", parseToml({ path: "", text: textOf(content) })));
    } catch {
      return undefined;
    }
  });
  if (before === undefined || after === undefined) return [];
  return [...new Set([...before.keys(), ...after.keys()])].flatMap((key) => {
    const [old = "unset", next = "unset"] = [before.get(key), after.get(key)];
    if (old === next || key === "cluster.id") return [];
    const shown = (value: string): string => value === "unset" || isPublic(key, value) ? value : "***";
    return [`${key} ${shown(old)} → ${shown(next)}`];
  });
}

function flattened(key: string, value: unknown): [string, string][] {
  if (Array.isArray(value) && value.length > 0 && value.every((one) => typeof one === "object")) {
    return value.flatMap((one, index) => flattened(`${key}[${one.name ?? index}]`, one));
  }
  if (typeof value !== "object" || value === null || Array.isArray(value) || value instanceof Date) {
    return [[key, JSON.stringify(value)]];
  }
  return Object.entries(value).flatMap(([name, one]) => flattened(key === "" ? name : `${key}.${name}`, one));
}

/** A path may be replaced by PEM text, and a URL may have credentials. */
function isPublic(key: string, value: string): boolean {
  const setting: Setting | undefined = settings.find((one) => one.key === key);
  const isPlain = setting === undefined
    ? /^(nodes|groups|regions|global)\b/.test(key)
    : setting.kind !== "secrets";
  return isPlain && !/-----|[@?]/.test(value);
}
