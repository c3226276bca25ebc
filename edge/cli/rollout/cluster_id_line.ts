/**
 * The line of a configuration file that sets `cluster.id`. Files are compared without it: it matters only to a node that
 * starts empty, so it is no reason for a restart, and every copy of a directory gets it from the cluster.
 */

/** Nodes, groups and regions have ids too, but those are numbers. */
const idLine = /(?<=^\uFEFF?)[ \t]*(?:cluster\.)?id[ \t]*=[ \t]*["']([\da-f]{32})["'].*\r?\n?/m;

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

/** Adds a line to the section `[cluster]`. */
export function withClusterLine(text: string, line: string): string {
  const heading = /^\uFEFF?[ \t]*\[\s*cluster\s*\].*(\r?\n)/m;
  if (heading.test(text)) return text.replace(heading, (all, end) => `${all}${line}${end}`);
  return text.replace(/^\uFEFF?/, (mark) => `${mark}cluster.${line}\n`);
}
