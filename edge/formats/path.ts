/**
 * The path of a request as it was sent. URL parsers read `\` as `/`, and resolve the segments `.` and `..`, encoded or
 * not. Behind a proxy that parses such a path, a different key would be written, so no route accepts them. The servers
 * in `edge/runtime` leave paths unparsed, so that they can be recognised here.
 */

/** Not decoded, because a key may hold an encoded slash, which does not separate parts of the route. */
export function pathOf(url: string): string {
  const from = url.indexOf("/", url.indexOf("://") + 3);
  const query = url.indexOf("?");
  const fragment = url.indexOf("#");
  const to = Math.min(query === -1 ? url.length : query, fragment === -1 ? url.length : fragment);
  return from === -1 || from > to ? "/" : url.slice(from, to);
}

/** Whether a URL parser would change this path into another one. */
export function isAmbiguous(path: string): boolean {
  if (!path.includes(".") && !path.includes("%") && !path.includes("\\")) return false;
  return /\\|\/(?:\.|%2e){1,2}(?:\/|$)/i.test(path);
}
