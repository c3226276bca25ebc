/** Tells the server which responses may be streams. On Deno, looking at a response would take it off the fast path. */

const key: unique symbol = Symbol("streamed");

type Marked = Request & { [key]?: true };

export function markStreamed(request: Request): void {
  (request as Marked)[key] = true;
}

export function isStreamed(request: Request): boolean {
  return (request as Marked)[key] === true;
}
