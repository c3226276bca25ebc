/** Checks requests against the description of their route. */
import type { CarillonError } from "../../../../core/errors.ts";
import { missingLimit, unclearArgument } from "../../../../services/machines/destructive.ts";
import { badRequest } from "../../../formats/problems.ts";
import { readBody } from "../body.ts";
import { type Query, queryOf, refuseUnsupportedHeaders } from "../params.ts";
import { isGuarded } from "../public_paths.ts";
import type { Operation } from "./operation.ts";

/**
 * Returns the query of a request, or throws `bad-request` if it has a parameter or header that the route does not
 * support.
 */
export type Check = (request: Request) => Query;

export function checkOf(method: string, path: string, operation: Operation): Check {
  const known = [...Object.keys(operation.query ?? {}), ...(isGuarded(path) ? ["node"] : [])];
  const supported = Object.keys(operation.headers ?? {});
  const flags = known.filter((name) => operation.query?.[name]?.schema["type"] === "boolean");
  if (method === "GET") return ({ url }) => queryOf(url, known, supported, flags);
  const refused = Object.entries(operation.refuses ?? {});
  // The prefix of a new key is no limit.
  const limiting = path === "/v1/add" ? [] : limits.filter((name) => known.includes(name));
  const ignored = conditions.filter((header) => !supported.includes(header) && !operation.refuses?.[header]);
  return ({ url, headers }) => {
    refuseUnsupportedHeaders(headers, supported);
    for (const [header, why] of refused) {
      if (headers.has(header)) {
        throw badRequest(`Cannot use the header "${header}" here: ${why}`, { header });
      }
    }
    const query = queryOf(url, known, supported, flags);
    const header = ignored.find((name) => headers.has(name));
    if (header !== undefined) {
      throw unclearArgument(header, "this route cannot check that header; leave it out");
    }
    const empty = limiting.find((name) => query.get(name) === "");
    if (empty !== undefined) throw missingLimit(empty, "empty");
    if (operation.body === undefined && Number(headers.get("content-length")) > blankBytesMax) {
      throw unreadBody();
    }
    return query;
  };
}

/** Headers and parameters that limit what a request changes. */
const conditions = [
  "if-match",
  "if-none-match",
  "if-unmodified-since",
  "carillon-generation",
  "carillon-expect-offset",
];
const limits = ["prefix", "prefix64", "start", "start64"];
/** Some clients send `{}` or `null` with every request. */
const blankBytesMax = 4;

/** Reads a body of unknown length, which `Check` cannot judge, and rejects unless it is blank. */
export function refuseBody(request: Request): Promise<unknown> | undefined {
  const { headers } = request;
  if (headers.has("content-length") || !headers.has("content-type") && !headers.has("transfer-encoding")) {
    return;
  }
  return readBody(request, blankBytesMax).catch((error: CarillonError) => {
    throw error.code === "too-large" ? unreadBody() : error;
  });
}

function unreadBody(): CarillonError {
  return unclearArgument("body", "this route does not read one; pass its arguments in the URL");
}
