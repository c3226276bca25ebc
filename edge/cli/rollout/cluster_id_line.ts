/**
 * The line of a configuration file that sets `cluster.id`. Files are compared without it: it matters only to a node that
 * starts empty, so it is no reason for a restart, and every copy of a directory gets it from the cluster.
 */
import { refuse } from "../../config/read.ts";
import { parseToml } from "../../config/toml.ts";
import { decodeText } from "../../util/text.ts";

/** Nodes, groups and regions have ids too, but those are numbers. */
const idLine =
  /(?<=^\uFEFF?)[ \t]*(?:["']?cluster["']?[ \t]*\.[ \t]*)?["']?id["']?[ \t]*=[ \t]*["']([\da-f]{32})["'].*\r?\n?/m;

export function clusterIdIn(text: string): string | undefined {
  return idLine.exec(text)?.[1];
}

export function withoutClusterId(text: string): string {
  return text.replace(idLine, "");
}

/** Undefined removes it. */
export function withClusterId(text: string, id: string | undefined): string {
  return id === undefined ? withoutClusterId(text) : withClusterLine(withoutClusterId(text), `id = "${id}"`);
}

/** The setting, in whichever form the file has it. */
export function clusterIdOf(path: string, text: string): string | undefined {
  return (parseToml({ path, text }).cluster as { id?: string } | undefined)?.id;
}

/** The file's text with this id or none. Throws if other bytes would change too, since that would restart the nodes. */
export function editedClusterId(path: string, content: Uint8Array, id: string | undefined): string {
  const decoded = decodeText(content);
  if (!("encoding" in decoded) || decoded.encoding !== "UTF-8") {
    refuse(`${path} for cluster.id: save it as UTF-8`);
  }
  const text = withClusterId(new TextDecoder("utf-8", { ignoreBOM: true }).decode(content), id);
  try {
    if (clusterIdOf(path, text) === id) return text;
  } catch {
    // An inline table takes no further line.
  }
  refuse(`${path} for cluster.id: it needs a section [cluster], with each setting on its own line`);
}

/** Adds a line to the section `[cluster]`. */
export function withClusterLine(text: string, line: string): string {
  const heading = /^\uFEFF?[ \t]*\[\s*["']?cluster["']?\s*\].*(\r?\n)/m;
  if (heading.test(text)) return text.replace(heading, (all, end) => `${all}${line}${end}`);
  return text.replace(/^\uFEFF?/, (mark) => `${mark}cluster.${line}\n`);
}
