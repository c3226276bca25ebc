/**
 * The only paths that are served without a token, for GET and HEAD. Every other route is guarded. A handler for one of
 * these gets no session, and so no `Service`.
 */
export const publicPaths: ReadonlySet<string> = new Set([
  "/",
  "/docs",
  "/openapi.json",
  "/problems/{code}",
  "/version",
  "/livez",
  "/readyz",
]);

/** Whether requests to this path need the node's token, if it has one. They may also be for another node. */
export function isGuarded(path: string): boolean {
  return !publicPaths.has(path);
}
