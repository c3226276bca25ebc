/** Writes the tables of docs/reference/limits.md from the constants that enforce the limits. The prose is handwritten. */
import { accessTables } from "./access.ts";
import { clusterTables } from "./cluster.ts";
import { Constants, readSources, type Sources } from "./constants.ts";
import { dataTables } from "./data.ts";
import { nodeTables } from "./node.ts";
import type { Tables, Under } from "./table.ts";

export const limitsPath: URL = new URL("../../docs/reference/limits.md", import.meta.url);

const marked = /(<!-- npm run reference writes the table: (\S+) -->\n).*?(<!-- end of the table -->)/gs;

/** Returns `page` with current tables between its markers. It must have one pair of markers for each table. */
export function withLimits(page: string, sources: Sources = readSources()): string {
  const under: Under = (prefix) => new Constants(sources, prefix);
  const tables: Tables = {
    ...dataTables(under),
    ...nodeTables(under),
    ...clusterTables(under),
    ...accessTables(under),
  };
  const found = Array.from(page.matchAll(marked), ([, , name]) => name).sort().join(", ");
  const wanted = Object.keys(tables).sort().join(", ");
  if (found !== wanted) {
    throw new Error(`Cannot write the limits: the page marks ${found}, but needs ${wanted}`);
  }
  return page.replace(marked, (_, start: string, name: string, end: string) => {
    const rows = [["Limit", "Value", "Beyond it"], ["---", "---", "---"], ...tables[name]!];
    return `${start}\n${rows.map((cells) => `| ${cells.join(" | ")} |\n`).join("")}\n${end}`;
  });
}
