/** Points to the nodes of a configuration file, when a command has found none at the default URL. */
import { readNodes } from "../config/tables.ts";
import { parseToml } from "../config/toml.ts";
import { readTextIfThere } from "../runtime/system.ts";
import { word } from "./failure.ts";

const urlsShown = 3;

/**
 * Null unless the file lists nodes with URLs. The command does not connect to them itself: a checkout may hold the file of
 * a production cluster, which must not get the writes that were meant for `carillon dev`.
 */
export async function exportOfListedNodes(path: string): Promise<string | null> {
  try {
    const text = await readTextIfThere(path);
    if (text === null) return null;
    const urls = readNodes(parseToml({ path, text })["nodes"] ?? []).flatMap(({ http }) => http || []);
    if (urls.length === 0) return null;
    return `export CARILLON_URL=${word(urls.slice(0, urlsShown).join())}   # the nodes in ${path}`;
  } catch {
    // The command has not asked for this file, so its own error is the one to report.
    return null;
  }
}
