/** The headers that order a write after what its client has seen: `Carillon-After`, and the token of a session. */
import { parsePosition } from "../../../core/position.ts";
import type { Access } from "../../access/access.ts";
import { checkedPosition } from "./params.ts";

/** Returns a promise if the request's writes have to wait, which may reject with `behind`. Throws `bad-position`. */
export function followClient({ clientOrder }: Access, { headers }: Request): Promise<unknown> | undefined {
  const text = headers.get("carillon-after");
  const after = text === null ? null : parsePosition(checkedPosition(text, "Carillon-After"));
  // Writes have always accepted any text as a token, such as `new`.
  const token = parsePosition(headers.get("carillon-session") ?? "");
  const first = after === null ? undefined : clientOrder?.follow(after);
  const second = token === null ? undefined : clientOrder?.followSession(token);
  return first !== undefined && second !== undefined ? Promise.all([first, second]) : first ?? second;
}
