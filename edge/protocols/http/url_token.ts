/** `?access_token=`, for a browser's EventSource, which cannot send a header (RFC 6750, 2.3). */
import { CarillonError } from "../../../core/errors.ts";
import { looksLikeJwt } from "../../access/jwt/claims.ts";
import { badRequest } from "../../formats/problems.ts";
import { without } from "./params.ts";

const parameter = "access_token";

/**
 * The same request with the token in its `Authorization` header. Later steps see no token in the URL, so no error, link
 * or forwarded URL can contain it. Throws `unauthenticated` or `bad-request`.
 */
export function withTokenInHeader(request: Request): Request {
  const { url } = request;
  if (!url.includes(parameter)) return request;
  const query = url.includes("?") ? url.slice(url.indexOf("?") + 1) : "";
  const [pair, another] = query.split("&").filter((pair) => pair.startsWith(`${parameter}=`));
  if (pair === undefined) return request;
  const { method, signal } = request;
  if (another !== undefined || request.headers.has("authorization")) {
    throw badRequest(`Cannot use query parameter "${parameter}": the request has a token already; send one`, {
      parameter,
    });
  }
  // URLs end up in the logs of proxies, so they may carry only tokens that expire soon.
  const token = pair.slice(parameter.length + 1);
  if (method !== "GET" && method !== "HEAD" || !looksLikeJwt(token) || !/^[\w.-]+$/.test(token)) {
    throw new CarillonError(
      "unauthenticated",
      `Cannot use query parameter "${parameter}": it is accepted only for a JWT in a GET request; ` +
        "send the token in the header `Authorization: Bearer …`",
      { facts: { parameter } },
    );
  }
  const headers = new Headers(request.headers);
  headers.set("authorization", `Bearer ${token}`);
  return new Request(without(parameter, url), { method, headers, signal });
}
