/** Which logs a move is about. */
import { defaultFailures } from "./names.ts";

/** One log with its default dead-letter log, or the logs that begin with a prefix. */
export type LogSelection = { readonly name: string } | { readonly prefix: string };

export function selects(selection: LogSelection, name: string): boolean {
  if ("prefix" in selection) return name.startsWith(selection.prefix);
  return name === selection.name || name === defaultFailures(selection.name);
}

export function selectionsOverlap(a: LogSelection, b: LogSelection): boolean {
  if ("name" in a) return selects(b, a.name) || selects(b, defaultFailures(a.name));
  return "name" in b ? selectionsOverlap(b, a) : selects(a, b.prefix) || selects(b, a.prefix);
}
