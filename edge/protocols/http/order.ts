/** The headers that order a write after what its client has seen: `Carillon-After`, and the token of a session. */
import { parsePosition } from "../../../core/position.ts";
import type { ServerContext } from "./context.ts";
import { callOptions, checkedPosition, type Query } from "./params.ts";

/** Returns a promise if the request's writes have to wait, which may reject with `behind`. Throws `bad-position`. */
export function followClient(
  { access: { clientOrder }, limits }: ServerContext,
  request: Request,
  query: Query,
): Promise<unknown> | undefined {
  const { headers } = request;
  const timeoutMs = (): number => callOptions(request, query, limits).timeoutMs ?? limits.timeoutMs;
  const text = headers.get("carillon-after");
  const after = text === null ? null : parsePosition(checkedPosition(text, "Carillon-After"));
  // Writes have always accepted any text as a token, such as `new`.
  const token = parsePosition(headers.get("carillon-session") ?? "");
  const first = after === null ? undefined : clientOrder?.follow(after, timeoutMs);
  const second = token === null ? undefined : clientOrder?.followSession(token, timeoutMs);
  return first !== undefined && second !== undefined ? Promise.all([first, second]) : first ?? second;
}
