/** Edits the tables of a TOML file, and keeps the rest of its text. */
import type { Table } from "../../config/read.ts";
import { named } from "../../config/tables.ts";
import { parseToml } from "../../config/toml.ts";

/** Deletes entries of a list such as `[[nodes]]` or `[regions.NAME]`. Inline tables stay, so the caller must check the result. */
export function withoutEntries(text: string, list: string, isDropped: (name: string) => boolean): string {
  const heading = new RegExp(`^[ \\t]*\\[+\\s*["']?${list}\\b`);
  return text.split(/(?=^[ \t]*\[)/m).map((part) => {
    if (!heading.test(part)) return part;
    const entries = entriesIn(parseToml({ path: list, text: part }), list);
    if (!entries.every(({ name }) => isDropped(name))) return part;
    // Comments at its end describe the next table.
    return /(?:^[ \t]*#.*\r?\n)+(?![^])/m.exec(part)?.[0] ?? "";
  }).join("");
}

export function entriesIn(file: Table, list: string): (Table & { readonly name: string })[] {
  return named(file[list] ?? [], list).map(({ name, table }) => ({ name, ...table }));
}
