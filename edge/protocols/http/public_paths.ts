/**
 * The only paths that are served without a token, for GET and HEAD. Every other route is guarded. A handler for one of
 * these gets no `Service`.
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
